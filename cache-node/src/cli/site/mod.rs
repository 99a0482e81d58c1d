//! `shoal site`: the cluster's sites, read from the index and changed there; every node applies a
//! change at once.

mod edits;
mod json;
mod site_file;
mod stray_keys;
mod text;
mod upgrade;
mod warnings;

use std::collections::BTreeMap;

use clap::{Args, Subcommand, ValueEnum};
use http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::control::{ControlArgs, refusal_error};
use super::exit::CliError;
use super::origin_check::OriginCheck;
use super::output::{confirm, json_line, print, print_as, print_note};
use crate::sites::preview::SitePreviews;

/// Path of the control calls.
const PATH: &str = "/v1/sites";
/// Keys in responses that are not part of a site's definition.
const METADATA_KEYS: [&str; 2] = ["revision", "source"];

/// `shoal site`'s flags.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(super) struct SiteArgs {
    #[command(subcommand)]
    action: SiteCommand,
}

#[derive(Debug, Subcommand)]
enum SiteCommand {
    /// Creates or replaces the sites in a file, or changes single keys of one site
    Set(SetArgs),
    /// Prints one site, or all sites, in the form that `site set` reads
    Get {
        /// The site [default: all sites]
        name: Option<String>,
        /// An earlier revision of the site, as `shoal history` lists it
        #[arg(long, value_name = "REVISION", requires = "name")]
        revision: Option<u64>,
        /// Also print the keys that have their defaults, as JSON always does
        #[arg(long)]
        all: bool,
        /// How to print it
        #[arg(long, short, value_enum, default_value = "toml")]
        output: OutputFormat,
        #[command(flatten)]
        control: ControlArgs,
    },
    /// Lists all sites
    List(ControlArgs),
    /// Brings sites up to date with their presets, after showing the difference
    Upgrade(upgrade::UpgradeArgs),
    /// Deletes a site and purges its cached objects
    Delete {
        /// The site
        name: String,
        /// Fail unless the site still has this revision
        #[arg(long, value_name = "REVISION")]
        expect: Option<u64>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        control: ControlArgs,
    },
}

#[derive(Debug, Args)]
struct SetArgs {
    /// A TOML or JSON file, - for standard input; or, with KEY=VALUE, a site's name
    #[arg(value_name = "FILE|NAME")]
    what: String,
    /// Keys to change; the site's other keys are kept. A value is parsed as TOML, or else taken as text.
    /// KEY+=VALUE adds to a list, such as path, and KEY-=VALUE removes from it
    #[arg(value_name = "KEY=VALUE")]
    keys: Vec<String>,
    /// A key to reset to its default; can be repeated
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Fail unless the site still has this revision; 0: the site must not exist
    #[arg(long, value_name = "REVISION")]
    expect: Option<u64>,
    /// Check the change and show the difference, without making it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    check: OriginCheck,
    #[command(flatten)]
    control: ControlArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// As in a configuration file
    Toml,
    /// As the control API returns it
    Json,
}

/// What `shoal site set --json` and `shoal site delete --json` print.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "SiteReport")]
pub(super) struct SiteReport {
    /// The changed sites, in the order of the file.
    sites: Vec<ChangedSite>,
}

/// One changed site.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ChangedSite")]
struct ChangedSite {
    /// Its name.
    name: String,
    /// `created`, `set` (the site existed, perhaps with the same keys) or `deleted`.
    change: &'static str,
    /// The position in the index at which it was last changed.
    revision: String,
    /// Nodes that have applied the change.
    applied_on: u64,
    /// Names of nodes that have not; they receive the newest sites with their next session.
    waiting_for: Vec<String>,
}

