//! Tests what `shoal node --check` reports about the certificates in `edge.tls.dir`.

use std::fs;

use super::pages::CommandOutput;
use super::{ConfigFolder, EX_USAGE};

/// Returns a certificate that expires in `year`, and its key. Without a host, it is a CA certificate.
fn issue(host: Option<&str>, year: i32) -> (String, String) {
    let names: Vec<String> = host.into_iter().map(str::to_owned).collect();
    let mut params = rcgen::CertificateParams::new(names).unwrap();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    if host.is_none() {
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    }
    let key = rcgen::KeyPair::generate().unwrap();
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// Checks a directory with `files`. Those called `default.*` are `edge.tls.cert` and its key.
fn check(files: &[(&str, &String)]) -> CommandOutput {
    let folder = ConfigFolder::new();
    let directory = folder.0.path().join("tls");
    let mut flags = vec![format!("--edge-tls-dir={}", directory.display())];
    for (name, text) in files {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        if let Some((_, part)) = name.split_once("default.") {
            flags.push(format!("--edge-tls-{part}={}", path.display()));
        }
    }
    folder.check(&flags.iter().map(String::as_str).collect::<Vec<_>>(), &[])
}

#[test]
fn certificates_are_paired_with_their_keys_in_any_layout() {
    let (cert, key) = issue(Some("a.test"), 4000);
    let (ca, ca_key) = issue(None, 4000);
    let (old, old_key) = issue(Some("a.test"), 2001);
    let (_, account) = issue(None, 4000);
    let (by_address, address_key) = issue(Some("192.0.2.1"), 4000);
    let chain = format!("{cert}{ca}");
    let reversed = format!("{ca}{cert}");
    let combined = format!("{key}{chain}");
    let dropped = issue(Some("dropped.test"), 2001);
    // The first file of each layout is the one to serve.
    for files in [
        vec![("haproxy.pem", &combined)],
        vec![("mkcert.pem", &cert), ("mkcert-key.pem", &key)],
        vec![("a.pem", &reversed), ("a.key", &key), ("ca.pem", &ca), ("ca.key", &ca_key)],
        vec![("certificates/caddy/a/a.crt", &chain), ("certificates/caddy/a/a.key", &key)],
        vec![
            ("a_ecc/fullchain.cer", &chain),
            ("a_ecc/a.cer", &cert),
            ("a_ecc/a.key", &key),
            ("ca/acme/directory/account.key", &account),
        ],
        vec![
            ("archive/a/fullchain2.pem", &chain),
            ("archive/a/privkey2.pem", &key),
            ("archive/a/fullchain1.pem", &old),
            ("archive/a/privkey1.pem", &old_key),
        ],
        vec![
            ("live/a/fullchain.pem", &chain),
            ("live/a/privkey.pem", &key),
            ("archive/a/fullchain1.pem", &dropped.0),
            ("archive/a/privkey1.pem", &dropped.1),
        ],
        vec![("default.cert", &reversed), ("../default.key", &key)],
        vec![("a.pem", &combined), ("default.cert", &by_address), ("default.key", &address_key)],
    ] {
        let CommandOutput { code, output, errors } = check(&files);
        assert_eq!(code, Some(0), "{errors}");
        assert!(output.contains(&format!("{} for a.test, valid from", files[0].0)), "{output}");
        assert_eq!(output.matches(" for a.test").count(), 1, "{output}");
        assert!(output.contains("0.0.0.0:8443"), "{output}");
    }
}

#[test]
fn unusable_certificates_are_named_with_their_cause() {
    let (cert, key) = issue(Some("a.test"), 4000);
    let (ca, ca_key) = issue(None, 4000);
    let (old, old_key) = issue(Some("a.test"), 2001);
    let good = issue(Some("b.test"), 4000);
    let joined = format!("{}{ca}", cert.trim_end());
    for (mut files, expected, cause) in [
        (vec![("a.crt", &cert)], EX_USAGE, "a.crt is not served"),
        (vec![("a/tls.crt", &cert), ("a/tls.key", &old_key)], EX_USAGE, "tls.crt is not served"),
        (vec![("a.key", &key)], EX_USAGE, "a.key is not used"),
        (vec![("a.crt", &joined), ("a.key", &key)], EX_USAGE, "no line break"),
        (vec![("a.crt", &old), ("a.key", &old_key)], EX_USAGE, "a.crt has expired (valid from"),
        (vec![("a.crt", &ca), ("a.key", &ca_key)], 0, "a.crt has no DNS name"),
    ] {
        files.extend([("b.crt", &good.0), ("b.key", &good.1)]);
        let CommandOutput { code, output, errors } = check(&files);
        assert_eq!(code, Some(expected), "{cause}: {errors}");
        assert!(errors.contains(cause) || output.contains(cause), "{cause}: {errors}{output}");
        assert!(output.contains("b.crt for b.test"), "{output}");
        assert_eq!(output.contains("the configuration is valid"), expected == 0, "{output}");
        assert!(errors.lines().all(|line| line.matches(" is not ").count() <= 1), "{errors}");
    }
}

/// Returns a certificate, its intermediate and its root, which expire in `years`, and its key.
fn issue_chain(years: [i32; 3]) -> ([String; 3], String) {
    let parties = [0_usize, 1, 2].map(|level| {
        let names = if level == 0 { vec!["a.test".to_owned()] } else { Vec::new() };
        let mut params = rcgen::CertificateParams::new(names).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, format!("level {level}"));
        params.not_after = rcgen::date_time_ymd(years[level], 1, 1);
        (params, rcgen::KeyPair::generate().unwrap())
    });
    let chain = [(0_usize, 1_usize), (1, 2), (2, 2)].map(|(own, issuer)| {
        let issuer = rcgen::Issuer::from_params(&parties[issuer].0, &parties[issuer].1);
        parties[own].0.signed_by(&parties[own].1, &issuer).unwrap().pem()
    });
    (chain, parties[0].1.serialize_pem())
}

#[test]
fn an_expired_or_separate_intermediate_is_named() {
    for (years, code) in [([4000, 2001, 4000], EX_USAGE), ([4000, 4000, 2001], 0)] {
        let (chain, key) = issue_chain(years);
        let done = check(&[("full.pem", &chain.concat()), ("a.pem", &chain[0]), ("a.key", &key)]);
        assert_eq!(done.code, Some(code), "{}", done.errors);
        assert_eq!(done.errors.contains("full.pem has an issuer that has expired"), code != 0);
        assert!(!done.output.contains("lacks its"), "{}", done.output);
    }
    let (chain, key) = issue_chain([4000; 3]);
    let text = check(&[("a.crt", &chain[0]), ("bundle.crt", &chain[1]), ("a.key", &key)]).output;
    assert!(text.contains("a.crt lacks its intermediate") && text.contains("bundle.crt"), "{text}");
}

#[test]
fn a_dedicated_ca_and_its_key_cause_no_warning() {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
    let pair = rcgen::KeyPair::generate().unwrap();
    let ca = params.self_signed(&pair).unwrap().pem();
    let ca_key = pair.serialize_pem();
    let (cert, key) = issue(Some("a.test"), 4000);
    let done = check(&[("a.crt", &cert), ("a.key", &key), ("ca.crt", &ca), ("ca.key", &ca_key)]);
    assert_eq!(done.code, Some(0), "{}", done.errors);
    assert!(!done.output.contains("has no DNS name"), "{}", done.output);
}
