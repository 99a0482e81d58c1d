//! Parses the command line and environment, runs the command, and maps errors to exit codes.

use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use kube::Client;
use shoal_proto::levels::{LEVEL_EXPECTED, parse_levels};
use tokio::runtime::{Builder, Runtime};
use tracing_subscriber::EnvFilter;

use crate::run::{self, OperatorOptions, RunError};
use crate::{crd, hooks};

/// sysexits.h: the command was used incorrectly.
const EX_USAGE: u8 = 64;
/// sysexits.h: an error of the operating system.
const EX_OSERR: u8 = 71;
/// The operator stopped with an error, and should be restarted.
const EX_RUN_FAILED: u8 = 1;

/// Runs Shoal on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "shoal-operator", version = crate::versions::VERSION)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the CRDs as YAML, or apply them to the API server
    #[command(after_help = "\
Examples:
  shoal-operator crds | kubectl apply --server-side -f -
  shoal-operator crds --apply")]
    Crds {
        /// Apply the CRDs to the API server, and wait until it serves them
        #[arg(long)]
        apply: bool,
    },
    /// Manage clusters until stopped
    #[command(after_help = "\
Examples:
  shoal-operator run
  shoal-operator run --namespaces shoal,shoal-test --log-level debug")]
    Run {
        #[command(flatten)]
        options: Box<OperatorOptions>,
        /// Format of log lines
        #[arg(long, env = "SHOAL_OPERATOR_LOG_FORMAT", default_value = "human")]
        log_format: LogFormat,
        /// error, warn, info, debug or trace; or tracing directives
        #[arg(long, env = "SHOAL_OPERATOR_LOG_LEVEL", default_value = "info")]
        log_level: String,
    },
    /// Print a shell completion script
    #[command(after_help = "Examples:\n  source <(shoal-operator completion bash)")]
    Completion {
        /// The shell
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command
    #[command(after_help = "Examples:\n  shoal-operator man ~/.local/share/man/man1")]
    Man {
        /// The output folder
        #[arg(value_name = "DIR")]
        folder: std::path::PathBuf,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    Human,
    Json,
}

/// An exit code and its message.
struct Failure(u8, String);

impl Failure {
    fn start(error: io::Error) -> Self {
        Self(EX_OSERR, format!("cannot start: {error}"))
    }

    fn ended(error: impl Display) -> Self {
        Self(EX_RUN_FAILED, error.to_string())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self(EX_OSERR, format!("cannot write: {error}"))
    }
}

/// Parses the command line and runs the command.
pub fn run() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // A failed write to a closed stream cannot be reported.
            let _ = error.print();
            return if error.use_stderr() { EX_USAGE.into() } else { ExitCode::SUCCESS };
        }
    };
    let Err(Failure(code, message)) = execute(cli.command) else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "shoal-operator: {message}");
    code.into()
}

fn execute(command: Command) -> Result<(), Failure> {
    let mut out = io::stdout();
    match command {
        Command::Crds { apply: false } => {
            for definition in crd::all() {
                let yaml = crd::yaml(&definition).map_err(io::Error::other)?;
                writeln!(out, "---\n{}", yaml.trim_end())?;
            }
        }
        Command::Crds { apply: true } => {
            tracing_subscriber::fmt().with_writer(io::stderr).init();
            let names = Runtime::new().map_err(Failure::start)?.block_on(async {
                let client = Client::try_default().await.map_err(RunError::Client);
                hooks::apply_crds(&client.map_err(Failure::ended)?).await.map_err(Failure::ended)
            })?;
            writeln!(out, "the API server has {}", names.join(", "))?;
        }
        Command::Run { options, log_format, log_level } => {
            let filter = parse_levels(&log_level).and_then(|level| EnvFilter::try_new(level).ok());
            let filter = filter.ok_or_else(|| {
                let message = format!("--log-level is {log_level:?}; expected {LEVEL_EXPECTED}");
                Failure(EX_USAGE, message)
            })?;
            let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);
            match log_format {
                LogFormat::Human => log.init(),
                LogFormat::Json => log.json().init(),
            }
            let runtime =
                Builder::new_multi_thread().enable_all().build().map_err(Failure::start)?;
            runtime.block_on(run::run(*options)).map_err(Failure::ended)?;
        }
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "shoal-operator", &mut script);
            // See `cli::pages::completion` of the node for the reason.
            let script = String::from_utf8_lossy(&script);
            let script = script.replace("shoal__subcmd__operator", "shoal__operator");
            out.write_all(script.as_bytes())?;
        }
        Command::Man { folder } => {
            std::fs::create_dir_all(&folder)?;
            clap_mangen::generate_to(Cli::command(), &folder)?;
        }
    }
    Ok(())
}
