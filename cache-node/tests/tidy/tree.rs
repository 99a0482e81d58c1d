//! The workspace's text files, read once for all rules.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Every text file under the workspace root, keyed by its relative path with `/` as separator.
/// Pictures are included, with empty text.
pub(crate) struct Tree {
    pub(crate) root: PathBuf,
    pub(crate) files: BTreeMap<String, String>,
}

impl Tree {
    /// Reads the tree that this test was built from.
    pub(crate) fn read() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap();
        let mut files = BTreeMap::new();
        collect(&root, &root, &mut files);
        assert!(files.contains_key("Cargo.toml"), "no workspace at {}", root.display());
        Self { root, files }
    }

    /// Builds a tree of only the given files.
    pub(crate) fn from_files(files: &[(&str, &str)]) -> Self {
        let own = |(path, text): &(&str, &str)| ((*path).to_owned(), (*text).to_owned());
        Self { root: PathBuf::new(), files: files.iter().map(own).collect() }
    }

    /// A file's text, or an empty string if the file is missing. Rules that need the file then
    /// report a problem.
    pub(crate) fn text(&self, path: &str) -> &str {
        self.files.get(path).map_or("", String::as_str)
    }

    /// Whether a file or folder with that path exists.
    pub(crate) fn has(&self, path: &str) -> bool {
        let folder = format!("{path}/");
        path.is_empty()
            || self.files.contains_key(path)
            || self
                .files
                .range(folder.clone()..)
                .next()
                .is_some_and(|(p, _)| p.starts_with(&folder))
    }

    /// The problems that `rule` finds in each file.
    pub(crate) fn each(&self, rule: fn(&str, &str) -> Vec<String>) -> Vec<String> {
        self.files.iter().flat_map(|(path, text)| rule(path, text)).collect()
    }
}

/// Collects the files below `folder`. Skips version control, build output (marked by cargo's
/// `CACHEDIR.TAG`) and binary files.
fn collect(root: &Path, folder: &Path, files: &mut BTreeMap<String, String>) {
    if folder.join("CACHEDIR.TAG").exists() {
        return;
    }
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name == ".git" || name == "target" {
            continue;
        }
        if path.is_dir() {
            collect(root, &path, files);
        } else if let Some(text) = read_text(&path) {
            let parts = path.strip_prefix(root).unwrap().iter().map(|part| part.to_string_lossy());
            files.insert(parts.collect::<Vec<_>>().join("/"), text);
        }
    }
}

fn read_text(path: &Path) -> Option<String> {
    let picture = path.extension().is_some_and(|kind| kind == "webp" || kind == "png");
    if picture { Some(String::new()) } else { fs::read_to_string(path).ok() }
}

/// The 1-based line of byte `at`.
pub(crate) fn line_of(text: &str, at: usize) -> usize {
    text[..at].matches('\n').count() + 1
}

/// Returns the offsets at which `word` occurs in `text` with no letter, digit or underscore on
/// either side.
pub(crate) fn find_word<'a>(text: &'a str, word: &'a str) -> impl Iterator<Item = usize> + 'a {
    let inner = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(word).map(|(at, _)| at).filter(move |&at| {
        !text[..at].chars().next_back().is_some_and(inner)
            && !text[at + word.len()..].chars().next().is_some_and(inner)
    })
}

#[test]
fn find_word_matches_only_whole_words() {
    assert_eq!(find_word("a bb bbb, bb", "bb").collect::<Vec<_>>(), [2, 10]);
    assert_eq!(line_of("a\nb\nc", 4), 3);
}

#[test]
fn folders_count_as_present() {
    let tree = Tree::from_files(&[("docs/api/a.md", ""), ("docs-old", "")]);
    assert!(tree.has("docs") && tree.has("docs/api") && tree.has("docs/api/a.md"));
    assert!(!tree.has("doc") && !tree.has("docs/api/b.md"));
}
