//! PURE. Pairs the certificates and private keys of a directory.
//!
//! Decided: files are paired by public key, not by name, so that the layout of any tool works.
//!
//! Invariant: a certificate with a DNS name is served or reported. Tools also keep CAs and account
//! keys in their directories; these are not errors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls_pki_types::CertificateDer;

use super::chain::{SUPPORTED_KEYS, load_key, parse_x509, read_issued_names, read_public_key};
use super::served_files::{DirectoryFiles, ServedCertificate, read_dns_names};
use crate::secrets::{SecretError, SecretFault, SecretFile};

/// Most certificates that are served from the directory.
const CERTIFICATES_MAX: usize = 1_024;

/// Certificates by the paths of their chains.
pub(super) type ListedCertificates = BTreeMap<PathBuf, Arc<ServedCertificate>>;

/// What a directory provides.
#[derive(Default)]
pub(super) struct PairedFiles {
    pub(super) listed: ListedCertificates,
    /// Errors: why files that are meant to be served are unusable.
    pub(super) errors: Vec<String>,
    /// Warnings: why files that may have another purpose are not served.
    pub(super) warnings: Vec<String>,
}

/// Pairs `files`. A `previous` certificate stays while its two files exist but are unusable. The
/// files of the `default` certificate may be in the directory too, or only one of them.
pub(super) fn pair_files(
    directory: &Path,
    files: &DirectoryFiles,
    default: Option<&ServedCertificate>,
    previous: &ListedCertificates,
) -> PairedFiles {
    let mut paired = PairedFiles::default();
    paired.errors.extend(files.values().filter_map(|file| file.as_ref().err().cloned()));
    let mut chains = Vec::new();
    let mut keys = Vec::new();
    for file in files.values().flatten() {
        chains.extend(paired.report_damage(file, file.certificates()).map(|chain| (file, chain)));
        keys.extend(paired.read_key(file).map(|public| (public, file)));
    }
    let default_key = default.and_then(|it| Some((read_public_key(it.leaf())?, &it.key)));
    let by_public: HashMap<_, _> = default_key.iter().chain(&keys).cloned().collect();
    for (file, chain) in &chains {
        paired.add_chain(file, chain, &by_public, default);
    }
    let all = chains.iter().flat_map(|(_, chain)| chain);
    let mut certified: HashSet<_> = all.filter_map(|it| read_public_key(it)).collect();
    certified.extend(default_key.map(|(public, _)| public));
    // Account keys are in subdirectories that have only keys.
    let key_paths: HashSet<_> = keys.iter().map(|(_, file)| file.path()).collect();
    let others = files.keys().filter(|path| !key_paths.contains(path.as_path()));
    let folders: HashSet<_> = others.filter_map(|path| path.parent()).chain([directory]).collect();
    for (_, file) in keys.iter().filter(|(public, _)| !certified.contains(public)) {
        let is_error = file.path().parent().is_some_and(|folder| folders.contains(folder));
        let fault = "is not used: no certificate is for this key; add one if it is a site's key";
        paired.report(is_error, format!("{} {fault}", file.path().display()));
    }
    for certificate in previous.values() {
        paired.keep_previous(certificate, files);
    }
    paired.drop_surplus(directory);
    paired.report_separate_issuers(&chains);
    paired
}

/// `openssl req -x509` marks a host's certificate as a CA too, but gives it no key usage.
fn is_dedicated_ca(der: &[u8]) -> bool {
    let Some(parsed) = parse_x509(der) else { return false };
    let usage = parsed.key_usage().ok().flatten();
    parsed.is_ca() && usage.is_some_and(|it| it.value.key_cert_sign())
}

impl PairedFiles {
    fn report(&mut self, is_error: bool, message: String) {
        let list = if is_error { &mut self.errors } else { &mut self.warnings };
        // A damaged file fails twice in a row: as a chain and as a key.
        if list.last() != Some(&message) {
            list.push(message);
        }
    }

    /// Returns the parsed sections. A file need not have both kinds.
    fn report_damage<T>(&mut self, file: &SecretFile, parsed: Result<T, SecretError>) -> Option<T> {
        if let Err(error) = &parsed {
            let is_error = match error.fault() {
                SecretFault::NoCertificate | SecretFault::NoKey => return None,
                SecretFault::Empty | SecretFault::Binary | SecretFault::NoPem => {
                    file.path().extension().is_some_and(|extension| extension == "key")
                }
                _ => true,
            };
            self.report(is_error, error.to_string());
        }
        parsed.ok()
    }

