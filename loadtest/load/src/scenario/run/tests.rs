//! Tests for parsing and validating the flags of `run`.

use super::*;

fn parse(line: &str) -> Result<RunScenario, String> {
    let flags: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    RunScenario::from_flags(flags.iter())
}

fn parse_error(line: &str) -> String {
    parse(line).unwrap_err()
}

const EDGE: &str = "--edge http://a:1";

#[test]
fn the_defaults_are_the_documented_ones() {
    let scenario = parse(EDGE).unwrap();
    assert_eq!(scenario.edges.edge, ["http://a:1".parse().unwrap()]);
    assert_eq!(scenario.load.duration(), Duration::from_secs(30));
    assert_eq!(scenario.load.timeout, Duration::from_secs(30));
    assert!((scenario.load.rate_per_s - 200.0).abs() < f64::EPSILON);
    assert_eq!(scenario.load.catalog.objects, 400);
    assert_eq!(scenario.load.catalog.sizes.classes.len(), 4);
    assert_eq!((scenario.load.catalog.content_seed, scenario.load.catalog.workload_seed), (1, 1));
    assert_eq!((scenario.limits.failures_max, scenario.limits.wrong_max), (0, 0));
    assert_eq!(scenario.limits.origin_ratio_max, None);
    assert_eq!(scenario.outputs.json, None);
}

#[test]
fn origin_flag_enables_the_default_origin_ratio() {
    let limits = parse(&format!("{EDGE} --origin http://o:1")).unwrap().limits;
    assert_eq!(limits.origin_ratio_max, Some(ORIGIN_RATIO_DEFAULT));
    let limits = parse(&format!("{EDGE} --origin http://o:1 --max-origin-ratio 2")).unwrap().limits;
    assert_eq!(limits.origin_ratio_max, Some(2.0));
}

#[test]
fn edges_come_from_flags_or_from_a_file() {
    let scenario = parse("--edge http://a:1 --edge http://b:1 --edges http://c:1,http://d:1");
    assert_eq!(scenario.unwrap().edges.edge.len(), 4);
    let scenario = parse("--edges-file list --edge-down-grace 3s").unwrap();
    assert_eq!(scenario.edges.edges_file, Some("list".into()));
    assert_eq!(scenario.edges.edge_down_grace, Some(Duration::from_secs(3)));
}

#[test]
fn json_goes_to_stdout_or_to_a_file() {
    let outputs = |flags: &str| parse(&format!("{EDGE} {flags}")).unwrap().outputs;
    assert!(outputs("--json").prints_json() && outputs("--json -").prints_json());
    let outputs = outputs("--json out.json");
    assert!(!outputs.prints_json());
    assert_eq!(outputs.files().collect::<Vec<_>>(), [("json", std::path::Path::new("out.json"))]);
}

#[test]
fn invalid_flags_are_rejected_with_flag_and_remedy() {
    let cases = [
        ("", "give --edge URL"),
        ("--edge http://a:1 --edges http://a:1/", "http://a:1 is given twice"),
        ("--edge http://a:1 --max-origin-ratio 1", "--max-origin-ratio needs"),
        ("--edge http://a:1 --max-object-ratio 1", "--max-object-ratio needs"),
        ("--edge http://a:1 --min-offload 50", "add --origin URL"),
        ("--edge a:1", "'--edge <URL>': `a:1` does not start with http://"),
        ("--edge http://a:1 --duration 30", "`30`: expected a duration"),
        ("--edge http://a:1 --duration 25h", "between 1ms and 24h"),
        ("--edge http://a:1 --rate 0", "between 0.01 and 100000"),
        ("--edge http://a:1 --rate NaN", "between 0.01 and 100000"),
        ("--edge http://a:1 --objects 0", "between 1 and 1000000"),
        ("--edge http://a:1 --sizes 4XB:1", "`4XB`: expected a size"),
        ("--edge http://a:1 --prefix a/b", "letters, digits"),
        ("--edge http://a:1 --host a@b", "must be a host name"),
        ("--edge http://a:1 --edge-down-grace 1s", "--edges-file"),
        ("--edge http://a:1 --edges-file f", "cannot be used with"),
        ("--edge http://a:1 --max-in-flight 0", "between 1 and 16384"),
    ];
    for (line, wanted) in cases {
        let message = parse_error(line);
        assert!(message.contains(wanted), "`{line}` gave: {message}");
    }
}
