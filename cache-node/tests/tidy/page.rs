//! Pages with a section that is generated from the sources, between two markers. With
//! `SHOAL_WRITE_DOCS=1` (`make docs`), that section is written instead of compared.

use std::fs;

use crate::tree::Tree;

/// Compares the section of `page` between the markers of `name` with `wanted`, which is generated
/// from `source`.
pub(crate) fn check(
    tree: &Tree,
    page: &str,
    name: &str,
    wanted: &str,
    source: &str,
) -> Vec<String> {
    // Another rule may have written the page since the tree was read.
    let on_disk = fs::read_to_string(tree.root.join(page)).ok();
    let writes = std::env::var_os("SHOAL_WRITE_DOCS").is_some() && on_disk.is_some();
    let text = if writes { on_disk } else { None };
    let text = text.unwrap_or_else(|| tree.text(page).to_owned());
    let Some(whole) = replace_section(&text, name, wanted) else {
        return vec![format!("{page}: no `{}` ... `{}`", begin(name), end(name))];
    };
    if whole == text {
        return Vec::new();
    }
    if writes {
        fs::write(tree.root.join(page), whole).unwrap();
        return Vec::new();
    }
    let missing = whole.lines().filter(|line| !text.lines().any(|other| other == *line));
    let first = missing.take(3).collect::<Vec<_>>().join("\n");
    vec![format!("{page}: differs from {source}: run `make docs`\n{first}")]
}

fn begin(name: &str) -> String {
    format!("<!-- {name}: begin -->")
}

fn end(name: &str) -> String {
    format!("<!-- {name}: end -->")
}

/// Returns the page with the section `name` replaced, or `None` if a marker is missing.
pub(crate) fn replace_section(page: &str, name: &str, wanted: &str) -> Option<String> {
    let begin = begin(name);
    let end = end(name);
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    Some(format!("{before}{begin}\n{wanted}{end}{after}"))
}

#[test]
fn only_the_part_between_the_markers_is_replaced() {
    let page = "a\n<!-- x: begin -->\nold\n<!-- x: end -->\nb\n";
    let new = replace_section(page, "x", "new\n").unwrap();
    assert_eq!(new, "a\n<!-- x: begin -->\nnew\n<!-- x: end -->\nb\n");
    assert_eq!(replace_section(&new, "x", "new\n"), Some(new.clone()));
    assert_eq!(replace_section(page, "y", "new\n"), None);
}
