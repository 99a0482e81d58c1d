//! PURE. The contents of the certificates that Shoal issues: those of a cluster's CA and of its
//! members. Callers create and store the keys. All times are in seconds.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose, SanType,
};

use super::{GROUP_SUFFIX, MEMBER_NAME, node_name};

/// How long a CA is valid: longer than everything that it issues.
pub const AUTHORITY_VALID_S: i64 = 10 * 365 * 24 * 3_600;
/// Certificates are backdated by this time, so that members with slow clocks accept them.
pub const CLOCK_SKEW_S: i64 = 3_600;

/// The DNS names in the certificate of the member `name`, or of all members `GROUP-*`.
pub fn member_names(name: &str) -> Vec<String> {
    let mut names = match name.strip_suffix("-*") {
        Some(group) => vec![node_name("*"), format!("{group}{GROUP_SUFFIX}")],
        None => vec![node_name(name)],
    };
    names.extend([MEMBER_NAME, "localhost"].map(str::to_owned));
    names
}

/// Describes a CA that may sign members' certificates, but no further CA.
pub fn authority_params(subject: &str, now_s: i64, valid_s: i64) -> CertificateParams {
    let mut params = common_params(subject, now_s, valid_s);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Describes the certificate that a member uses both as a server and as a client.
///
/// # Errors
/// When a certificate cannot contain the name.
pub fn member_params(
    name: &str,
    now_s: i64,
    valid_s: i64,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = common_params(name, now_s, valid_s);
    for dns_name in member_names(name) {
        params.subject_alt_names.push(SanType::DnsName(dns_name.try_into()?));
    }
    params.subject_alt_names.push(SanType::IpAddress(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn common_params(subject: &str, now_s: i64, valid_s: i64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let seconds = |s: i64| Duration::from_secs(u64::try_from(s).unwrap_or_default());
    params.not_before = epoch + seconds(now_s - CLOCK_SKEW_S);
    params.not_after = epoch + seconds(now_s + valid_s);
    params
}
