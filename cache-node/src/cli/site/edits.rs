//! PURE. Applies the `KEY=VALUE`, `KEY+=VALUE`, `KEY-=VALUE` and `--unset` of `shoal site set` to a site.
//!
//! A stored site has its preset's path rules in one list with the user's own and the deny rules.
//!
//! Invariant: if an assignment removes a path rule, the command says so.

use serde_json::{Map, Value};
use shoal_definition::preset_differences::{list_all_preset_rules, list_preset_rules, user_keys};
use shoal_definition::presets::has_forced_lifetime;
use shoal_definition::{assignment, definition};

use super::site_file;
use crate::cli::exit::CliError;

/// The keys of a path rule that select its paths.
const PATTERN_KEYS: [&str; 3] = ["prefix", "glob", "extensions"];

/// A site after the changes of one command.
#[derive(Debug)]
pub(super) struct EditedSite {
    /// The whole definition.
    pub(super) keys: Map<String, Value>,
    /// The values that the command has set or added.
    pub(super) given: Map<String, Value>,
    /// The effects that the user may not expect.
    pub(super) notes: Vec<String>,
}

/// Applies `unset`, then the assignments among `settings`, and then their changes to lists.
///
/// # Errors
/// When a setting is malformed, or removes something that a list does not have.
pub(super) fn edit_site(
    name: &str,
    mut keys: Map<String, Value>,
    unset: &[String],
    settings: &[String],
) -> Result<EditedSite, CliError> {
    let was_forced = has_forced_lifetime(&keys);
    if settings.iter().any(|text| text.starts_with("preset=")) {
        keys = user_keys(name, keys);
    }
    for key in unset {
        site_file::remove(&mut keys, key)?;
    }
    let earlier_rules = read_list(&keys, "path");
    let mut site = EditedSite { keys, given: Map::new(), notes: Vec::new() };
    let mut list_changes = Vec::new();
    for text in settings {
        let (key, value) = assignment::parse(text).map_err(CliError::usage)?;
        match key.strip_suffix(['+', '-']).map(str::trim_end) {
            Some(list) if definition::takes_list(list) => {
                list_changes.push((list.to_owned(), key.ends_with('+'), value));
            }
            _ => {
                assignment::insert(&mut site.given, &key, value.clone());
                assignment::insert(&mut site.keys, &key, value);
            }
        }
    }
    if site.given.contains_key("path") {
        site.review_replaced_rules(name, &earlier_rules);
    } else {
        site.follow_forced_lifetime(was_forced);
    }
    for (key, adds, value) in list_changes {
        let items = if let Value::Array(items) = value { items } else { vec![value] };
        let mut list = site.read_filled_list(name, &key);
        if adds {
            assignment::insert(&mut site.given, &key, items.clone().into());
            add_items(&key, &mut list, items.clone());
            if key == "path" {
                site.notes.extend(items.iter().filter_map(|rule| find_hidden_bypass(&list, rule)));
            }
        } else {
            remove_items(&key, &mut list, &items)?;
        }
        assignment::insert(&mut site.keys, &key, list.into());
    }
    Ok(site)
}

impl EditedSite {
    /// A list as the cluster would store it, after the preset and the defaults have filled it in.
    fn read_filled_list(&self, name: &str, key: &str) -> Vec<Value> {
        let filled = definition::read(name, &self.keys.clone().into());
        read_list(&filled.map_or_else(|_| self.keys.clone(), |it| definition::all_keys(&it)), key)
    }

    /// Deny rules do not replace the preset's rules, so neither does the empty list that ends them.
    fn review_replaced_rules(&mut self, name: &str, earlier: &[Value]) {
        let of_preset = list_all_preset_rules(&self.keys);
        if self.keys["path"].as_array().is_some_and(Vec::is_empty) && earlier.iter().any(has_deny) {
            self.keys["path"] =
                earlier.iter().filter(|it| of_preset.contains(it)).cloned().collect();
        }
        let rules = self.read_filled_list(name, "path");
        let is_gone = |rule: &&Value| !rules.iter().any(|it| has_same_paths(it, rule));
        let removed: Vec<_> = earlier.iter().filter(is_gone).collect();
        if removed.is_empty() {
            return;
        }
        let remedy = if removed.iter().any(|rule| of_preset.contains(rule)) {
            ", and --unset path restores the preset's"
        } else {
            ""
        };
        self.notes.push(format!(
            "warning: path= removes the rules for {}; path+= and path-= change single rules{remedy}",
            describe_paths(removed)
        ));
    }

