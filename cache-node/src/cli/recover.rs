//! `shoal recover`: rebuilds the tier from one surviving super-node after a majority is permanently
//! lost. It works on the survivor's data directory, which no process may be using.

use std::path::PathBuf;

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use shoal_tier::supernode::raft::recovery::{
    self, Dropped, RecoveryPreview, RecoveryResult, Survivor,
};

use super::exit::CliError;
use super::output::{Column, format_table, key_value_table, print_as};
use super::run_on_current_thread;
use crate::identity::{DataDirOwner, Identity};

/// `shoal recover`'s flags.
#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    /// The data directory of the surviving super-node
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Perform the recovery; takes the token that the command prints without this flag
    #[arg(long, value_name = "TOKEN")]
    confirm: Option<String>,
    /// The data was restored from a snapshot or backup: nodes then validate each object once
    #[arg(long)]
    restored: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// What `shoal recover --json` prints without `--confirm`.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "RecoveryProspect")]
pub(super) struct PreviewDocument<'a> {
    /// False: nothing has been changed.
    recovered: bool,
    /// The survivor's cluster.
    cluster_id: String,
    /// The survivor's name.
    name: &'a str,
    /// The survivor's id, hexadecimal.
    node_id: String,
    /// The term of its last log entry.
    last_term: u64,
    /// The position of its last log entry: writes acknowledged after it are lost.
    last_position: u64,
    /// The last position that the survivor knows to be committed.
    committed_position: u64,
    /// The last position applied to its index; recovery applies the rest of the log.
    applied_position: u64,
    /// How often the tier was recovered before.
    generation: u64,
    /// Super-nodes that recovery removes from the tier permanently.
    dropped: Vec<DroppedMember<'a>>,
    /// The token that `--confirm` needs for this recovery.
    token: &'a str,
}

/// A super-node that is lost.
#[derive(Debug, Serialize, JsonSchema)]
struct DroppedMember<'a> {
    /// Its name.
    name: &'a str,
    /// Its id, hexadecimal.
    node_id: String,
    /// `host:port` of its cluster listener.
    cluster_address: &'a str,
    /// Whether it was a voter.
    voter: bool,
}

/// What `shoal recover --json` prints with `--confirm`.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "RecoveryDone")]
pub(super) struct RecoveredDocument {
    /// True: the tier consists of the survivor.
    recovered: bool,
    /// Where the recovered log continues.
    position: u64,
    /// How often the tier was recovered, this time included.
    generation: u64,
}

/// Shows what recovery would do, or does it.
pub(super) fn run(args: &RecoverArgs) -> Result<(), CliError> {
    // Locked until the end, so that no process uses the directory.
    let (identity, DataDirOwner { cluster_id, name }) = Identity::reopen(&args.data_dir)?;
    let node_id = identity.node_id;
    let dir = args.data_dir.clone();
    let survivor = Survivor { cluster_id, node_id, name, dir, is_restored: args.restored };
    run_on_current_thread(async {
        let Some(token) = &args.confirm else {
            let found = recovery::inspect(&survivor).await?;
            return print_as(args.json, &preview_document(&found), || format_preview(&found, args));
        };
        let RecoveryResult { position, generation } = recovery::recover(&survivor, token).await?;
        let document = RecoveredDocument { recovered: true, position, generation };
        print_as(args.json, &document, || {
            format!(
                "recovered: the log continues at position {position}, as generation {generation}\n\n\
                 Start the super-node of {} now. New super-nodes join it with empty data directories.\n\
                 With role = \"auto\", remove only raft/ from them.\n\
                 Repeat the most recent purges and unpins. Nodes restore the pins that it lacks.\n",
                args.data_dir.display()
            )
        })
    })
}

fn preview_document(found: &RecoveryPreview) -> PreviewDocument<'_> {
    let (cluster_id, node_id, name) = &found.survivor;
    let dropped = found.dropped.iter().map(|other| DroppedMember {
        name: &other.name,
        node_id: other.node_id.to_string(),
        cluster_address: &other.cluster_address,
        voter: other.voter,
    });
    PreviewDocument {
        recovered: false,
        cluster_id: cluster_id.to_string(),
        name,
        node_id: node_id.to_string(),
        last_term: found.last.0,
        last_position: found.last.1,
        committed_position: found.committed,
        applied_position: found.applied,
        generation: found.generation,
        dropped: dropped.collect(),
        token: &found.token,
    }
}

