//! Checks that `docs/configuration.md` lists every configuration key of a member, in a table that
//! is generated from `cache-node/src/config/keys.rs`.

use std::fmt::Write;

use shoal_node::config::keys::{KEYS, Key};

use crate::page;
use crate::tree::Tree;

const SOURCE: &str = "cache-node/src/config/keys.rs";
const PAGE: &str = "docs/configuration.md";

fn table(keys: &[Key]) -> String {
    let mut text =
        "| key | flag | variable | default | meaning |\n|---|---|---|---|---|\n".to_owned();
    for Key { path, flag, variable, value, default, help } in keys {
        let default = if default.is_empty() { String::new() } else { format!("`{default}`") };
        let help = format!("{help}{}", choices(help, value)).replace('|', "\\|");
        writeln!(text, "| `{path}` | `--{flag}` | `{variable}` | {default} | {help} |").unwrap();
    }
    text
}

/// Lists a key's allowed values, unless its help text already names them.
fn choices(help: &str, value: &str) -> String {
    let words: Vec<_> = value.split('|').collect();
    if words.len() == 1 || value == "true|false" || words.iter().all(|word| help.contains(word)) {
        return String::new();
    }
    format!(" (`{}`)", words.join("`, `"))
}

/// Checks that the page's table matches the member's configuration keys.
pub(crate) fn check_page(tree: &Tree) -> Vec<String> {
    page::check(tree, PAGE, "keys", &table(KEYS), SOURCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_listed() {
        let key = Key {
            path: "edge.listen",
            flag: "edge-listen",
            variable: "SHOAL_EDGE_LISTEN",
            value: "red|blue",
            default: "0.0.0.0:8080",
            help: "Where {clients} connect: a|b",
        };
        assert_eq!(
            table(&[key]),
            "| key | flag | variable | default | meaning |\n|---|---|---|---|---|\n\
             | `edge.listen` | `--edge-listen` | `SHOAL_EDGE_LISTEN` | `0.0.0.0:8080` | \
             Where {clients} connect: a\\|b (`red`, `blue`) |\n"
        );
    }

    #[test]
    fn a_page_that_differs_is_caught() {
        let marks = "<!-- keys: begin --><!-- keys: end -->";
        let right = page::replace_section(marks, "keys", &table(KEYS)).unwrap();
        let check = |text: &str| check_page(&Tree::from_files(&[(PAGE, text)]));
        assert_eq!(check(&right), Vec::<String>::new());
        assert_eq!(check(&right.replace("8080", "80")).len(), 1);
        assert_eq!(check("").len(), 1);
    }
}
