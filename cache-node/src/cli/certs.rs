//! `shoal certs`: makes what the members of a cluster on own servers need: a certificate authority, a
//! certificate for each member, and the secrets.
//!
//! Invariants: what is there already is kept, except members' certificates, which are renewed; all names
//! are checked before anything is written.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::exit::Failure;
use super::output::print;
use crate::ca::{Authority, ensure_secret};
use crate::clock;
use crate::config::{MEMBER_NAME_EXPECTED, is_member_name};
use crate::tls::{Security, TlsFiles};

/// The name of the authority, as in the manual's commands for OpenSSL: it may have made the files.
const AUTHORITY: &str = "Shoal CA";
/// The files with secrets that all members share.
const SECRETS: [&str; 2] = ["secret", "admin-token"];

/// `shoal certs`'s flags.
#[derive(Debug, Args)]
pub(super) struct CertsArgs {
    /// Names of the members, as in node.name
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Folder for all files; if it already has a CA, that CA issues the certificates
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

/// Makes the files and names them.
pub(super) fn run(args: &CertsArgs) -> Result<(), Failure> {
    if let Some(wrong) = args.names.iter().find(|name| !is_member_name(name)) {
        return Err(Failure::usage(format!("NAME is {wrong:?}; expected {MEMBER_NAME_EXPECTED}")));
    }
    let folder = &args.dir;
    let authority = Authority::open(folder, AUTHORITY)?;
    for secret in SECRETS {
        ensure_secret(&folder.join(secret))?;
    }
    for name in &args.names {
        issue(&authority, folder, name)?;
    }
    let of_members: Vec<_> =
        args.names.iter().map(|name| format!("  {name}.pem, {name}.key\n")).collect();
    print(&format!(
        "{}:\n  ca.pem, {}\n{}\
         Give each server ca.pem, the secrets, and its own certificate and key. Keep ca.key offline.\n",
        folder.display(),
        SECRETS.join(", "),
        of_members.concat(),
    ))
}

fn issue(authority: &Authority, folder: &Path, name: &str) -> Result<(), Failure> {
    let files = TlsFiles {
        ca: folder.join("ca.pem"),
        cert: folder.join(format!("{name}.pem")),
        key: folder.join(format!("{name}.key")),
    };
    authority.write(&files, name)?;
    // An authority that something else made may have another name than the certificates say.
    let security = Security::from_files(&files)?;
    let faults = security.faults(name, Duration::from_millis(clock::unix_ms()));
    match faults.is_empty() {
        true => Ok(()),
        false => Err(Failure::run(format!(
            "members would refuse the certificate of {name}: {}; use another --dir, so that a new \
             CA is created",
            faults.join("; ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(folder: &Path, names: &[&str]) -> Result<(), Failure> {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        run(&CertsArgs { names, dir: folder.to_owned() })
    }

    #[test]
    fn members_accept_what_is_made() {
        let folder = tempfile::tempdir().unwrap();
        let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
        made(folder.path(), &["node-0", "node-1"]).unwrap();
        let before = ["ca.pem", "ca.key", "secret", "admin-token", "node-0.pem"].map(read);
        made(folder.path(), &["node-0", "node-2"]).unwrap();
        let after = ["ca.pem", "ca.key", "secret", "admin-token", "node-0.pem"].map(read);
        assert_eq!(before[..4], after[..4], "a second call keeps the authority and the secrets");
        assert_ne!(before[4], after[4], "and renews certificates");
        assert!(read("node-2.pem").starts_with("-----BEGIN CERTIFICATE"));
    }

    #[test]
    fn an_authority_without_its_key_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), "kept").unwrap();
        let refused = made(folder.path(), &["node-0"]).unwrap_err().text();
        assert!(refused.contains("no ca.key beside it"), "{refused}");
        assert_eq!(std::fs::read(folder.path().join("ca.pem")).unwrap(), b"kept");
    }

    #[test]
    fn nothing_is_written_for_a_wrong_name() {
        let folder = tempfile::tempdir().unwrap();
        for wrong in ["Node-0", "a b", "../a", "node.example.com"] {
            let refused = made(folder.path(), &["node-0", wrong]).unwrap_err();
            assert!(refused.text().contains(wrong), "{}", refused.text());
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
