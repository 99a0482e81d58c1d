//! Checks that `docs/reports.schema.json` documents every key of every report. The file is
//! generated from the report types; SHOAL_WRITE_DOCS=1 regenerates it.

use std::{collections::BTreeSet, fs};

use schemars::{
    JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, transform::RecursiveTransform,
};
use serde_json::{Value, json};
use shoal_bench::{
    cluster::ClusterScenario, http::HttpScenario, index::IndexScenario, overload::OverloadScenario,
    policy::PolicyScenario, runner::ReportOf, sizing::SizingScenario, store::StoreScenario,
    swarm::SwarmScenario, transfer::TransferScenario,
};
use shoal_load::{estimate::EstimateReport, report::RunReport};

use crate::support::{RunningTestOrigin, SEED, loadtest};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reports.schema.json");

/// Collects the full path of every key: `origin.worst_object.path`, `edges[].edge`.
pub(crate) fn collect_keys(value: &Value, prefix: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
                found.insert(key.clone());
                collect_keys(value, &key, found);
            }
        }
        Value::Array(items) => {
            for item in items {
                collect_keys(item, &format!("{prefix}[]"), found);
            }
        }
        _ => {}
    }
}

/// The schema of all reports together: one property for each command.
fn schema() -> Value {
    let plain = RecursiveTransform(|schema: &mut Schema| {
        // Integer widths and defaults are of no use to readers of a report.
        for detail in ["format", "minimum", "maximum", "default"] {
            schema.remove(detail);
        }
        if let Some(Value::String(text)) = schema.get_mut("description") {
            *text = text.replace('\n', " ");
        }
    });
    let settings = SchemaSettings::draft2020_12().for_serialize().with_transform(plain);
    let mut generator = settings.into_generator();
    fn schema_for<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
    let mut commands = shoal_node::cli::reports::schemas(&mut generator);
    commands.extend([
        ("shoal-loadtest run", schema_for::<RunReport>(&mut generator)),
        ("shoal-loadtest estimate", schema_for::<EstimateReport>(&mut generator)),
        ("shoal-loadtest cluster", schema_for::<ReportOf<ClusterScenario>>(&mut generator)),
        ("shoal-loadtest http", schema_for::<ReportOf<HttpScenario>>(&mut generator)),
        ("shoal-loadtest index", schema_for::<ReportOf<IndexScenario>>(&mut generator)),
        ("shoal-loadtest overload", schema_for::<ReportOf<OverloadScenario>>(&mut generator)),
        ("shoal-loadtest policy", schema_for::<ReportOf<PolicyScenario>>(&mut generator)),
        ("shoal-loadtest sizing", schema_for::<ReportOf<SizingScenario>>(&mut generator)),
        ("shoal-loadtest store", schema_for::<ReportOf<StoreScenario>>(&mut generator)),
        ("shoal-loadtest swarm", schema_for::<ReportOf<SwarmScenario>>(&mut generator)),
        ("shoal-loadtest transfer", schema_for::<ReportOf<TransferScenario>>(&mut generator)),
    ]);
    let commands: serde_json::Map<String, Value> =
        commands.into_iter().map(|(name, schema)| (name.to_owned(), schema.to_value())).collect();
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "Shoal's JSON reports",
        "description": "What commands print with --json. Each property stands for one command; \
                        its value is the document that the command prints.",
        "type": "object",
        "properties": commands,
        "$defs": generator.take_definitions(true),
    })
}

/// The keys of a definition that have no description.
fn undocumented_keys(definition: &Value) -> Vec<&String> {
    let fields = definition["properties"].as_object().into_iter().flatten();
    let undocumented =
        fields.filter(|(_, field)| field["description"].as_str().is_none_or(str::is_empty));
    undocumented.map(|(name, _)| name).collect()
}

#[test]
fn every_key_of_a_report_is_documented() {
    let schema = schema();
    for (name, definition) in schema["$defs"].as_object().unwrap() {
        assert_eq!(undocumented_keys(definition), Vec::<&String>::new(), "{name}: no doc comment");
    }
    let text = format!("{}\n", serde_json::to_string_pretty(&schema).unwrap());
    if std::env::var_os("SHOAL_WRITE_DOCS").is_some() {
        fs::write(PAGE, &text).unwrap();
    }
    assert!(
        fs::read_to_string(PAGE).unwrap_or_default() == text,
        "docs/reports.schema.json differs from the reports' types; `make docs` regenerates it"
    );
}

#[tokio::test]
async fn the_csv_has_a_line_for_each_second() {
    let origin = RunningTestOrigin::plain().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("r.csv");
    let line = format!(
        "run --edge {} --seed {SEED} --duration 2s --rate 30 --objects 5 --sizes 1000:1 --csv {}",
        origin.url(),
        file.display()
    );
    let output = loadtest(&format!("{line} --json")).await;
    let report = output.json();
    let text = fs::read_to_string(file).unwrap();
    let mut lines = text.lines().map(|line| line.split(',').collect::<Vec<_>>());
    let columns = lines.next().unwrap();
    let mut found = BTreeSet::new();
    collect_keys(&report["timeline"][0], "", &mut found);
    found.insert("second".to_owned());
    assert_eq!(columns.iter().map(|&column| column.to_owned()).collect::<BTreeSet<_>>(), found);
    let rows: Vec<_> = lines.collect();
    assert_eq!(rows.len(), report["timeline"].as_array().unwrap().len());
    let column_index = |name: &str| columns.iter().position(|column| *column == name).unwrap();
    let sum: u64 =
        rows.iter().map(|row| row[column_index("verified")].parse::<u64>().unwrap()).sum();
    assert_eq!(report["requests"]["verified"], sum);
    assert_eq!(rows[1][column_index("second")], "1");
}