/// The response to a change: for the one site that the call named, or for several.
#[derive(Debug, Deserialize)]
struct SiteChangeResponse {
    #[serde(flatten)]
    one: WrittenSite,
    #[serde(default)]
    sites: Vec<WrittenSite>,
    applied_on: u64,
    waiting_for: Vec<String>,
    #[serde(default)]
    owners: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
struct WrittenSite {
    name: Option<String>,
    revision: String,
    #[serde(default)]
    created: bool,
}

/// Runs a `shoal site` subcommand.
pub(super) fn run(args: SiteArgs) -> Result<(), CliError> {
    let control = match &args.action {
        SiteCommand::Set(SetArgs { control, .. })
        | SiteCommand::Get { control, .. }
        | SiteCommand::List(control)
        | SiteCommand::Delete { control, .. } => control.clone(),
        SiteCommand::Upgrade(upgrade) => upgrade.control.clone(),
    };
    control.run(async {
        match args.action {
            SiteCommand::Set(set) if set.keys.is_empty() && set.unset.is_empty() => {
                set.set_from_file().await
            }
            SiteCommand::Set(set) => set.set_keys().await,
            SiteCommand::Get { name, revision, all, output, control } => {
                let mut path = name.map_or(PATH.to_owned(), |name| format!("{PATH}/{name}"));
                path.extend(revision.map(|revision| format!("?revision={revision}")));
                let answer: Value = control.call(Method::GET, &path, Value::Null).await?;
                // Earlier versions ignore the query.
                if revision.is_some_and(|it| answer["revision"].as_str() != Some(&it.to_string())) {
                    return Err(CliError::run(
                        "--revision: this member keeps no history; upgrade it",
                    ));
                }
                let is_json = control.json || output == OutputFormat::Json;
                print(&if is_json { json_line(&answer)? } else { text::format_toml(&answer, all)? })
            }
            SiteCommand::List(control) => {
                let answer: Value = control.call(Method::GET, PATH, Value::Null).await?;
                print_as(control.json, &answer, || text::format_list(&answer))
            }
            SiteCommand::Upgrade(upgrade) => upgrade.run().await,
            SiteCommand::Delete { name, expect, yes, control } => {
                if !yes {
                    let question = format!("Delete site {name:?}, and purge its cached objects?");
                    confirm(&question, "nothing was deleted")?;
                }
                let expect = expect.map(|expect| expect.to_string());
                change(&control, Method::DELETE, &name, expect, Value::Null).await
            }
        }
    })
}

impl SetArgs {
    /// Changes some keys of a site.
    async fn set_keys(self) -> Result<(), CliError> {
        let name = &self.what;
        let control = &self.control;
        let path = format!("{PATH}/{name}");
        let found = match control.try_call(Method::GET, &path, Value::Null).await? {
            Ok(keys) => keys,
            Err(error) if error.code == "not-found" && self.can_create() => Map::new(),
            Err(error) => return Err(refusal_error(&error)),
        };
        let revision = found.get("revision").and_then(Value::as_str).unwrap_or("0").to_owned();
        let edits::EditedSite { keys, mut given, mut notes } =
            edits::edit_site(name, without_metadata(found), &self.unset, &self.keys)?;
        // The expected revision keeps concurrent changes from being overwritten.
        let expect = self.expect.map_or(revision, |expect| expect.to_string());
        let is_edited = |key| self.keys.iter().chain(&self.unset).any(|it| it.starts_with(key));
        if ["access", "path", "rights", "ttl"].into_iter().any(is_edited) {
            notes.extend(warnings::find_unsaved_probes(name, &keys.clone().into()));
        }
        for key in ["access", "preset"] {
            given.extend(keys.get(key).map(|value| (key.to_owned(), value.clone())));
        }
        self.put(name, Some(expect), keys.into()).await?;
        notes.iter().for_each(|note| print_note(note));
        self.warn(&[given.into()]).await;
        Ok(())
    }

    /// Whether the keys can be those of a new site.
    fn can_create(&self) -> bool {
        let needed = ["hosts", "origin", "preset"];
        self.keys.iter().any(|key| needed.iter().any(|needed| key.starts_with(needed)))
    }

    /// Sets every site of a file, in one change.
    async fn set_from_file(&self) -> Result<(), CliError> {
        let site_file::SiteFile { sites, member_tables } = site_file::read_sites(&self.what)?;
        let given: Vec<_> = sites.iter().map(|(_, site)| site.clone()).collect();
        self.replace(sites.clone()).await?;
        for (name, keys) in &sites {
            warnings::find_unsaved_probes(name, keys).iter().for_each(|it| print_note(it));
        }
        if !member_tables.is_empty() {
            let tables = member_tables.join("], [");
            print_note(&format!("note: a member's own settings were not applied: [{tables}]"));
        }
        self.warn(&given).await;
        Ok(())
    }

