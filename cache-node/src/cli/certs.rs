//! `shoal certs`: creates a CA, a certificate for each member, and the secrets, for a cluster
//! outside Kubernetes.
//!
//! Invariants: existing files are kept, except members' certificates, which are renewed; all names
//! and the CA are checked before anything is written.

use std::path::{Path, PathBuf};

use clap::Args;

use super::exit::CliError;
use super::output::print;
use crate::ca::{CertificateAuthority, ensure_secret};
use crate::config::{MEMBER_NAME_EXPECTED, is_member_name};
use crate::tls::TlsFiles;

/// The CA's subject. It matches the manual's OpenSSL commands, which may have created the files.
const CA_SUBJECT: &str = "Shoal CA";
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

/// Creates the files and lists them.
pub(super) fn run(args: &CertsArgs) -> Result<(), CliError> {
    if let Some(wrong) = args.names.iter().find(|name| !is_member_name(name)) {
        return Err(CliError::usage(format!("NAME is {wrong:?}; expected {MEMBER_NAME_EXPECTED}")));
    }
    if args.names.iter().any(|name| name == "ca") {
        return Err(CliError::usage(
            "NAME is \"ca\", whose files would replace the CA's; name the members, and the CA is \
             created with their certificates",
        ));
    }
    let folder = &args.dir;
    let authority = CertificateAuthority::open(folder, CA_SUBJECT)?;
    for secret in SECRETS {
        ensure_secret(&folder.join(secret))?;
    }
    for name in &args.names {
        issue(&authority, folder, name)?;
    }
    let member_files: Vec<_> =
        args.names.iter().map(|name| format!("  {name}.pem, {name}.key\n")).collect();
    print(&format!(
        "{}:\n  ca.pem, {}\n{}\
         Give each server ca.pem, the secrets, and its own certificate and key. Keep ca.key offline.\n",
        folder.display(),
        SECRETS.join(", "),
        member_files.concat(),
    ))
}

fn issue(authority: &CertificateAuthority, folder: &Path, name: &str) -> Result<(), CliError> {
    let files = TlsFiles {
        ca: folder.join("ca.pem"),
        cert: folder.join(format!("{name}.pem")),
        key: folder.join(format!("{name}.key")),
    };
    Ok(authority.write(&files, name)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_certs(folder: &Path, names: &[&str]) -> Result<(), CliError> {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        run(&CertsArgs { names, dir: folder.to_owned() })
    }

    #[test]
    fn second_run_keeps_ca_and_secrets_and_renews_certificates() {
        let folder = tempfile::tempdir().unwrap();
        let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
        run_certs(folder.path(), &["node-0", "node-1"]).unwrap();
        let before = ["ca.pem", "ca.key", "secret", "admin-token", "node-0.pem"].map(read);
        run_certs(folder.path(), &["node-0", "node-2"]).unwrap();
        let after = ["ca.pem", "ca.key", "secret", "admin-token", "node-0.pem"].map(read);
        assert_eq!(before[..4], after[..4], "a second call keeps the CA and the secrets");
        assert_ne!(before[4], after[4], "a second call renews certificates");
        assert!(read("node-2.pem").starts_with("-----BEGIN CERTIFICATE"));
    }

    #[test]
    fn an_authority_without_its_key_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), "kept").unwrap();
        let refused = run_certs(folder.path(), &["node-0"]).unwrap_err().text();
        assert!(refused.contains("no ca.key beside it"), "{refused}");
        assert_eq!(std::fs::read(folder.path().join("ca.pem")).unwrap(), b"kept");
    }

    #[test]
    fn a_key_without_its_certificate_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.key"), "kept").unwrap();
        let refused = run_certs(folder.path(), &["node-0"]).unwrap_err().text();
        assert!(refused.contains("no ca.pem beside it"), "{refused}");
        assert_eq!(std::fs::read(folder.path().join("ca.key")).unwrap(), b"kept");
    }

    #[test]
    fn a_refused_renewal_keeps_the_members_files() {
        for (subject, replaced) in [(CA_SUBJECT, &["ca.key"][..]), ("Other", &["ca.key", "ca.pem"])]
        {
            let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let read = |name: &str| std::fs::read(own.path().join(name)).unwrap();
            run_certs(own.path(), &["node-0"]).unwrap();
            let before = ["node-0.pem", "node-0.key"].map(read);
            CertificateAuthority::open(other.path(), subject).unwrap();
            for name in replaced {
                std::fs::copy(other.path().join(name), own.path().join(name)).unwrap();
            }
            let refused = run_certs(own.path(), &["node-0"]).unwrap_err().text();
            assert!(refused.contains("is not the key of a CA called \"Shoal CA\""), "{refused}");
            assert_eq!(["node-0.pem", "node-0.key"].map(read), before);
        }
    }

    #[test]
    fn nothing_is_written_for_a_wrong_name() {
        let folder = tempfile::tempdir().unwrap();
        for wrong in ["Node-0", "a b", "../a", "node.example.com", "ca"] {
            let refused = run_certs(folder.path(), &["node-0", wrong]).unwrap_err();
            assert!(refused.text().contains(wrong), "{}", refused.text());
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
