//! Tests that replay traces with the `policy` command.

use std::{collections::BTreeSet, io::Write as _};

use flate2::{Compression, write::GzEncoder};

use crate::{documented::collect_keys, report::ReportFiles, support::loadtest};

/// A small hot set mixed with objects that are requested once.
fn trace() -> String {
    let requests = (0..4_000).map(|i| match i % 2 {
        0 => format!("hot-{},1000\n", i / 2 % 20),
        _ => format!("once-{i},1000\n"),
    });
    format!("id,size\n{}", requests.collect::<String>())
}

#[tokio::test]
async fn gzipped_trace_is_replayed_and_csv_columns_match_the_report() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("trace.csv.gz");
    let mut packed = GzEncoder::new(std::fs::File::create(&path).unwrap(), Compression::fast());
    packed.write_all(trace().as_bytes()).unwrap();
    packed.finish().unwrap();
    let files = ReportFiles::new();
    let line =
        format!("policy --trace {} --capacity 40KB,100% {} --json", path.display(), files.flags());
    let output = loadtest(&line).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    assert_eq!(report["shape"]["requests"], 4_000);
    assert_eq!(report["shape"]["objects"], 2_020);
    assert_eq!(report["shape"]["one_hit_objects"], 2_000);
    let [small, whole] = [0, 1].map(|i| &report["capacities"][i]);
    assert_eq!(small["capacity_bytes"], 40_000);
    assert_eq!(
        whole["misses"], 2_020,
        "a cache that never evicts misses each object once: {whole}"
    );
    // Objects that are requested once must evict almost none of the hot set.
    let misses = small["misses"].as_u64().unwrap();
    assert!((2_020..2_100).contains(&misses), "{small}");

    let mut found = BTreeSet::new();
    collect_keys(&report, "", &mut found);
    assert_eq!(files.check(&found, &["capacities[]"]), 2);
}

#[tokio::test]
async fn bad_input_is_named_with_a_remedy() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("trace.csv");
    std::fs::write(&path, "1,10\n2;10\n").unwrap();
    for (flags, code, wanted) in [
        (
            format!("--trace {} --capacity 1", path.display()),
            1,
            "line 2 is \"2;10\"; write `id,size`",
        ),
        ("--workload news --capacity 1%".to_owned(), 64, "give a size of 1MiB to 64GiB"),
        ("--trace /nowhere/trace --capacity 1".to_owned(), 1, "--trace /nowhere/trace"),
        (format!("--trace {} --capacity 0%", path.display()), 64, "above 0% and up to 100%"),
        (format!("--trace {}", path.display()), 64, "--capacity"),
    ] {
        let output = loadtest(&format!("policy {flags}")).await;
        assert_eq!(output.code, code, "{output:?}");
        assert!(output.err.contains(wanted), "{flags}: {}", output.err);
    }
}
