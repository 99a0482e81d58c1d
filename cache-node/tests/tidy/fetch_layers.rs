//! The layers of the read path: a module uses only those below it in the table of `fetch/mod.rs`.
//!
//! Imports do not show every use, because several layers add methods to the same types. A call is
//! matched to its method by the receiver's usual name, or by a name that only one function has.

use std::collections::HashMap;

use crate::source::blank_non_code;
use crate::tree::{Tree, line_of};

const FOLDER: &str = "cache-node/edge/src/fetch/";
/// The usual names of values of the shared types.
const RECEIVERS: [(&str, &str); 4] = [
    ("fetcher", "Fetcher"),
    ("inner", "FetcherState"),
    ("job", "FlightJob"),
    ("request", "FetchRequest"),
];

struct LayerFile<'a> {
    path: &'a str,
    /// The row in the table; higher layers come first.
    row: usize,
    code: String,
}

/// A method, with the type and the file that define it.
struct LayerMethod<'a> {
    name: &'a str,
    owner: &'a str,
    file: &'a LayerFile<'a>,
}

fn is_separator(c: char) -> bool {
    !c.is_alphanumeric() && c != '_'
}

fn first_word(text: &str) -> &str {
    text.split(is_separator).next().unwrap()
}

/// The words that follow `prefix`, with the offsets of the prefix.
fn list_words_after<'a>(code: &'a str, prefix: &str) -> Vec<(usize, &'a str)> {
    code.match_indices(prefix).map(|(at, _)| (at, first_word(&code[at + prefix.len()..]))).collect()
}

/// The type of the `impl` block around an offset.
fn find_impl_type(code: &str, at: usize) -> Option<&str> {
    let block = &code[code[..at].rfind("\nimpl")?..at];
    let last = block.split('{').next()?.split_whitespace().last()?;
    (!block.contains("\n}")).then(|| first_word(last))
}

/// The type of the value before the dot at this offset, if its name tells.
fn find_receiver_type(code: &str, at: usize) -> Option<&str> {
    match code[..at].trim_end().rsplit(is_separator).next()? {
        "self" => find_impl_type(code, at),
        name => RECEIVERS.iter().find(|(usual, _)| *usual == name).map(|(_, kind)| *kind),
    }
}

fn count_functions(tree: &Tree) -> HashMap<&str, usize> {
    let mut counts = HashMap::new();
    for (path, text) in &tree.files {
        if path.starts_with("cache-node/") || path.starts_with("proto/") {
            for (_, name) in list_words_after(text, "fn ") {
                *counts.entry(name).or_default() += 1;
            }
        }
    }
    counts
}

fn check_calls(
    file: &LayerFile<'_>,
    methods: &[LayerMethod<'_>],
    counts: &HashMap<&str, usize>,
) -> Vec<String> {
    let mut problems = Vec::new();
    for (at, name) in list_words_after(&file.code, ".") {
        if !file.code[at + 1 + name.len()..].starts_with('(') {
            continue;
        }
        for method in methods.iter().filter(|it| it.file.row < file.row && it.name == name) {
            // A single word may also be a method of a library.
            let is_meant = (name.contains('_') && counts.get(name) == Some(&1))
                || find_receiver_type(&file.code, at) == Some(method.owner);
            if is_meant {
                let line = line_of(&file.code, at);
                let higher = method.file.path;
                problems.push(format!("{}:{line}: calls {name} of the higher {higher}", file.path));
            }
        }
    }
    problems
}

/// The first row of the table that covers a path below [`FOLDER`]. A row may name a subfolder.
fn find_row(layers: &[&str], path: &str) -> Option<usize> {
    layers
        .iter()
        .position(|layer| path.strip_prefix(layer).is_some_and(|rest| first_word(rest).is_empty()))
}

fn check_imports(file: &LayerFile<'_>, layers: &[&str]) -> Vec<String> {
    let mut prefixes = vec!["crate::fetch::"];
    if !file.path[FOLDER.len()..].contains('/') {
        prefixes.push("super::");
    }
    let mut problems = Vec::new();
    for (at, prefix) in prefixes.into_iter().flat_map(|it| file.code.match_indices(it)) {
        let imported = file.code[at + prefix.len()..].lines().next().unwrap_or_default();
        if let Some(row) = find_row(layers, &imported.replace("::", "/"))
            && row < file.row
        {
            let line = line_of(&file.code, at);
            problems.push(format!("{}:{line}: imports the higher {}", file.path, layers[row]));
        }
    }
    problems
}

/// No module of the read path imports a higher layer, or calls one of its methods.
pub(crate) fn check_layers(tree: &Tree) -> Vec<String> {
    let table = tree.text(&format!("{FOLDER}mod.rs"));
    let layers: Vec<_> =
        table.lines().filter_map(|row| row.strip_prefix("//! | `")?.split('`').next()).collect();
    assert!(!layers.is_empty(), "{FOLDER}mod.rs lists no layers");
    let mut problems = Vec::new();
    let mut files = Vec::new();
    for (path, text) in &tree.files {
        let Some(inside) = path.strip_prefix(FOLDER) else { continue };
        let module = first_word(inside);
        match find_row(&layers, inside) {
            Some(row) => files.push(LayerFile { path, row, code: blank_non_code(text) }),
            None if module == "mod" => {}
            None => problems.push(format!("{path}: add {module} to the table in {FOLDER}mod.rs")),
        }
    }
    let mut methods = Vec::new();
    for file in &files {
        for (at, name) in list_words_after(&file.code, "fn ") {
            methods.extend(find_impl_type(&file.code, at).map(|owner| LayerMethod {
                name,
                owner,
                file,
            }));
        }
    }
    let counts = count_functions(tree);
    for file in &files {
        problems.extend(check_imports(file, &layers));
        problems.extend(check_calls(file, &methods, &counts));
    }
    problems
}

#[test]
fn uses_of_higher_layers_are_caught() {
    let [table, high, low] = ["mod.rs", "high.rs", "low.rs"].map(|name| format!("{FOLDER}{name}"));
    for (code, expected) in [
        ("use super::high::Thing;", 1),
        ("use crate::fetch::low::top::Thing;", 1),
        ("use crate::fetch::low::topic::Thing;", 0),
        ("self.inner\n    .read(key)", 1),
        ("\nimpl FetcherState {\n fn get(&self) { self.read() }\n}", 1),
        ("anything.update_all()", 1),
        ("lock.read() // inner.update_all()", 0),
    ] {
        let tree = Tree::from_files(&[
            (&table, "//! | `low/top` | c |\n//! | `high` | a |\n//! | `low` | b |"),
            (&high, "\nimpl FetcherState {\n fn read() { self.get() }\n fn update_all() {}\n}"),
            (&low, code),
        ]);
        assert_eq!(check_layers(&tree).len(), expected, "{code}");
    }
}
