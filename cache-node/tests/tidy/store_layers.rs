//! The store's modules form no circle: each imports and calls only those that follow it in the table of
//! its `lib.rs`. Calls count too, since any module can add methods to the shared types.

use std::collections::BTreeMap;

use crate::source::blank_non_code;
use crate::tree::{Tree, find_word};

const STORE: &str = "cache-node/store/src/";
/// The names under which the store's code holds its shared types.
const RECEIVERS: [&str; 5] = ["self", "shared", "store", "object", "partial"];

pub(crate) fn check_layers(tree: &Tree) -> Vec<String> {
    let root = tree.text(&format!("{STORE}lib.rs"));
    let cells = root.lines().filter_map(|line| line.strip_prefix("//! |")?.split('|').nth(1));
    let order: Vec<&str> = cells.flat_map(split_names).skip(1).collect();
    let find_depth = |module: &str| order.iter().position(|listed| *listed == module);
    let mut problems = Vec::new();
    let mut files = Vec::new();
    for (path, text) in &tree.files {
        let Some(module) = path.strip_prefix(STORE).map(read_name) else { continue };
        if let Some(depth) = find_depth(module) {
            files.push((path, depth, blank_non_code(text)));
        } else if !["lib", "tests"].contains(&module) {
            problems.push(format!("{path}: add `{module}` to the table in {STORE}lib.rs"));
        }
    }
    // The depths of modules and of what the root re-exports, and each function's lowest definition.
    let mut items: BTreeMap<&str, usize> = order.iter().copied().zip(0..).collect();
    for line in root.lines().filter_map(|it| it.trim_start_matches("pub ").strip_prefix("use ")) {
        if let Some(depth) = find_depth(read_name(line)) {
            items.extend(split_names(line).map(|name| (name, depth)));
        }
    }
    files.sort_by_key(|(_, depth, _)| *depth);
    let mut functions = BTreeMap::new();
    for (_, depth, code) in &files {
        functions.extend(list_rests(code, "fn").map(|rest| (read_name(rest), *depth)));
    }
    for (path, depth, code) in &files {
        let imports = list_imports(code).into_iter().filter_map(|name| items.get_key_value(name));
        let calls = list_calls(code).filter_map(|name| functions.get_key_value(name));
        for (name, used) in imports.chain(calls).filter(|(_, used)| *used < depth) {
            problems.push(format!("{path}: uses `{name}` of the higher module `{}`", order[*used]));
        }
    }
    problems
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric() && character != '_'
}

fn split_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_separator).filter(|name| !name.is_empty())
}

fn read_name(text: &str) -> &str {
    text.split(is_separator).next().unwrap_or_default()
}

/// The code after each occurrence of `word`.
fn list_rests<'a>(code: &'a str, word: &'a str) -> impl Iterator<Item = &'a str> {
    find_word(code, word).map(move |at| code[at + word.len()..].trim_start())
}

fn list_imports(code: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let rests = list_rests(code, "super").chain(list_rests(code, "crate"));
    for path in rests.filter_map(|rest| rest.strip_prefix("::")) {
        match path.strip_prefix('{').and_then(|group| group.split_once(';')) {
            Some((group, _)) => names.extend(split_names(group)),
            None => names.push(read_name(path)),
        }
    }
    names
}

fn list_calls(code: &str) -> impl Iterator<Item = &str> {
    RECEIVERS.into_iter().flat_map(move |receiver| list_rests(code, receiver)).filter_map(|rest| {
        let call = rest.strip_prefix('.')?;
        let name = read_name(call);
        call[name.len()..].starts_with('(').then_some(name)
    })
}

#[test]
fn upward_imports_and_calls_and_unlisted_modules_are_found() {
    let root = "//! | layer | modules |\n//! | all | [`high`], [`low`] |\npub use high::Handle;";
    let count_problems = |path, code| {
        let high = ("cache-node/store/src/high.rs", "use super::low::Row; fn evict() {}");
        let files = [("cache-node/store/src/lib.rs", root), high, (path, code)];
        check_layers(&Tree::from_files(&files)).len()
    };
    let low = "cache-node/store/src/low/mod.rs";
    assert_eq!(count_problems(low, "// See super::high."), 0);
    for code in ["use crate::high::Other;", "use super::{Handle, lock};", "shared\n.evict();"] {
        assert_eq!(count_problems(low, code), 1, "{code}");
    }
    assert_eq!(count_problems("cache-node/store/src/new.rs", ""), 1);
}
