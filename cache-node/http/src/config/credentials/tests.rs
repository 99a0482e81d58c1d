//! Tests which credentials are valid, and which requests get them.

use super::*;

fn config(scheme: Scheme, secret: &str, everyone_may_read: bool) -> CredentialsConfig {
    CredentialsConfig { scheme, secret: secret.to_owned(), everyone_may_read, ..Default::default() }
}

#[test]
fn credentials_require_exactly_one_access_setting() {
    use Scheme::{Basic, Registry};
    let read =
        |scheme, secret, access, open| read_credentials(&config(scheme, secret, open), access);
    let neither = read(Basic, "hub", Access::Shared, false).unwrap_err().1;
    assert!(neither.contains("access = \"origin\"") && neither.contains("everyone_may_read"));
    assert!(read(Basic, "hub", Access::Origin, true).unwrap_err().1.contains("choose one"));
    assert!(read(Basic, "hub", Access::Origin, false).is_ok());
    assert!(read(Basic, "hub", Access::Shared, true).is_ok());
    assert!(read(Registry, "", Access::Shared, false).is_ok(), "anonymous: nothing private");
    assert!(read(Basic, "", Access::Shared, true).is_err());
    assert!(read(Scheme::None, "hub", Access::Shared, true).is_err());
}

#[test]
fn registries_have_credentials_of_their_own() {
    let read = |registries: &str, more: &str| {
        let text = format!(
            "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n{more}\n\
             registries = [\"ghcr.io\", \"own.test:5000\"]\n[credentials]\n\
             token_hosts = [\"auth.test\"]\nregistries = {{ {registries} }}"
        );
        let sites = crate::site::Sites::new(vec![toml::from_str(&text).unwrap()]);
        sites.map(|sites| sites.get("a").unwrap())
    };
    let origin_access = "access = \"origin\"";
    let site = read("\"GHCR.io\" = \"hub\"", origin_access).unwrap();
    for (target, scheme, secret) in [
        ("/v2/", Scheme::None, ""),
        ("/v2/?ns=ghcr.io", Scheme::Registry, "hub"),
        ("/v2/?ns=own.test:5000", Scheme::None, ""),
    ] {
        let routed = site.clone().for_target(target);
        assert_eq!((routed.credentials.scheme, &*routed.credentials.secret), (scheme, secret));
        assert_eq!(
            routed.credentials.replaces_client_credentials(),
            scheme == Scheme::Registry,
            "{target}"
        );
    }
    for (registries, more, part) in [
        ("\"ghcr.io\" = \"hub\"", "", "say who may read"),
        ("\"quay.io\" = \"hub\"", origin_access, "that the site's registries list"),
        ("\"ghcr.io\" = \"../hub\"", origin_access, "not a path"),
    ] {
        let refused = format!("{:?}", read(registries, more).unwrap_err());
        assert!(refused.contains(part), "{refused}");
    }
}

/// Members of earlier versions refuse unknown keys.
#[test]
fn paths_are_written_only_if_set_and_need_credentials() {
    let mut config = CredentialsConfig::default();
    assert!(!serde_json::to_string(&config).unwrap().contains("paths"));
    config.paths.push("/a/*".to_owned());
    assert!(serde_json::to_string(&config).unwrap().contains("paths"));
    assert!(read_credentials(&config, Access::Origin).unwrap_err().1.contains("scheme"));
}

#[test]
fn secrets_are_named_without_a_path_and_never_shown() {
    for wrong in ["/etc/passwd", "../x", "..", ".", "..data", "a/b", "a b", "me:pass"] {
        let refused = read_credentials(&config(Scheme::S3, wrong, true), Access::Shared);
        let (shown, _) = refused.unwrap_err();
        assert_eq!(shown, "secret", "{wrong}");
    }
    let long = "a".repeat(SECRET_NAME_BYTES_MAX + 1);
    assert!(read_credentials(&config(Scheme::S3, &long, true), Access::Shared).is_err());
    for right in ["hub", "aws-key.txt", "A_1", PULL_SECRET] {
        assert!(read_credentials(&config(Scheme::S3, right, true), Access::Shared).is_ok());
    }
}

/// Read access must not allow writes or deletes with the site's credentials, and a request with
/// its own credentials keeps them.
#[test]
fn site_credentials_apply_only_to_permitted_reads() {
    let open = read_credentials(&config(Scheme::S3, "key", true), Access::Shared).unwrap();
    let origin_access =
        read_credentials(&config(Scheme::S3, "key", false), Access::Origin).unwrap();
    let anonymous = read_credentials(&config(Scheme::Registry, "", false), Access::Origin).unwrap();
    let plain = HeaderMap::new();
    let mut own = HeaderMap::new();
    own.insert(AUTHORIZATION, "Basic eA==".parse().unwrap());
    let signed = "/a?X-Amz-Signature=12&X-Amz-Expires=9";
    // Method, target, headers, body, confirmed; then the result for an open site and for
    // `access = "origin"`.
    for (method, target, headers, has_body, confirmed, applies_if_open, applies_if_origin_access) in [
        (Method::GET, "/a", &plain, false, false, true, false),
        (Method::HEAD, "/a", &plain, false, false, true, false),
        (Method::GET, "/%e9", &plain, false, true, false, false),
        (Method::GET, "/a", &plain, true, true, false, false),
        (Method::PUT, "/a", &plain, false, true, false, false),
        (Method::DELETE, "/a", &plain, false, true, false, false),
        (Method::POST, "/a", &plain, false, true, false, false),
        (Method::GET, "/a", &own, false, false, false, false),
        (Method::GET, "/a", &own, false, true, false, true),
        (Method::GET, signed, &plain, false, false, false, false),
        (Method::GET, signed, &plain, false, true, false, true),
    ] {
        let login = LoginFacts {
            method: &method,
            target,
            headers,
            resource: ResourceKind::Content,
            has_body,
            confirmed,
        };
        assert_eq!(open.applies_to(login), applies_if_open, "{login:?}");
        assert_eq!(origin_access.applies_to(login), applies_if_origin_access, "{login:?}");
        assert!(!Credentials::default().applies_to(login));
        // Requests without credentials get anonymous tokens, and so do their authorisation
        // checks.
        let reads = !has_body && [Method::GET, Method::HEAD].contains(&method);
        let has_own = std::ptr::eq(headers, &own) || target == signed;
        assert_eq!(anonymous.applies_to(login), reads && !has_own, "{login:?}");
    }
}
