//! `shoal up`: a whole cluster on this machine, as child processes on loopback. The children are
//! ordinary members with ordinary configuration files; nothing is special to them except who starts
//! them, and that they end when it does.
//!
//! Everything is checked before anything is changed or started.

mod children;
mod layout;
mod load;
mod plan;
mod ports;
mod present;
mod ready;
mod settle;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::FutureExt;
use tokio::sync::watch;

use super::control::timeout;
use super::exit::Failure;
use super::origin_check::OriginCheck;
use super::output::{json_line, note, try_print};
use super::{listen_for_signals, on_small_runtime};
use children::Children;
use layout::Layout;
use plan::Plan;
pub(super) use present::Facts;

/// `shoal up`'s flags.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct UpArgs {
    /// Super-nodes: 1, 3, 5 or 7 [default: as in the data directory, else 3]
    #[arg(long, value_parser = number, value_name = "COUNT")]
    super_nodes: Option<u16>,
    /// Nodes: 0 to 50; without any, a tier alone [default: as in the data directory, else 3]
    #[arg(long, value_parser = number, value_name = "COUNT")]
    nodes: Option<u16>,
    /// Nodes that choose the super-nodes among themselves, in the place of the others: 1 to 50
    /// [default: as in the data directory, else none]
    #[arg(long, value_parser = number, value_name = "COUNT", conflicts_with_all = ["super_nodes", "nodes"])]
    auto: Option<u16>,
    /// The origin to cache, such as http://127.0.0.1:8000
    #[arg(long, value_name = "URL")]
    origin: Option<String>,
    /// The kind of upstream, with its usual settings: apt, cargo, go, huggingface, maven, npm, pypi,
    /// registry or s3; without --origin, the public one
    #[arg(long, value_name = "NAME", conflicts_with_all = ["demo_origin", "demo_origin_rate"])]
    preset: Option<String>,
    /// Start a demo origin and cache that; so it is without --origin
    #[arg(long, conflicts_with = "origin")]
    demo_origin: bool,
    /// The demo origin's bytes per second, such as 20MiB
    #[arg(long, value_name = "SIZE", conflicts_with = "origin")]
    demo_origin_rate: Option<String>,
    /// Requests per second for the demo origin's objects, so that there is something to see
    #[arg(long, value_name = "COUNT", default_value_t = 0, conflicts_with = "origin")]
    demo_load: u32,
    /// Where everything is kept [default: shoal/up in the user's data directory]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The first port; edges listen from here on [default: as in the data directory, else 18080]
    #[arg(long, value_parser = number, value_name = "PORT")]
    base_port: Option<u16>,
    /// Most bytes of bodies on each node's disk
    #[arg(long, value_name = "SIZE")]
    store_budget: Option<String>,
    /// Most bytes of bodies in each node's memory
    #[arg(long, value_name = "SIZE")]
    store_memory: Option<String>,
    /// Folder with the secrets that sites name
    #[arg(long, value_name = "DIR")]
    secrets_dir: Option<PathBuf>,
    /// Status for a host that is not served: 421 or 404
    #[arg(long, value_parser = number, value_name = "STATUS")]
    unknown_host: Option<u16>,
    /// With --auto: voters that the nodes choose, 1, 3, 5 or 7
    #[arg(long, value_name = "COUNT")]
    super_nodes_wanted: Option<String>,
    /// With --auto: a voter that is away for longer is replaced, such as 15s
    #[arg(long, value_name = "DURATION")]
    replace_after: Option<String>,
    /// How long to wait for the origin's response head, such as 5s
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    first_byte_timeout: Option<Duration>,
    /// One more host to serve, beside loopback and the origin's; can be repeated
    #[arg(long = "host", value_name = "NAME")]
    hosts: Vec<String>,
    /// One more key of the site, as in a configuration file: client_directives="all"; can be
    /// repeated
    #[arg(long = "site", value_name = "KEY=VALUE")]
    site: Vec<String>,
    #[command(flatten)]
    check: OriginCheck,
    /// Plain text between the members, unchecked
    #[arg(long)]
    insecure: bool,
    /// Print the facts as one line of JSON
    #[arg(long)]
    json: bool,
}

