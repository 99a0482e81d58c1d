//! PURE. Selects a certificate by the host name in a client's handshake (SNI).
//!
//! Decided: selection uses the names inside the certificates, so that no list of hosts can disagree
//! with them. A host without a certificate gets the default one, never that of another host.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::SignatureScheme;

use super::served_files::ServedCertificate;

/// All certificates of a listener.
#[derive(Debug)]
pub(super) struct CertificateSet {
    pub(super) default: Option<Arc<ServedCertificate>>,
    /// The directory's certificates, by the paths of their chains.
    pub(super) listed: BTreeMap<PathBuf, Arc<ServedCertificate>>,
    /// The certificates for each name or wildcard, latest expiry first.
    by_name: HashMap<String, Vec<Arc<ServedCertificate>>>,
}

impl CertificateSet {
    pub(super) fn new(
        default: Option<Arc<ServedCertificate>>,
        listed: BTreeMap<PathBuf, Arc<ServedCertificate>>,
    ) -> Self {
        let mut all: Vec<_> = listed.values().chain(&default).cloned().collect();
        all.sort_by_key(|it| (it.is_staging(), Reverse(it.lifetime.map(|(_, to_s)| to_s))));
        let mut set = Self { default, listed, by_name: HashMap::new() };
        for certificate in all {
            for name in &certificate.names {
                // Clients refuse a staging certificate, so it must not hide even an expired one.
                let is_taken =
                    set.find_named(name).into_iter().flatten().any(|it| !it.is_staging());
                if !(certificate.is_staging() && is_taken) {
                    set.by_name.entry(name.clone()).or_default().push(Arc::clone(&certificate));
                }
            }
        }
        set
    }

    /// The directory's certificates, except those that valid ones have replaced for all their names.
    /// The dates of such earlier or future versions do not matter.
    pub(super) fn list_in_use(&self, now: Duration) -> Vec<&Arc<ServedCertificate>> {
        let is_used = |own: &&Arc<ServedCertificate>| {
            own.names.iter().any(|name| !self.is_replaced(own, name, now))
        };
        self.listed.values().filter(is_used).collect()
    }

    fn is_replaced(&self, own: &Arc<ServedCertificate>, name: &str, now: Duration) -> bool {
        if !own.is_valid_at(now) {
            return self.find_named(name).into_iter().flatten().any(|it| it.is_valid_at(now));
        }
        let [all, _] = self.find_named(name);
        let Some(rank) = all.iter().position(|it| Arc::ptr_eq(it, own)) else { return true };
        all[..rank].iter().any(|other| {
            // A replacement must have the same key algorithm: some clients support only one.
            let is_alike = other.certified.key.algorithm() == own.certified.key.algorithm();
            other.is_valid_at(now) && is_alike
        })
    }

    /// The certificates with exactly this name, and those with its wildcard.
    fn find_named(&self, name: &str) -> [&[Arc<ServedCertificate>]; 2] {
        let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        [self.by_name.get(name), wildcard.and_then(|name| self.by_name.get(&name))]
            .map(|found| found.map(Vec::as_slice).unwrap_or_default())
    }

    /// Selects the certificate for `host`. An exact name takes precedence over a wildcard, which
    /// covers one label. Certificates that the client would refuse come last: those that are not
    /// valid at `now`, and those whose keys have none of its signature `schemes`.
    pub(super) fn select(
        &self,
        host: Option<&str>,
        schemes: &[SignatureScheme],
        now: Duration,
    ) -> Option<&Arc<ServedCertificate>> {
        let Some(host) = host else {
            return self.default.as_ref();
        };
        if self.listed.is_empty() {
            return self.default.as_ref();
        }
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let named = self.find_named(&host);
        let candidates = || named.into_iter().flatten();
        let accepted = candidates().find(|certificate| {
            certificate.is_valid_at(now)
                && certificate.certified.key.choose_scheme(schemes).is_some()
        });
        accepted.or_else(|| candidates().next()).or(self.default.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::secrets::SecretFile;

    /// A moment in 2033.
    const NOW: Duration = Duration::from_secs(2_000_000_000);

    fn issue(file: &str, name: &str, from: i32, to: i32) -> Arc<ServedCertificate> {
        let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(to, 1, 1);
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pems = [params.self_signed(&key).unwrap().pem(), key.serialize_pem()];
        let [cert, key] = pems.map(|pem| SecretFile::from_bytes(Path::new(file), pem.into_bytes()));
        Arc::new(ServedCertificate::parse(cert, key).unwrap())
    }

    #[test]
    fn exact_and_valid_certificates_take_precedence() {
        let listed = [
            issue("wildcard", "*.a.test", 2030, 2050),
            issue("exact", "WWW.a.test", 2030, 2040),
            issue("expired", "old.a.test", 2030, 2031),
            issue("b-earlier", "b.test", 2030, 2035),
            issue("b-renewed", "b.test", 2030, 2040),
            issue("acme-staging-v02/b/b.crt", "b.test", 2030, 2045),
            issue("acme-staging-v02/c/c.crt", "c.test", 2030, 2045),
            issue("acme-staging-v02/x/x.crt", "x.a.test", 2030, 2045),
            issue("b-future", "b.test", 2039, 2050),
            issue("c-expired", "c.test", 2030, 2031),
        ];
        let listed = BTreeMap::from(listed.map(|it| (it.files().cert, it)));
        let set = CertificateSet::new(Some(issue("default", "d.a.test", 2030, 2040)), listed);
        let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256];
        for (host, file) in [
            (Some("www.A.test."), "exact"),
            (Some("x.a.test"), "wildcard"),
            (Some("old.a.test"), "wildcard"),
            (Some("d.a.test"), "default"),
            (Some("x.y.a.test"), "default"),
            (Some("a.test"), "default"),
            (Some("b.test"), "b-renewed"),
            (Some("c.test"), "c-expired"),
            (None, "default"),
        ] {
            let selected = set.select(host, &schemes, NOW).unwrap();
            assert_eq!(selected.files().cert, Path::new(file), "{host:?}");
        }
        let faults: Vec<_> =
            set.list_in_use(NOW).iter().filter_map(|it| it.describe_fault(NOW)).collect();
        assert!(faults.len() == 1 && faults[0].starts_with("c-expired has expired"), "{faults:?}");
        let early = set.listed[Path::new("b-future")].describe_fault(NOW).unwrap();
        assert!(early.starts_with("b-future is not valid yet"), "{early}");
        let without_default = CertificateSet::new(None, set.listed);
        assert!(without_default.select(Some("a.test"), &schemes, NOW).is_none());
        assert!(without_default.select(None, &schemes, NOW).is_none());
    }
}
