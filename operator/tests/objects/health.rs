//! Runs the manual's Lua health check for Argo CD against the operator's conditions.

use std::process::Command;

use serde_json::{Value, json};
use shoal_operator::status::{self, ConditionUpdate, condition_update};

/// The script in the manual.
fn script() -> String {
    let manual = include_str!("../../../docs/kubernetes.md");
    let (_, from) = manual.split_once("      health.lua: |\n").unwrap();
    let (script, _) = from.split_once("```").unwrap();
    script.to_owned()
}

/// A value as Lua writes it.
fn lua(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let fields = map.iter().map(|(key, value)| format!("[\"{key}\"]={},", lua(value)));
            format!("{{{}}}", fields.collect::<String>())
        }
        Value::Array(items) => {
            let items = items.iter().map(|item| format!("{},", lua(item)));
            format!("{{{}}}", items.collect::<String>())
        }
        Value::Null => "nil".to_owned(),
        other => other.to_string(),
    }
}

fn health(object: &Value) -> String {
    let call = format!(
        "obj = {}\nlocal function health()\n{}\nend\nio.write(health().status)",
        lua(object),
        script()
    );
    let output = Command::new("lua5.1").args(["-e", &call]).output();
    let output = output.unwrap_or_else(|error| panic!("lua5.1 ({error}): run `make deps`"));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn argo_cd_health_follows_the_conditions() {
    let object = |generation: i64, all: Vec<ConditionUpdate>| {
        let conditions = status::conditions(&[], 100, Some(1), all);
        json!({
            "metadata": { "generation": generation },
            "status": { "observedGeneration": 1, "conditions": conditions },
        })
    };
    let ready = |holds: bool| condition_update("Ready", holds, "A", "a");
    let degraded = |holds: bool| condition_update("Degraded", holds, "NotReady", "b");
    for (object, expected) in [
        (json!({ "metadata": { "generation": 1 } }), "Progressing"),
        (object(1, vec![ready(true), degraded(false)]), "Healthy"),
        (object(1, vec![ready(true), degraded(true)]), "Healthy"),
        (object(2, vec![ready(true), degraded(false)]), "Progressing"),
        (object(1, vec![ready(false), degraded(false)]), "Progressing"),
        (object(1, vec![ready(false), degraded(true)]), "Degraded"),
        (object(1, vec![condition_update("Complete", true, "Purged", "")]), "Healthy"),
        (object(1, vec![condition_update("Complete", false, "Refused", "")]), "Progressing"),
    ] {
        assert_eq!(health(&object), expected, "{object}");
    }
}