    /// Returns the public key that matches the file's private key.
    fn read_key(&mut self, file: &SecretFile) -> Option<Vec<u8>> {
        let loaded = load_key(self.report_damage(file, file.private_key())?);
        if loaded.is_none() {
            let path = file.path().display();
            self.errors.push(format!("{path} has an unsupported key; expected {SUPPORTED_KEYS}"));
        }
        loaded.map(|(_, public)| public)
    }

    fn add_chain(
        &mut self,
        file: &SecretFile,
        chain: &[CertificateDer<'_>],
        keys: &HashMap<Vec<u8>, &SecretFile>,
        default: Option<&ServedCertificate>,
    ) {
        let path = file.path().display();
        let find_key = |der: &[u8]| keys.get(&read_public_key(der)?).copied();
        let is_ca = |der: &[u8]| parse_x509(der).is_some_and(|parsed| parsed.is_ca());
        let mut named: Vec<_> = chain.iter().filter(|it| !read_dns_names(it).is_empty()).collect();
        named.sort_by_key(|it| is_ca(it));
        named.dedup();
        if named.iter().skip(1).any(|it| !is_ca(it)) {
            let fault = "has certificates of several hosts; put each into a file of its own";
            self.warnings.push(format!("{path} {fault}"));
        }
        if let Some(key) = named.iter().find_map(|it| find_key(it)) {
            match ServedCertificate::parse(file.clone(), key.clone()) {
                Ok(served) => {
                    self.listed.insert(file.path().to_owned(), Arc::new(served));
                }
                Err(error) => self.errors.push(error.0),
            }
        } else if !named.is_empty() {
            let fault = "is not served: no usable key in the directory is for it; add its key";
            self.errors.push(format!("{path} {fault}"));
        } else if let Some(own) = chain.iter().find(|it| find_key(it).is_some())
            && default.is_none_or(|it| it.leaf() != &own[..])
            && !is_dedicated_ca(own)
        {
            let fault = "has no DNS name, so no client can select it; unless it is a CA, issue it \
                         with `openssl req -addext subjectAltName=DNS:HOST`";
            self.report(!is_ca(own), format!("{path} {fault}"));
        }
    }

    fn keep_previous(&mut self, previous: &Arc<ServedCertificate>, files: &DirectoryFiles) {
        if self.listed.contains_key(previous.cert.path()) {
            return;
        }
        // The error of an unreadable directory applies to all files below it.
        let find = |file: &SecretFile| file.path().ancestors().find_map(|path| files.get(path));
        let (Some(cert), Some(key)) = (find(&previous.cert), find(&previous.key)) else { return };
        if let (Ok(cert), Ok(key)) = (cert, key) {
            let Err(error) = ServedCertificate::parse(cert.clone(), key.clone()) else { return };
            self.errors.push(error.0);
        }
        self.listed.insert(previous.cert.path().to_owned(), Arc::clone(previous));
    }

    /// Warns of certificates that are served alone, although another file has their intermediate.
    fn report_separate_issuers(&mut self, chains: &[(&SecretFile, Vec<CertificateDer<'_>>)]) {
        let mut by_subject = HashMap::new();
        for (file, chain) in chains {
            for (subject, _) in chain.iter().filter_map(|it| read_issued_names(it)) {
                by_subject.insert(subject, file.path());
            }
        }
        for (path, served) in self.listed.iter().filter(|(_, it)| it.certified.cert.len() == 1) {
            let Some((_, issuer)) = read_issued_names(served.leaf()) else { continue };
            let Some(other) = by_subject.get(&issuer) else { continue };
            self.warnings.push(format!(
                "{} lacks its intermediate certificate, so clients may refuse it; append the one in {}",
                path.display(),
                other.display()
            ));
        }
    }

    /// Keeps the longest-valid chain of each certificate, and applies [`CERTIFICATES_MAX`].
    fn drop_surplus(&mut self, directory: &Path) {
        let mut all: Vec<_> = std::mem::take(&mut self.listed).into_iter().collect();
        let expiry = |it: &ServedCertificate| it.lifetime.map(|(_, to_s)| to_s);
        // A bare certificate may outlast its chain, but clients cannot verify it.
        all.sort_by_key(|(_, it)| {
            let length = it.certified.cert.len();
            Reverse((length > 1, expiry(it), length))
        });
        let mut seen = HashSet::new();
        all.retain(|(_, it)| seen.insert(it.leaf().to_vec()));
        all.sort_by_key(|(_, it)| Reverse(expiry(it)));
        if all.len() > CERTIFICATES_MAX {
            let path = directory.display();
            let count = all.len();
            self.errors.push(format!(
                "{path} has {count} certificates; only the {CERTIFICATES_MAX} that expire last are used"
            ));
        }
        self.listed = all.into_iter().take(CERTIFICATES_MAX).collect();
    }
}
