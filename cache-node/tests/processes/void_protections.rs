//! Tests that a protection which cannot work is refused when a site is written.

use std::fs;

use crate::common::share_cluster;

const SITE: &str = "[[site]]\nname = \"void\"\nhosts = [\"void.test\"]\n\
                    origin = \"http://127.0.0.1:1\"\n";

#[test]
fn misplaced_tables_and_foreign_patterns_are_refused() {
    let cluster = share_cluster(1);
    let file = tempfile::NamedTempFile::new().unwrap();
    let accepted = [
        ("[[path]]\nprefix = \"/account/\"\nbypass = true", "[[site.path]]"),
        ("[[site.path]]\nglob = \"/(admin|account)/*\"\nbypass = true", "/(admin|account)/*"),
    ]
    .into_iter()
    .filter(|(table, words)| {
        fs::write(&file, format!("{SITE}{table}")).unwrap();
        let done = cluster.control("node-0", &["site", "set", file.path().to_str().unwrap()]);
        done.code == Some(0) || !done.errors.contains(words)
    });
    assert_eq!(accepted.collect::<Vec<_>>(), []);
}
