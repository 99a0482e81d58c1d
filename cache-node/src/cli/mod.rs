//! The command line: parses it, runs one command, and returns its exit code.
//!
//! Results go to standard output, errors to standard error.

mod certs;
mod control;
mod drain;
pub mod exit;
mod get;
mod history;
mod list;
mod logging;
mod ls;
mod members;
mod mirror;
mod names;
mod node;
mod origin;
mod origin_check;
mod output;
pub mod pages;
mod pins;
mod prefetch;
mod prefetch_jobs;
mod purge;
mod recover;
pub mod reports;
mod sign;
mod site;
mod status;
mod top;
mod up;
mod verify;

use std::ffi::OsString;
use std::future::Future;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use shoal_base::signals::Signals;
use shoal_base::tasks::Tasks;

use exit::CliError;
use output::print;

/// A peer-to-peer content cache: clients send HTTP requests to any node, nodes share chunks with each
/// other, and each byte leaves the origin once.
#[derive(Debug, Parser)]
#[command(name = "shoal", version, max_term_width = 100, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs one member of a cluster
    Node(node::NodeArgs),
    /// Runs a whole cluster on this machine
    Up(up::UpArgs),
    /// Shows a cluster's members and what they serve
    Status(status::StatusArgs),
    /// Shows a cluster's live statistics in a terminal
    Top(top::TopArgs),
    /// Requests a URL from an edge, and explains where the response came from
    Get(get::GetArgs),
    /// Lists sites with their offload, or a site's most used images, models or URLs
    Ls(ls::LsArgs),
    /// Purges cached objects by URL, name, prefix, tag or site
    Purge(purge::PurgeArgs),
    /// Fetches URLs, images or models into the cache before clients request them
    Prefetch(prefetch::PrefetchArgs),
    /// Keeps copies of an image, a model or other content, also while its origin is down
    Pin(pins::PinArgs),
    /// Removes a pin, so that its content can be evicted again
    Unpin(pins::UnpinArgs),
    /// Lists the pins with their copies, and the quota
    Pins(pins::PinsArgs),
    /// Shows and changes the cluster's sites: hosts, origins and rules
    Site(site::SiteArgs),
    /// Creates a signed URL or cookie for a site with signed_urls
    Sign(sign::SignArgs),
    /// Shows and changes the membership of the super-node tier
    Members(members::MembersArgs),
    /// Hands off the objects that only this node has, so that it can be stopped
    Drain(drain::DrainArgs),
    /// Creates certificates and secrets for the members of a cluster on your own servers
    Certs(certs::CertsArgs),
    /// Recovers the cluster from one surviving super-node after the majority is permanently lost
    Recover(recover::RecoverArgs),
    /// Lists purges and changes of sites, pins and members, with their callers
    History(history::HistoryArgs),
    /// Compares a hash of each super-node's index
    Verify(verify::VerifyArgs),
    /// Prints a shell completion script
    Completion(pages::CompletionArgs),
    /// Writes a man page for each command
    Man(pages::ManArgs),
    /// Prints the version
    Version,
    /// Serves the demo origin of `shoal up`
    #[command(hide = true)]
    Origin(origin::OriginArgs),
    /// Configures containerd or CRI-O to pull images through the local node while it is ready
    #[command(hide = true)]
    RegistryMirror(mirror::MirrorArgs),
}

/// Examples for `--help`: each block is a command's name followed by example lines. A test checks
/// that every command has examples and that they parse.
const EXAMPLES: &str = include_str!("examples.txt");

/// The command line, with its examples.
fn command() -> clap::Command {
    let examples = EXAMPLES.split("\n\n").filter_map(|command| command.split_once('\n'));
    pages::with_examples(Cli::command(), &examples.collect::<Vec<_>>())
}

/// Runs the command in `args`, the program's name first.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let read = command().try_get_matches_from(args);
    let cli = match read.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => {
            // `--help` is not a failure. Errors while printing the text are ignored.
            let _ = match reword_parse_error(&error) {
                Some(text) => io::stderr().lock().write_all(text.as_bytes()),
                None => error.print(),
            };
            return if error.use_stderr() { exit::USAGE.into() } else { exit::OK.into() };
        }
    };
    let done = match cli.command {
        Command::Node(args) => node::run(args),
        Command::Up(args) => up::run(&args),
        Command::Origin(args) => origin::run(&args),
        Command::RegistryMirror(args) => mirror::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Get(args) => get::run(&args),
        Command::Ls(args) => ls::run(&args),
        Command::Purge(args) => purge::run(&args),
        Command::Prefetch(args) => prefetch::run(&args),
        Command::Pin(args) => pins::run_pin(&args),
        Command::Unpin(args) => pins::run_unpin(&args),
        Command::Pins(args) => pins::run_list(&args),
        Command::Site(args) => site::run(args),
        Command::Sign(args) => sign::run(&args),
        Command::Members(args) => members::run(args),
        Command::Drain(args) => drain::run(&args),
        Command::Certs(args) => certs::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::History(args) => history::run(&args),
        Command::Verify(args) => verify::run(&args),
        Command::Completion(args) => print(&pages::completion(command(), &args)),
        Command::Man(args) => pages::man(command(), &args).map_err(Into::into),
        Command::Version => print(&format!("shoal {}\n", crate::node::version_text())),
    };
    match done {
        Ok(()) => exit::OK.into(),
        Err(failure) => {
            let _ = write!(io::stderr().lock(), "shoal: {}", failure.text());
            failure.code().into()
        }
    }
}

