//! PURE. Checks an identity like other members do, to find out early why they would refuse it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use x509_parser::time::ASN1Time;

use super::chain::read_chain_lifetime;
use super::{
    CA, CERT, CertificateFault, IdentityError, MEMBER_NAME, Pem, lifetime, node_name, provider,
};

const DAY_S: i64 = 86_400;
/// A member warns this long before its certificate expires, in seconds.
const EXPIRY_WARNING_S_MAX: i64 = 30 * DAY_S;
/// It warns only within this last percentage of the validity. Automatic issuers renew when a third
/// is left, so their short certificates cause no warning.
const EXPIRY_WARNING_PERCENT: i64 = 25;

/// Returns a sentence for each fault, with the file and the remedy.
pub(super) fn faults(pem: &Pem, name: &str, now: Duration) -> Vec<String> {
    match refusals(pem, name, UnixTime::since_unix_epoch(now)) {
        Ok(found) => found.into_iter().collect(),
        Err(error) => vec![error.to_string()],
    }
}

/// Why members that trust `authorities` refuse `certificate` at the time `now`, if they do.
pub fn find_issuing_fault(
    certificate: &CertificateDer<'_>,
    authorities: Vec<CertificateDer<'_>>,
    now: Duration,
) -> Option<String> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    let Some(callers) = build_caller_verifier(roots.into()) else {
        return Some("the CA's certificate cannot be used".to_owned());
    };
    let verified = callers.verify_client_cert(certificate, &[], UnixTime::since_unix_epoch(now));
    verified.err().map(|error| error.to_string())
}

fn build_caller_verifier(roots: Arc<rustls::RootCertStore>) -> Option<Arc<dyn ClientCertVerifier>> {
    WebPkiClientVerifier::builder_with_provider(roots, provider()).build().ok()
}

fn refusals(pem: &Pem, name: &str, now: UnixTime) -> Result<BTreeSet<String>, IdentityError> {
    let roots = pem.roots()?;
    let chain = pem.chain()?;
    let Some((leaf, intermediates)) = chain.split_first() else { return Ok(BTreeSet::new()) };
    let callers = build_caller_verifier(roots.clone()).ok_or_else(|| pem.invalid_ca())?;
    let servers = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
    let servers = servers.map_err(|_| pem.invalid_ca())?;
    let dates = describe_wrong_dates(&chain, now.as_secs());
    let mut found = BTreeSet::new();
    let mut note = |refused: Option<rustls::Error>, expected: &str| {
        found.extend(
            refused.map(|error| describe_fault(pem, dates.as_deref(), &error, expected, name)),
        );
    };
    note(callers.verify_client_cert(leaf, intermediates, now).err(), "");
    for expected in [node_name(name), MEMBER_NAME.to_owned()] {
        let Ok(server) = ServerName::try_from(expected.clone()) else { continue };
        note(servers.verify_server_cert(leaf, intermediates, &server, &[], now).err(), &expected);
    }
    Ok(found)
}

fn describe_fault(
    pem: &Pem,
    dates: Option<&str>,
    error: &rustls::Error,
    expected: &str,
    name: &str,
) -> String {
    let cert = pem.cert.path().display();
    let ca = pem.ca.path().display();
    let reason = match error {
        rustls::Error::InvalidCertificate(error) => CertificateFault::from_error(error),
        _ => CertificateFault::Other,
    };
    match reason {
        CertificateFault::Authority => format!(
            "{CERT} {cert} was not issued by the authority in {CA} {ca}; give both files of the same \
             cluster"
        ),
        CertificateFault::Dates => {
            let higher = "has an issuer that has expired or is not valid yet; renew the chain";
            format!("{CERT} {cert} {}", dates.unwrap_or(higher))
        }
        CertificateFault::Name => format!(
            "{CERT} {cert} does not have the name {expected}; issue it for that name, or correct \
             node.name, which is {name:?}"
        ),
        CertificateFault::Purpose => {
            format!("{CERT} {cert} is not for servers and clients both; issue it for both usages")
        }
        _ => format!("{CERT} {cert} {}; issue it again", reason.description()),
    }
}

/// Why a chain is not valid at `now_s`, with the remedy. The text follows the name of its file.
pub(super) fn describe_wrong_dates(chain: &[CertificateDer<'_>], now_s: u64) -> Option<String> {
    let now_s = i64::try_from(now_s).unwrap_or(i64::MAX);
    let is_wrong = |(from_s, to_s): &(i64, i64)| !(*from_s..=*to_s).contains(&now_s);
    let (subject, remedy, validity) = match lifetime(chain.first()?).filter(is_wrong) {
        Some(own) => ("", "issue it again", own),
        None => {
            ("has an issuer that ", "renew the chain", read_chain_lifetime(chain).filter(is_wrong)?)
        }
    };
    let state = if now_s > validity.1 { "has expired" } else { "is not valid yet" };
    let dates = format_validity(validity)?;
    Some(format!("{subject}{state} (valid {dates}); {remedy}, or correct this machine's clock"))
}

/// Formats the validity of a certificate.
pub fn format_validity((from_s, to_s): (i64, i64)) -> Option<String> {
    let shown = |at_s| ASN1Time::from_timestamp(at_s).ok();
    Some(format!("from {} to {}", shown(from_s)?, shown(to_s)?))
}

/// A warning about a certificate that is still valid at `now_s`, but expires soon. The text follows
/// the name of its file, and changes once per day.
pub(super) fn describe_near_expiry((from_s, to_s): (i64, i64), now_s: u64) -> Option<String> {
    let left_s = to_s.saturating_sub(i64::try_from(now_s).ok()?);
    let warning_s = ((to_s - from_s) * EXPIRY_WARNING_PERCENT / 100).min(EXPIRY_WARNING_S_MAX);
    if !(0..warning_s).contains(&left_s) {
        return None;
    }
    let left = match left_s / DAY_S {
        0 => "a day".to_owned(),
        days => format!("{} days", days + 1),
    };
    let date = ASN1Time::from_timestamp(to_s).ok()?;
    Some(format!("expires within {left}, on {date}; renew it, or other members will refuse it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_announced_weeks_ahead_but_not_before_an_automatic_renewal() {
        let warn = |valid_days: i64, left_days: i64| {
            let now_s = (valid_days - left_days) * DAY_S + 1;
            describe_near_expiry((0, valid_days * DAY_S), now_s.unsigned_abs())
        };
        assert!(warn(365, 30).unwrap().starts_with("expires within 30 days, on Jan  1"));
        assert!(warn(365, 1).unwrap().starts_with("expires within a day"));
        assert!(warn(90, 22).is_some());
        for (valid_days, left_days) in [(365, 31), (90, 29), (3, 1), (365, 0)] {
            assert_eq!(warn(valid_days, left_days), None, "{left_days} of {valid_days}");
        }
    }
}