/// A count, a port or a status.
fn number(text: &str) -> Result<u16, String> {
    text.parse().map_err(|_| "expected a whole number within the range that --help says".to_owned())
}

/// Runs the cluster until a signal, or until all members have ended.
pub(super) fn run(args: &UpArgs) -> Result<(), Failure> {
    let folder = args.data_dir.clone().or_else(default_data_dir).ok_or_else(|| {
        Failure::usage(
            "--data-dir is missing, and neither XDG_DATA_HOME nor HOME says where your data is; give \
             --data-dir DIR",
        )
    })?;
    on_small_runtime(async {
        let signals = listen_for_signals(false)?;
        let record = layout::inspect(&folder)?;
        let plan = Plan::new(args, record.as_ref())?;
        // A cluster that is already up is found by its lock, before its ports are.
        let old = record.map(|record| Layout::open(&folder, record)).transpose()?;
        ports::all_free(&plan)?;
        let is_old = old.is_some();
        let layout = old.map_or_else(|| Layout::create(&folder, &plan), Ok)?;
        layout.write(&plan)?;
        let mut children = Children::new(layout.logs());
        let ended = tokio::select! {
            ended = serve(&plan, &layout, is_old, &mut children, signals.reloads()) => ended,
            () = signals.stop.cancelled() => Ok(()),
        };
        children.stop().await;
        ended
    })
}

/// Starts all members, prints the facts once they are ready, and watches them; returns only with an
/// error.
async fn serve(
    plan: &Plan,
    layout: &Layout,
    is_old: bool,
    children: &mut Children,
    reloads: watch::Receiver<u64>,
) -> Result<(), Failure> {
    if let Some(listen) = plan.demo_origin {
        children.start_demo_origin(listen, plan.args.demo_origin_rate.as_deref())?;
    }
    for member in plan.members() {
        children.start_member(member, &layout.config_file(member))?;
    }
    plan.args.check.warn(plan.args.origin.iter().cloned().collect()).await;
    ready::wait(plan, children).await?;
    let token_file = layout.token_file();
    let mut facts = Facts::new(plan, (&layout.folder, &token_file), |name| children.pid(name));
    if let Some((message, origin)) = settle::settle(plan, layout, is_old).await? {
        note(&format!("shoal up: {message}"));
        facts.origin = origin;
    }
    if !try_print(&if plan.args.json { json_line(&facts)? } else { facts.text() })? {
        return Err(Failure::run("standard output: nobody reads it"));
    }
    tokio::select! {
        () = attend(plan, children, reloads) => {}
        () = load::run(plan).then(|()| std::future::pending()) => {}
    }
    Err(Failure::run(format!(
        "all members have ended, and none was started again within {} s\n\
         Their logs are in {}. `shoal up` with the same --data-dir starts the cluster again.",
        ready::RESTART_WAIT.as_secs(),
        layout.logs().display()
    )))
}

/// Reports members that end, while the others go on, and passes SIGHUP on to them. Returns when no
/// member runs any more.
async fn attend(plan: &Plan, children: &mut Children, mut reloads: watch::Receiver<u64>) {
    let mut all_ended = std::pin::pin!(ready::wait_until_all_ended(plan));
    loop {
        tokio::select! {
            Ok(()) = reloads.changed() => children.hang_up(),
            end = children.next_end() => note(&format!("shoal up: {end}")),
            () = &mut all_ended, if !children.has_members() => return,
        }
    }
}

/// `shoal/up` in the user's data directory (XDG Base Directory Specification), if there is one.
fn default_data_dir() -> Option<PathBuf> {
    let absolute = |path: &PathBuf| path.is_absolute();
    let of = |variable: &str| std::env::var_os(variable).map(PathBuf::from).filter(absolute);
    let data = of("XDG_DATA_HOME").or_else(|| of("HOME").map(|home| home.join(".local/share")))?;
    Some(data.join("shoal/up"))
}