    /// Removes the preset's rules if the command sets `ttl.forced_s`, and restores them if it ends it.
    fn follow_forced_lifetime(&mut self, was_forced: bool) {
        let mut rules = read_list(&self.keys, "path");
        let (changed, effect) = if has_forced_lifetime(&self.given) {
            let of_preset = list_all_preset_rules(&self.keys);
            (rules.extract_if(.., |it| of_preset.contains(it)).collect(), "ttl.forced_s replaces")
        } else if was_forced && !has_forced_lifetime(&self.keys) && rules.iter().all(has_deny) {
            let of_preset = list_preset_rules(&self.keys);
            rules.extend(of_preset.iter().cloned());
            (of_preset, "without ttl.forced_s, the site gets")
        } else {
            return;
        };
        if !changed.is_empty() {
            self.keys.insert("path".to_owned(), rules.into());
            let paths = describe_paths(&changed);
            self.notes.push(format!("note: {effect} the preset's lifetimes for {paths}"));
        }
    }
}

fn read_list(keys: &Map<String, Value>, key: &str) -> Vec<Value> {
    let mut segments = key.split('.');
    let first = segments.next().and_then(|segment| keys.get(segment));
    let list = segments.fold(first, |table, segment| table?.get(segment));
    list.and_then(Value::as_array).cloned().unwrap_or_default()
}

/// The first path rule that matches applies, so new rules go first. A rule for the same paths is
/// replaced where it stands, but keeps its `bypass` unless the new one names that key.
fn add_items(key: &str, list: &mut Vec<Value>, items: Vec<Value>) {
    let is_rule = key == "path";
    let mut position = if is_rule { 0 } else { list.len() };
    for mut item in items {
        match list.iter_mut().find(|it| **it == item || (is_rule && has_same_paths(it, &item))) {
            Some(known) => {
                if is_rule
                    && known["bypass"] == true
                    && let Value::Object(rule) = &mut item
                {
                    rule.entry("bypass").or_insert(true.into());
                }
                *known = item;
            }
            None => {
                list.insert(position, item);
                position += 1;
            }
        }
    }
}

/// Warns if an `added` rule precedes rules with `bypass`, and may take some of their paths.
fn find_hidden_bypass(rules: &[Value], added: &Value) -> Option<String> {
    if has_deny(added) || !added["bypass"].is_null() {
        return None;
    }
    let may_overlap = |rule: &Value| match (rule["prefix"].as_str(), added["prefix"].as_str()) {
        (Some(one), Some(other)) => one.starts_with(other) || other.starts_with(one),
        _ => true,
    };
    let later = rules.iter().skip_while(|rule| *rule != added);
    let hidden: Vec<_> = later.filter(|rule| rule["bypass"] == true && may_overlap(rule)).collect();
    (!hidden.is_empty()).then(|| {
        format!(
            "warning: the rule for {} comes first, so its paths are cached even if they match the \
             rules with bypass for {}; add those again after path-= to put them first",
            describe_paths([added]),
            describe_paths(hidden)
        )
    })
}

/// A table removes all entries that have its keys and values.
fn remove_items(key: &str, list: &mut Vec<Value>, items: &[Value]) -> Result<(), CliError> {
    for item in items {
        let matches = |entry: &mut Value| match item {
            Value::Object(table) if !table.is_empty() => {
                table.iter().all(|(key, value)| entry.get(key) == Some(value))
            }
            _ => entry == item,
        };
        if list.extract_if(.., matches).count() == 0 {
            return Err(CliError::run(format!(
                "{key} has no entry like {item}; `shoal site get` shows its entries"
            )));
        }
    }
    Ok(())
}

fn has_deny(rule: &Value) -> bool {
    !rule["deny"].is_null()
}

/// Deny rules form a list of their own, so they never count as the same as other rules.
fn has_same_paths(one: &Value, other: &Value) -> bool {
    has_deny(one) == has_deny(other) && PATTERN_KEYS.iter().all(|key| one[key] == other[key])
}

