//! CSV output (PURE): one line per second of a run, or per measurement of a benchmark. The columns
//! are keys of the JSON report.

use serde_json::Value;

use super::sheet::find;

/// Formats `rows` as CSV. `columns` is a comma-separated list of keys, with `outer.inner` for
/// nested keys. Null and missing values become empty cells.
pub fn format_rows(columns: &str, rows: &[Value]) -> String {
    let line = |row: &Value| {
        let cells = columns.split(',').map(|column| cell(find(row, column)));
        cells.collect::<Vec<_>>().join(",") + "\n"
    };
    let heading = format!("{columns}\n");
    std::iter::once(heading).chain(rows.iter().map(line)).collect()
}

fn cell(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    if text.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cells_are_looked_up_by_key_and_quoted_when_needed() {
        let rows = [
            json!({ "who": "a, \"b\"", "times": { "p50_us": 7 }, "why": null }),
            json!({ "who": "c", "times": { "p50_us": 1.5 } }),
        ];
        let text = format_rows("who,times.p50_us,why", &rows);
        assert_eq!(text, "who,times.p50_us,why\n\"a, \"\"b\"\"\",7,\nc,1.5,\n");
    }
}