/// Parse errors of the standard library, and the messages that replace them.
const PARSE_ERROR_MESSAGES: [(&str, &str); 5] = [
    ("invalid digit found in string", "expected a whole number"),
    ("cannot parse integer from empty string", "expected a whole number"),
    ("number too large to fit in target type", "the number is too large"),
    ("invalid float literal", "expected a number"),
    ("invalid socket address syntax", "expected an address with a port, such as 127.0.0.1:8080"),
];

/// Rewords the error if the standard library could not parse a flag's value.
fn reword_parse_error(error: &clap::Error) -> Option<String> {
    let is_value = error.kind() == clap::error::ErrorKind::ValueValidation;
    let cause = if is_value { std::error::Error::source(error) } else { None };
    let cause = cause?.to_string();
    let (_, words) = PARSE_ERROR_MESSAGES.iter().find(|(original, _)| *original == cause)?;
    Some(error.to_string().replacen(&cause, words, 1))
}

/// How long a finished command waits for its blocking work.
const LOOKUP_GRACE: Duration = Duration::from_secs(1);

/// Runs a client command's future on a single-threaded runtime.
fn run_on_current_thread<T>(
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(work);
    // A name lookup that has missed its deadline cannot be cancelled.
    runtime.shutdown_timeout(LOOKUP_GRACE);
    done
}

/// Signals for a command that runs until it is stopped, or until its parent process ends.
fn listen_for_signals(exit_with_parent: bool) -> io::Result<Signals> {
    let signals = Signals::listen(&Tasks::new())?;
    if exit_with_parent {
        signals.end_with_parent()?;
    }
    Ok(signals)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Collects the full name and the trailing help of every visible subcommand.
    fn collect_subcommands(command: &clap::Command, path: &str, found: &mut Vec<(String, String)>) {
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            let path = format!("{path} {}", below.get_name());
            let help = below.get_after_help().map(ToString::to_string).unwrap_or_default();
            collect_subcommands(below, &path, found);
            found.push((path, help));
        }
    }

    /// Splits an example into words like a shell, up to a comment or redirection.
    fn shell_words(line: &str) -> Vec<String> {
        let plain = line.split("  ").next().unwrap_or(line);
        let mut words = Vec::new();
        for (at, piece) in plain.split('\'').enumerate() {
            match at % 2 {
                1 => words.push(piece.to_owned()),
                _ => words.extend(piece.split_whitespace().map(str::to_owned)),
            }
        }
        words.into_iter().take_while(|word| word != ">").collect()
    }

    #[test]
    fn invalid_flag_value_error_states_the_expected_form() {
        for (line, expected) in [
            (
                "site set docs a=1 --expect abc",
                "'abc' for '--expect <REVISION>': expected a whole number",
            ),
            (
                "site delete docs --expect 1.5",
                "'1.5' for '--expect <REVISION>': expected a whole number",
            ),
            ("site set docs a=1 --expect 99999999999999999999", "the number is too large"),
            ("site set docs a=1 --expect=", "expected a whole number"),
            ("up --demo-load many", "'many' for '--demo-load <COUNT>': expected a whole number"),
            ("up --nodes three", "expected a whole number within the range"),
            ("origin --listen 8000", "expected an address with a port"),
            ("purge --timeout soon http://a", "expected a duration such as"),
        ] {
            let line = ["shoal"].into_iter().chain(line.split(' '));
            let error = command().try_get_matches_from(line.clone()).unwrap_err();
            let text = reword_parse_error(&error).unwrap_or_else(|| error.to_string());
            assert!(text.contains(expected) && !text.contains("digit"), "{line:?}: {text}");
        }
    }

    #[test]
    fn every_command_has_examples_that_parse() {
        let mut commands = Vec::new();
        collect_subcommands(&command(), "shoal", &mut commands);
        assert!(commands.len() > 15, "{commands:?}");
        for (path, help) in commands {
            let (_, examples) = help.split_once("Examples:\n").unwrap_or_default();
            assert!(!examples.is_empty(), "{path} has no examples");
            for line in examples.lines().map(str::trim) {
                let line = line.trim_start_matches("source <(").trim_end_matches(')');
                let read = command().try_get_matches_from(shell_words(line));
                assert!(read.is_ok(), "{line}: {}", read.unwrap_err());
            }
        }
        let words_of = EXAMPLES.split("\n\n").filter_map(|command| command.lines().next());
        assert_eq!(
            words_of.clone().collect::<std::collections::BTreeSet<_>>().len(),
            words_of.count()
        );
    }
}