    /// Warns of probable mistakes in the keys that the user has just given, by site.
    async fn warn(&self, given: &[Value]) {
        given.iter().flat_map(warnings::find_variables).for_each(|warning| print_note(&warning));
        given
            .iter()
            .flat_map(|site| {
                [warnings::find_ineffective_rights(site), warnings::find_missing_address(site)]
            })
            .flatten()
            .for_each(|warning| print_note(&warning));
        self.check.warn(given.iter().flat_map(warnings::list_origins).collect()).await;
    }

    async fn replace(&self, mut sites: Vec<(String, Value)>) -> Result<(), CliError> {
        if self.expect.is_some() && sites.len() != 1 {
            let what = format!("--expect is for one site, {} has {}", self.what, sites.len());
            return Err(CliError::usage(what));
        }
        if sites.len() == 1 {
            let (name, site) = sites.remove(0);
            let expect = self.expect.map(|it| it.to_string());
            return self.put(&name, expect, site).await;
        }
        let with_name = |(name, mut keys): (String, Value)| {
            keys["name"] = name.into();
            keys
        };
        let body = json!({ "sites": sites.into_iter().map(with_name).collect::<Vec<_>>() });
        self.put("", None, body).await
    }

    /// Writes the site called `name`, or several if `name` is empty. A dry run only checks them.
    async fn put(
        &self,
        name: &str,
        expect: Option<String>,
        mut body: Value,
    ) -> Result<(), CliError> {
        if !self.dry_run {
            return change(&self.control, Method::PUT, name, expect, body).await;
        }
        if !name.is_empty() {
            if let Some(other) = body.get("name").filter(|other| other.as_str() != Some(name)) {
                return Err(CliError::run(format!("name is {other}; omit it, or write {name:?}")));
            }
            body["name"] = name.into();
            body = json!({ "sites": [body] });
        }
        let mut path = format!("{PATH}/check");
        path.extend(expect.map(|expect| format!("?expect={expect}")));
        match self.control.try_call::<SitePreviews>(Method::POST, &path, body).await? {
            Ok(report) => print_as(self.control.json, &report, || text::format_previews(&report)),
            Err(error) if error.code == "method" => {
                Err(CliError::run("--dry-run: this member cannot check a change; upgrade it"))
            }
            Err(error) => Err(refusal_error(&error)),
        }
    }
}

/// Makes a change like [`apply`], and prints the report.
async fn change(
    control: &ControlArgs,
    method: Method,
    name: &str,
    expect: Option<String>,
    body: Value,
) -> Result<(), CliError> {
    let report = apply(control, method, name, expect, body).await?;
    print_as(control.json, &report, || text::format_changes(&report))
}

/// Changes the site called `name`, if it has the expected revision, or several sites if `name` is empty.
async fn apply(
    control: &ControlArgs,
    method: Method,
    name: &str,
    expect: Option<String>,
    body: Value,
) -> Result<SiteReport, CliError> {
    let is_deleted = method == Method::DELETE;
    let path = if name.is_empty() { PATH.to_owned() } else { format!("{PATH}/{name}") };
    let query = expect.map_or_else(String::new, |expect| format!("?expect={expect}"));
    let answer = control.call(method, &(path + &query), body).await?;
    let SiteChangeResponse { one, sites, applied_on, waiting_for, owners } = answer;
    for (site, owner) in owners {
        print_note(&format!(
            "warning: site {site:?} is owned by {owner}, so this change will be undone; make it there"
        ));
    }
    let sites = if sites.is_empty() { vec![one] } else { sites };
    let sites = sites.into_iter().map(|written| ChangedSite {
        name: written.name.unwrap_or_else(|| name.to_owned()),
        change: match written.created {
            _ if is_deleted => "deleted",
            true => "created",
            false => "set",
        },
        revision: written.revision,
        applied_on,
        waiting_for: waiting_for.clone(),
    });
    Ok(SiteReport { sites: sites.collect() })
}

/// Removes [`METADATA_KEYS`] from a response, which leaves the site's definition.
pub(super) fn without_metadata(mut answer: Map<String, Value>) -> Map<String, Value> {
    answer.retain(|key, _| !METADATA_KEYS.contains(&key.as_str()));
    answer
}
