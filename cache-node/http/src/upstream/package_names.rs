//! PURE. The spellings by which people, indexes and package managers name one package.
//!
//! | preset | people write | the client sends |
//! |---|---|---|
//! | `go` | `/Team/` | `/!team/`, as `%21team` |
//! | `pypi` | `/simple/My_Tool/`, `My-Tool-1.0-*.whl` | `/simple/my-tool/`, `my_tool-1.0-*.whl` |
//! | `cargo` | `/tool/tool-1.0.1.crate` | `/tool/1.0.1/download` |
//!
//! These spellings keep separate keys, since an upstream may know only one of them. Purges, and rules that
//! close paths, cover all.
//!
//! Invariant: only [`list_equivalents`] may open a path. An alias may belong to another package.

use crate::site::Site;
use crate::uri::pattern::PathPattern;

/// The characters that Python treats alike in a name.
const SEPARATORS: [char; 3] = ['-', '_', '.'];

/// The other paths that the upstream's protocol defines for the same resource.
pub(super) fn list_equivalents(site: &Site, path: &str) -> Vec<String> {
    let mut paths = match site.preset.as_deref() {
        Some("go") => {
            let plain = unescape_capitals(path);
            vec![escape_capitals(&plain, "!"), escape_capitals(&plain, "%21"), plain]
        }
        Some("cargo") => Vec::from_iter(respell_crate(path)),
        Some("pypi") => Vec::from_iter(normalize_project(path)),
        _ => Vec::new(),
    };
    paths.retain(|it| it != path);
    paths
}

/// The equivalents of a path, and the other paths by which people or registries may name its package.
pub(super) fn list_aliases(site: &Site, path: &str) -> Vec<String> {
    let mut all = list_equivalents(site, path);
    let Some((folder, file)) = path.rsplit_once('/') else { return all };
    match site.preset.as_deref() {
        // Some registries repeat the scope before the file's name.
        Some("npm") => {
            all.extend(
                folder.rsplit_once("/-/@").map(|(package, _)| format!("{package}/-/{file}")),
            );
        }
        Some("pypi") => {
            all.extend(normalize_last_folder(path));
            if let Some((name, rest)) = split_at_version(file) {
                for separator in ["-", "_", "."] {
                    let normal = normalize_name(name).replace('-', separator);
                    let names = [name.replace(SEPARATORS, separator), normal];
                    all.extend(names.map(|name| format!("{folder}/{name}{rest}")));
                }
            }
        }
        // Rust code has `_` for the `-` in a crate's name, and the index has names in lower case.
        Some("cargo") => {
            let paths = [&all[..], &[path.to_owned()]].concat();
            for (from, to) in [("_", "-"), ("-", "_")] {
                all.extend(paths.iter().map(|it| rename_crate(it, |name| name.replace(from, to))));
            }
            all.extend(paths.iter().map(|it| rename_crate(it, str::to_ascii_lowercase)));
        }
        _ => {}
    }
    all.sort_unstable();
    all.dedup();
    all.retain(|it| it != path);
    all
}

/// A pattern with the name of its Python package normalised, if that changes it. No list of a path's aliases
/// has every mix of separators. A pattern that `opens` paths changes only where it certainly has a name.
pub(crate) fn normalize_pattern(
    preset: Option<&str>,
    paths: &PathPattern,
    opens: bool,
) -> Option<PathPattern> {
    let text = (preset == Some("pypi")).then(|| paths.pattern())?;
    let normalize_others = || {
        let (folder, file) = text.rsplit_once('/').unwrap_or(("", text));
        let file = file.trim_start_matches('*');
        if file.is_empty() {
            return Some(normalize_last_folder(&format!("{folder}/"))? + &text[folder.len() + 1..]);
        }
        let (name, rest) =
            split_at_version(file).or_else(|| Some(file.split_at(file.find('*')?)))?;
        let before = &text[..text.len() - file.len()];
        (!name.starts_with('.')).then(|| format!("{before}{}{rest}", normalize_name(name)))
    };
    let normal = normalize_project(text).filter(|it| it != text);
    let normal = normal.or_else(|| normalize_others().filter(|it| !opens && it != text))?;
    Some(paths.with_pattern(normal))
}

