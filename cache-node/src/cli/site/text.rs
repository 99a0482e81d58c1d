//! What people see of sites.

use serde_json::{Value, json};

use super::{ANSWERED, Report, without_answered};
use crate::cli::exit::Failure;
use crate::cli::output::{Column, table};

/// All sites, one per line.
pub(super) fn list(answer: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let columns: &[Column<'_, Value>] = &[
        ("site", &|site| text(&site["name"])),
        ("hosts", &|site| {
            let hosts = site["hosts"].as_array().into_iter().flatten().filter_map(Value::as_str);
            hosts.collect::<Vec<_>>().join(" ")
        }),
        ("origin", &|site| text(&site["origin"])),
        ("from", &|site| text(&site["source"])),
        (">revision", &|site| text(&site["revision"])),
    ];
    table(answer["sites"].as_array().into_iter().flatten(), columns)
}

/// One site or all of them, as a configuration file has them.
pub(super) fn toml(answer: &Value) -> Result<String, Failure> {
    let sites = match answer.get("sites").and_then(Value::as_array) {
        Some(sites) => sites.clone(),
        None => vec![answer.clone()],
    };
    let mut text = String::new();
    for site in sites {
        let [revision, source] = ANSWERED.map(|key| site[key].as_str().unwrap_or("-").to_owned());
        let Value::Object(keys) = site else { continue };
        let mut keys = without_answered(keys);
        keys.retain(|_, value| !value.is_null());
        let written = toml::to_string(&json!({ "site": [keys] }))?;
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(&format!("# revision {revision}, from the {source}\n{written}"));
    }
    Ok(text)
}

/// What was changed.
pub(super) fn changes(report: &Report) -> String {
    let mut text = String::new();
    for site in &report.sites {
        let nodes = if site.applied_on == 1 { "node" } else { "nodes" };
        text.push_str(&format!(
            "{} {}: revision {}, applied on {} {nodes}\n",
            site.name, site.change, site.revision, site.applied_on
        ));
        if !site.waiting_for.is_empty() {
            text.push_str(&format!(
                "not yet confirmed on {}; check `shoal status`\n",
                site.waiting_for.join(", ")
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::{Changed, written};
    use super::*;

    fn answer() -> Value {
        json!({ "revision": "12", "sites": [
            { "name": "docs", "hosts": ["docs.test", "*.docs.test"], "origin": "http://o.test",
              "source": "file", "revision": "7", "max_object_bytes": 1024 },
        ]})
    }

    #[test]
    fn people_see_a_table() {
        let expected = "\
site  hosts                  origin         from  revision
docs  docs.test *.docs.test  http://o.test  file         7
";
        assert_eq!(list(&answer()), expected);
    }

    #[test]
    fn what_is_printed_can_be_set() {
        let text = toml(&answer()).unwrap();
        assert!(text.starts_with("# revision 7, from the file\n[[site]]\n"), "{text}");
        assert_eq!(toml(&answer()["sites"][0]).unwrap(), text);
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("site.toml");
        std::fs::write(&file, &text).unwrap();
        let (name, keys) = written::sites(file.to_str().unwrap()).unwrap().remove(0);
        assert_eq!((name.as_str(), &keys["max_object_bytes"]), ("docs", &json!(1024)));
        assert_eq!(keys.as_object().unwrap().len(), 3);
    }

    fn report(waiting_for: Vec<String>) -> Report {
        let (name, revision) = ("docs".to_owned(), "12".to_owned());
        Report {
            sites: vec![Changed { name, change: "set", revision, applied_on: 2, waiting_for }],
        }
    }

    #[test]
    fn whoever_is_behind_is_named() {
        assert_eq!(changes(&report(vec![])), "docs set: revision 12, applied on 2 nodes\n");
        assert!(changes(&report(vec!["n3".to_owned()])).contains("on n3;"));
    }
}