fn format_preview(found: &RecoveryPreview, args: &RecoverArgs) -> String {
    let RecoveryPreview { survivor, last, committed, applied, generation, dropped, token } = found;
    let (cluster_id, node_id, name) = survivor;
    let about = [
        ("id", node_id.to_string()),
        ("cluster", cluster_id.to_string()),
        ("last entry", format!("position {}, term {}", last.1, last.0)),
        ("known to be committed", format!("up to {committed}")),
        ("applied", format!("up to {applied}")),
        ("recovered before", format!("{generation} times")),
    ];
    let facts = key_value_table("survivor", name, &about);
    let columns: &[Column<'_, Dropped>] = &[
        ("removed permanently", &|other| other.name.clone()),
        ("id", &|other| other.node_id.to_string()),
        ("vote", &|other| if other.voter { "voter" } else { "learner" }.to_owned()),
        ("address", &|other| other.cluster_address.clone()),
    ];
    let lost = format_table(dropped, columns);
    let names: Vec<&str> = dropped.iter().map(|other| other.name.as_str()).collect();
    let dir = args.data_dir.display();
    if args.restored {
        let lost = if dropped.is_empty() { String::new() } else { lost + "\n" };
        return format!(
            "{facts}\n{lost}\
             This makes {name} the only super-node. Nothing has been changed yet.\n\n\
             Nodes restore later changes of sites. They keep their objects, and validate\n\
             each once. Stop any other super-nodes, and empty their data directories first.\n\
             With role = \"auto\", remove only raft/ from them.\n\n\
             To recover:\n\n  shoal recover --restored --data-dir {dir} --confirm {token}\n"
        );
    }
    format!(
        "{facts}\n{lost}\n\
         This makes {name} the only super-node. Nothing has been changed yet.\n\n\
         What may be lost: every write that was acknowledged after position {last}, and so is not\n\
         in this log. Purges may be among them: repeat the most recent purges.\n\n\
         Recover only if {names} will not return. If they are running, or\n\
         return and reach each other but not {name}, they form a second cluster\n\
         until they reach {name}. Stop them and empty their data directories first.\n\
         With role = \"auto\", remove only raft/ from them.\n\n\
         To recover:\n\n  shoal recover --data-dir {dir} --confirm {token}\n",
        last = last.1,
        names = names.join(" and "),
    )
}

#[cfg(test)]
mod tests {
    use shoal_proto::NodeId;

    use super::*;

    fn sample_preview() -> RecoveryPreview {
        let other = |id, name: &str| Dropped {
            node_id: NodeId(id),
            name: name.to_owned(),
            cluster_address: format!("{name}:7400"),
            voter: true,
        };
        RecoveryPreview {
            survivor: ("demo".parse().unwrap(), NodeId(0xa1), "super-0".to_owned()),
            last: (4, 812),
            committed: 810,
            applied: 809,
            generation: 0,
            dropped: vec![other(0xb2, "super-1"), other(0xc3, "super-2")],
            token: "recover-super-0-1a2b3c4d".to_owned(),
        }
    }

    #[test]
    fn dry_run_shows_possible_loss_and_the_confirm_command() {
        let args =
            RecoverArgs { data_dir: "/data/s".into(), confirm: None, json: false, restored: false };
        let text = format_preview(&sample_preview(), &args);
        let expected = [
            "super-0",
            "position 812, term 4",
            "acknowledged after position 812",
            "super-1 and super-2 will not return",
            "second cluster",
            "Purges may be among them",
            "shoal recover --data-dir /data/s --confirm recover-super-0-1a2b3c4d",
        ];
        for phrase in expected {
            assert!(text.contains(phrase), "{phrase:?} is not in:\n{text}");
        }
    }
}