/// Replaces Go's `!x` by `X`.
fn unescape_capitals(path: &str) -> String {
    let path = path.replace("%21", "!");
    let mut pieces = path.split('!');
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.chars().next().filter(char::is_ascii_lowercase) {
            Some(letter) => {
                plain.extend([letter.to_ascii_uppercase()].into_iter().chain(piece.chars().skip(1)))
            }
            None => plain.extend(['!'].into_iter().chain(piece.chars())),
        }
    }
    plain
}

/// Replaces each capital by `mark` and its small letter, except in a percent-encoded byte.
fn escape_capitals(path: &str, mark: &str) -> String {
    let mut escaped = String::new();
    for (at, letter) in path.char_indices() {
        let is_encoded = path.as_bytes()[at.saturating_sub(2)..at].contains(&b'%');
        if letter.is_ascii_uppercase() && !is_encoded {
            escaped.push_str(mark);
            escaped.push(letter.to_ascii_lowercase());
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// Splits the path of a crate's file, in either form, into the folder above the crate, its name and its
/// version.
fn parse_crate(path: &str) -> Option<(&str, &str, &str)> {
    let (folder, file) = path.rsplit_once('/')?;
    let (above, last) = folder.rsplit_once('/')?;
    if file == "download" {
        let (above, name) = above.rsplit_once('/')?;
        return Some((above, name, last));
    }
    Some((above, last, file.strip_suffix(".crate")?.strip_prefix(last)?.strip_prefix('-')?))
}

fn spell_crate((above, name, version): (&str, &str, &str), is_file: bool) -> String {
    if is_file {
        format!("{above}/{name}/{name}-{version}.crate")
    } else {
        format!("{above}/{name}/{version}/download")
    }
}

/// The other form of the path of a crate's file.
fn respell_crate(path: &str) -> Option<String> {
    Some(spell_crate(parse_crate(path)?, path.ends_with("/download")))
}

/// Changes the crate's name in the path of its file, or else in the last segment.
fn rename_crate(path: &str, rename: impl Fn(&str) -> String) -> String {
    if let Some((above, name, version)) = parse_crate(path) {
        return spell_crate((above, &rename(name), version), !path.ends_with("/download"));
    }
    let start = path.trim_end_matches('/').rfind('/').unwrap_or(0);
    format!("{}{}", &path[..start], rename(&path[start..]))
}

/// A Python name in lower case, with one `-` for each run of separators.
fn normalize_name(name: &str) -> String {
    if name.contains('%') {
        return name.to_owned();
    }
    let mut normal = String::new();
    for letter in name.chars() {
        if !SEPARATORS.contains(&letter) {
            normal.push(letter.to_ascii_lowercase());
        } else if !normal.ends_with('-') {
            normal.push('-');
        }
    }
    normal
}

/// Normalises the name in the path of a project's page, or of its JSON document.
fn normalize_project(path: &str) -> Option<String> {
    let document = || path.rfind("/pypi/").filter(|_| path.ends_with("/json")).map(|at| at + 6);
    let page = ["/simple/", "/+simple/"].into_iter().find_map(|it| Some(path.find(it)? + it.len()));
    let (before, rest) = path.split_at(page.or_else(document)?);
    let (name, after) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    // A glob such as `/simple/*.whl` names no project, and neither does the name of a file.
    let is_name = !name.contains("*.") && (!after.is_empty() || !name.ends_with(".html"));
    is_name.then(|| format!("{before}{}{after}", normalize_name(name)))
}

/// An index may be below any path, so each folder may be the page of a project.
fn normalize_last_folder(path: &str) -> Option<String> {
    let (above, name) = path.strip_suffix('/')?.rsplit_once('/')?;
    Some(format!("{above}/{}/", normalize_name(name)))
}

/// Splits the name of a Python file before its version.
fn split_at_version(file: &str) -> Option<(&str, &str)> {
    let is_version = |pair: &[u8]| pair[0] == b'-' && pair[1].is_ascii_digit();
    Some(file.split_at(file.as_bytes().windows(2).position(is_version)?))
}

#[cfg(test)]
#[path = "package_names_tests.rs"]
mod tests;
