//! `shoal certs`: creates a CA, a certificate for each member, and the secrets, for a cluster
//! outside Kubernetes.
//!
//! Invariants: existing files are kept, except members' certificates, which are renewed; all names
//! and the CA are checked before anything is written.

use std::path::{Path, PathBuf};

use clap::Args;
use shoal_base::tls::{TlsFiles, format_validity};

use super::exit::CliError;
use super::output::{print, print_note};
use crate::ca::{CertificateAuthority, ensure_secret};
use crate::config::{MEMBER_NAME_EXPECTED, is_member_name};

/// The subject of a new CA.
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
    let (authority, warning) = open_authority(folder)?;
    warning.iter().for_each(|warning| print_note(warning));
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

/// Opens or creates the CA. Also returns what the user must know about it.
fn open_authority(folder: &Path) -> Result<(CertificateAuthority, Option<String>), CliError> {
    let has = |name: &str| folder.join(name).exists();
    let is_replaced = !has("ca.pem") && SECRETS.into_iter().any(has);
    let authority = CertificateAuthority::open(folder, CA_SUBJECT)?;
    let warning = if is_replaced {
        let text = "the folder has secrets but had no CA, so a new CA was created. Members of an \
                    earlier CA refuse its certificates: restore that CA, or renew all members.";
        Some(text.to_owned())
    } else {
        authority.find_short_validity().and_then(format_validity).map(|dates| {
            format!(
                "ca.pem is valid only {dates}. Members ignore that, but other TLS clients refuse \
                 its certificates at other times; a new folder gets a new CA."
            )
        })
    };
    Ok((authority, warning))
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
    use rcgen::{
        CertificateParams, DnType, DnValue, GeneralSubtree, KeyIdMethod, KeyPair, NameConstraints,
    };
    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject;
    use shoal_base::tls::issuing::{AUTHORITY_VALID_S, authority_params};

    use super::*;

    const KEY_ID: &[u8] = b"the id of another CA";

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

    /// Writes a CA as another tool would, valid for `valid_s`.
    fn write_foreign_ca(folder: &Path, valid_s: i64, change: impl FnOnce(&mut CertificateParams)) {
        let now_s = (shoal_base::clock::unix_ms() / 1_000).cast_signed();
        let mut params = authority_params("", now_s, valid_s);
        let key = KeyPair::generate().unwrap();
        let name = DnValue::PrintableString("Other".try_into().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_identifier_method = KeyIdMethod::PreSpecified(KEY_ID.to_vec());
        change(&mut params);
        std::fs::write(folder.join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(folder.join("ca.key"), key.serialize_pem()).unwrap();
    }

    #[test]
    fn a_refused_renewal_keeps_the_members_files() {
        let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let read = |name: &str| std::fs::read(own.path().join(name)).unwrap();
        run_certs(own.path(), &["node-0"]).unwrap();
        let before = ["node-0.pem", "node-0.key"].map(read);
        write_foreign_ca(other.path(), AUTHORITY_VALID_S, |params| {
            let permitted_subtrees = vec![GeneralSubtree::DnsName("example.com".to_owned())];
            params.name_constraints =
                Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        });
        for (name, cause) in [("ca.key", "do not belong together"), ("ca.pem", "NameConstraint")] {
            std::fs::copy(other.path().join(name), own.path().join(name)).unwrap();
            let refused = run_certs(own.path(), &["node-0"]).unwrap_err().text();
            assert!(refused.contains(cause), "{refused}");
            assert_eq!(["node-0.pem", "node-0.key"].map(read), before);
        }
    }

    #[test]
    fn certificates_name_a_foreign_ca_as_it_names_itself() {
        let folder = tempfile::tempdir().unwrap();
        write_foreign_ca(folder.path(), AUTHORITY_VALID_S, |_| {});
        run_certs(folder.path(), &["node-0"]).unwrap();
        let issued = CertificateDer::from_pem_file(folder.path().join("node-0.pem")).unwrap();
        assert!(issued.windows(KEY_ID.len()).any(|window| window == KEY_ID));
    }

    #[test]
    fn a_ca_that_expires_early_or_replaces_another_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let warn = || open_authority(folder.path()).unwrap().1.unwrap_or_default();
        assert_eq!(warn(), "");
        run_certs(folder.path(), &["node-0"]).unwrap();
        write_foreign_ca(folder.path(), 3_600, |_| {});
        assert!(warn().contains("is valid only from"));
        for name in ["ca.pem", "ca.key"] {
            std::fs::remove_file(folder.path().join(name)).unwrap();
        }
        assert!(warn().contains("a new CA was created"));
    }

    #[test]
    fn links_to_a_missing_ca_are_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["ca.pem", "ca.key"] {
            std::os::unix::fs::symlink("unmounted", folder.path().join(name)).unwrap();
        }
        assert!(run_certs(folder.path(), &["node-0"]).unwrap_err().text().contains("ca.pem"));
        assert!(folder.path().join("ca.key").is_symlink());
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