fn describe_paths<'a>(rules: impl IntoIterator<Item = &'a Value>) -> String {
    let describe = |rule: &Value| {
        let patterns = PATTERN_KEYS.iter().filter_map(|key| rule.get(key));
        patterns.map(Value::to_string).collect::<Vec<_>>().join(" ")
    };
    rules.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OF_PRESET: &str = "*/-/*.tgz";

    /// Runs commands on a new site, and returns its stored keys and the last command's notes.
    fn run(commands: &[&[&str]]) -> (Map<String, Value>, String) {
        commands.iter().fold(Default::default(), |(keys, _), words| {
            let (settings, unset): (Vec<_>, Vec<_>) =
                words.iter().map(|word| (*word).to_owned()).partition(|word| word.contains('='));
            let site = edit_site("a", keys, &unset, &settings).unwrap();
            let stored = definition::read("a", &site.keys.into()).unwrap();
            (definition::all_keys(&stored), site.notes.concat())
        })
    }

    fn list_globs(keys: &Map<String, Value>) -> Vec<&str> {
        keys["path"].as_array().unwrap().iter().map(|it| it["glob"].as_str().unwrap()).collect()
    }

    #[test]
    fn an_added_rule_ends_no_bypass_silently() {
        let first: &[&str] = &["preset=npm", "path+={prefix='/account/', bypass=true}"];
        let (keys, notes) = run(&[first, &["path+={prefix='/account/', max_upload_bytes=9}"]]);
        assert_eq!((&keys["path"][0]["bypass"], &*notes), (&json!(true), ""));
        let (keys, _) = run(&[first, &["path+={prefix='/account/', bypass=false}"]]);
        assert_ne!(keys["path"][0]["bypass"], true);
        let (_, notes) = run(&[first, &["path+={extensions=['pdf'], ttl.default_s=60}"]]);
        assert!(notes.contains("bypass for \"/account/\""), "{notes}");
        assert_eq!(run(&[first, &["path+={prefix='/news/', ttl.default_s=60}"]]).1, "");
    }

    #[test]
    fn single_rules_are_added_and_removed() {
        let first: &[&str] = &["path+={glob='/own', bypass=true}", "preset=npm"];
        let add: &[&str] = &["path+=[{glob='/a/b', deny=false}, {glob='/a/*', deny=true}]"];
        let reword: &[&str] = &["path+={glob='/a/*', deny=true, message='why'}"];
        let (keys, notes) = run(&[first, add, reword]);
        assert_eq!(list_globs(&keys), ["/a/b", "/a/*", "/own", OF_PRESET]);
        assert_eq!((&keys["path"][1]["message"], &*notes), (&json!("why"), ""));
        let (keys, _) = run(&[first, add, &["path-={glob='/a/b'}", "path-={deny=true}"]]);
        assert_eq!(list_globs(&keys), ["/own", OF_PRESET]);
        for missing in ["path-={glob='/b'}", "path-={}", "hosts-=b"] {
            let error = edit_site("a", keys.clone(), &[], &[missing.to_owned()]).unwrap_err();
            assert!(error.text().contains("has no entry like"), "{missing}");
        }
    }

    #[test]
    fn other_lists_grow_at_their_end() {
        let (keys, _) = run(&[
            &["preset=npm", "hosts+=b"],
            &["hosts+=['c', 'b']", "hosts-=registry.npmjs.org", "key.headers+=accept"],
        ]);
        assert_eq!(keys["hosts"], json!(["a", "b", "c"]));
        assert_eq!(keys["key"]["headers"], json!(["accept"]));
    }

    #[test]
    fn no_assignment_removes_a_rule_silently() {
        let new: &[&str] = &["preset=npm", "path=[{glob='/a', deny=true}]"];
        let (keys, notes) = run(&[new, &["path=[]"]]);
        assert_eq!(list_globs(&keys), [OF_PRESET]);
        assert!(notes.contains("\"/a\"") && !notes.contains(OF_PRESET), "{notes}");
        for setting in ["path=[]", "path=[{glob='/own', bypass=true}]"] {
            let (keys, notes) = run(&[&["preset=npm"], &[setting]]);
            assert!(!list_globs(&keys).contains(&OF_PRESET));
            assert!(notes.contains(OF_PRESET) && notes.contains("--unset path"), "{notes}");
        }
    }

    #[test]
    fn the_presets_rules_go_and_return_with_a_forced_lifetime() {
        let force: &[&str] = &["ttl.forced_s=9"];
        let (keys, notes) = run(&[&["preset=npm", "path+={glob='/a', deny=true}"], force]);
        assert_eq!(list_globs(&keys), ["/a"]);
        assert!(notes.contains(OF_PRESET), "{notes}");
        let (keys, _) = run(&[&["preset=npm"], force, &["ttl.forced_s"]]);
        assert_eq!(keys, run(&[&["preset=npm"]]).0);
    }

    #[test]
    fn another_key_leaves_the_rules_of_a_site_with_a_forced_lifetime() {
        let (mut stored, _) = run(&[&["preset=npm"]]);
        stored["ttl"]["forced_s"] = json!(9);
        let site = edit_site("a", stored, &[], &["ttl.max_s=5".to_owned()]).unwrap();
        assert_eq!(list_globs(&site.keys), [OF_PRESET]);
    }
}
