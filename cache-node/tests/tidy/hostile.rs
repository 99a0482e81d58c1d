//! Checks that `docs/hostile-input.md` names an existing test for each kind of hostile input.

use crate::tree::Tree;

const PAGE: &str = "docs/hostile-input.md";
/// The start of the table's header row, which distinguishes it from the page's other tables.
const HEAD: &str = "| input |";

/// Checks that every row of the table ends in test names, and that each of these tests exists.
pub(crate) fn check_tests_exist(tree: &Tree) -> Vec<String> {
    let rows: Vec<_> = tree
        .text(PAGE)
        .lines()
        .skip_while(|line| !line.starts_with(HEAD))
        .take_while(|line| line.starts_with('|'))
        .skip(2)
        .collect();
    if rows.is_empty() {
        return vec![format!("{PAGE}: no table that begins with `{HEAD}`")];
    }
    rows.into_iter().flat_map(|row| find_missing_tests(tree, row)).collect()
}

fn find_missing_tests(tree: &Tree, row: &str) -> Vec<String> {
    let last = row.trim_end().trim_end_matches('|').rsplit('|').next().unwrap_or_default();
    let names: Vec<_> = last.split('`').skip(1).step_by(2).collect();
    if names.is_empty() {
        return vec![format!("{PAGE}: no test in {row}")];
    }
    let exists = |name: &str| {
        let head = format!("fn {name}(");
        tree.files.iter().any(|(path, text)| path.ends_with(".rs") && text.contains(&head))
    };
    let missing = names.into_iter().filter(|name| !exists(name));
    missing.map(|name| format!("{PAGE}: no such test: {name}")).collect()
}

#[test]
fn a_row_without_a_test_is_caught() {
    let table = "| who | trust |\n|---|---|\n| a | b |\n\n\
                 | input | rule | test |\n|---|---|---|\n| a | b | `good`, `also_good` |\n";
    let source = ("x.rs", "fn good() {}\nasync fn also_good() {}\n");
    let check = |text: &str| check_tests_exist(&Tree::from_files(&[(PAGE, text), source]));
    assert_eq!(check(table), Vec::<String>::new());
    assert_eq!(check(&table.replace("also_good", "gone")).len(), 1);
    assert_eq!(check(&table.replace("`good`, `also_good`", "none")).len(), 1);
    assert_eq!(check("").len(), 1);
}
