//! The keys under `edge.tls`: a default certificate, a directory of certificates, or both.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::EdgeTlsConfig;
use super::settings::SettingsReader;
use crate::secrets::{SecretFile, display_path};
use crate::tls::ServedTls;

const FILES: [&str; 2] = ["edge.tls.cert", "edge.tls.key"];
const DIRECTORY: &str = "edge.tls.dir";
/// The names of chain and key in a subdirectory.
const SUBDIRECTORY_FILES: [(&str, &str); 2] =
    [("tls.crt", "tls.key"), ("fullchain.pem", "privkey.pem")];

impl SettingsReader<'_> {
    pub(super) fn edge_tls(&mut self) -> Option<EdgeTlsConfig> {
        if !FILES.iter().any(|key| self.is_set(key)) && !self.is_set(DIRECTORY) {
            return None;
        }
        let listen = self.listen("edge.tls.listen");
        self.check_distinct("edge.listen", "edge.tls.listen");
        let default = self.served_tls(FILES, ServedTls::load);
        let Some(directory) = self.path(DIRECTORY) else {
            return Some(EdgeTlsConfig { listen, certificate: default?, missing_keys: Vec::new() });
        };
        let loaded = ServedTls::load_directory(&directory, default.as_deref());
        let loaded = loaded.map_err(|error| self.report(DIRECTORY, &error.to_string())).ok()?;
        let missing_keys = find_missing_keys(&directory, self.path(FILES[0]).as_deref());
        Some(EdgeTlsConfig { listen, certificate: Arc::new(loaded), missing_keys })
    }
}

/// Describes the certificates that are not served because their key is missing. Those of CAs need
/// no key, and the `default` certificate may have its key elsewhere.
fn find_missing_keys(directory: &Path, default: Option<&Path>) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    let pairs = visible.flat_map(|entry| list_pairs(&entry.path()));
    let keyless = pairs
        .filter(|(cert, key)| !key.exists() && Some(cert.as_path()) != default && names_host(cert));
    let describe = |(cert, key): (PathBuf, PathBuf)| {
        format!("{} is not served; expected its key in {}", display_path(&cert), display_path(&key))
    };
    keyless.map(describe).collect()
}

/// The chains that an entry of the directory may have, each with the path of its key.
fn list_pairs(entry: &Path) -> Vec<(PathBuf, PathBuf)> {
    if entry.is_dir() {
        let pairs = SUBDIRECTORY_FILES.map(|(cert, key)| (entry.join(cert), entry.join(key)));
        return if pairs.iter().any(|(_, key)| key.exists()) { Vec::new() } else { pairs.into() };
    }
    let is_chain = entry.extension().is_some_and(|extension| extension == "crt");
    is_chain.then(|| (entry.to_owned(), entry.with_extension("key"))).into_iter().collect()
}

/// Whether a file starts with a certificate that has alternative names, as those of hosts do.
fn names_host(path: &Path) -> bool {
    let chain = SecretFile::read(path).and_then(|file| file.certificates()).unwrap_or_default();
    let parsed = chain.first().and_then(|first| x509_parser::parse_x509_certificate(first).ok());
    parsed.is_some_and(|(_, first)| matches!(first.subject_alternative_name(), Ok(Some(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_certificates_of_hosts_need_a_key() {
        let folder = tempfile::tempdir().unwrap();
        let (directory, host) = (folder.path(), || vec!["a.test".to_owned()]);
        std::fs::create_dir(directory.join("b")).unwrap();
        for (file, names) in [("a.crt", host()), ("b/tls.crt", host()), ("ca.crt", Vec::new())] {
            let pem = rcgen::generate_simple_self_signed(names).unwrap().cert.pem();
            std::fs::write(directory.join(file), pem).unwrap();
        }
        assert_eq!(find_missing_keys(directory, None).len(), 2);
        assert_eq!(find_missing_keys(directory, Some(&directory.join("a.crt"))).len(), 1);
        for key in ["a.key", "b/tls.key"] {
            std::fs::write(directory.join(key), "").unwrap();
        }
        assert!(find_missing_keys(directory, None).is_empty());
    }
}
