//! Tests common variations and mistakes in configuration files.

use std::fs;

use super::*;

#[test]
fn a_wrong_value_in_a_site_is_named_by_its_whole_path() {
    for (line, fault) in [
        ("health = { failures = \"3\" }", "site.health.failures is \"3\"; expected a whole number"),
        (
            "ttl = { default = 5 }",
            "site.ttl.default is an unknown key; did you mean site.ttl.default_s?",
        ),
        ("set_cookie = 3", "site.set_cookie is \"3\"; expected one of the allowed values"),
        (
            "path = [{ prefix = \"/a\", bypass = \"no\" }]",
            "site.path.bypass is \"no\"; expected true",
        ),
        (
            "key = { query = [\"v,lang\"] }",
            "site.key is \"v,lang\" (site \"docs\"); write each name",
        ),
    ] {
        let faults = ConfigFixture::new()
            .with("name = \"docs\"", &format!("name = \"docs\"\n{line}"))
            .faults();
        assert!(faults.len() == 1 && faults[0].contains(fault), "{line}: {faults:#?}");
    }
}

#[test]
fn crlf_bom_and_utf16_files_are_accepted() {
    let written = ConfigFixture::new();
    let text = written.text.replace('\n', "\r\n");
    let wide = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.clone().into_bytes(), format!("\u{feff}{text}").into_bytes(), wide] {
        let file = written.file();
        fs::write(&file, bytes).unwrap();
        let config = Config::load(Some(&file), Settings::default()).unwrap();
        assert_eq!((config.node.name.as_str(), config.node.zone.as_str()), ("node-0", "a"));
    }
}

#[test]
fn common_spellings_of_values_are_accepted() {
    let home = std::env::var("HOME").map(PathBuf::from).unwrap();
    let written = ConfigFixture::new()
        .with("data_dir = \"data\"", "data_dir = \"~/shoal\"")
        .with("insecure = true", "insecure = true\nrepair_after = \"1h30m\"")
        .with("budget = \"1GiB\"", "budget = \"10Gi\"")
        .with("[store]", "[log]\nlevel = \"Warning\"\n[store]");
    let config = written.load(&[]).unwrap();
    assert_eq!(config.node.data_dir, home.join("shoal"));
    assert_eq!(config.cluster.repair_after.as_secs(), 5_400);
    assert_eq!(config.cache.unwrap().store.budget_bytes, Some(10 << 30));
    assert_eq!(config.log.level, "warn");
}

#[test]
fn misleading_values_are_refused() {
    for (line, changed, fault) in [
        ("data_dir = \"data\"", "data_dir = \"~nobody/a\"", "node.data_dir begins with ~"),
        (
            "[store]",
            "[log]\nlevel = \"warnin\"\n[store]",
            "log.level is \"warnin\"; expected error",
        ),
        ("[edge]", "[edge]\naccess_log = \"-\"", "such as /dev/stdout"),
        ("[edge]", "[edge]\nhealth_path = \"/für\"", "edge.health_path is"),
        ("budget = \"1GiB\"", "budget = \"1,5GiB\"", "store.budget is \"1,5GiB\"; expected a size"),
    ] {
        let faults = ConfigFixture::new().with(line, changed).faults();
        assert!(faults.len() == 1 && faults[0].contains(fault), "{changed}: {faults:#?}");
    }
}
