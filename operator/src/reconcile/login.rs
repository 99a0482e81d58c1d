//! Reads the Secret that a pin, prefetch or purge names in `loginSecretName`.
//!
//! Invariants: only a Secret with the label `shoal.dev/login` is sent, because the operator can
//! read Secrets that the object's author cannot. A registry gets only its own entry. No message
//! contains any part of a Secret.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::{Map, Value, json};

use crate::context::{Context, Error, KubeResultExt, Result};
use crate::resources::image_pins::find_registry;
use crate::resources::names;

const PULL_SECRET_KEY: &str = ".dockerconfigjson";
/// The keys of a Secret, each with its key in the control API.
const LOGIN_KEYS: [(&str, &str); 5] = [
    ("username", "user"),
    ("password", "password"),
    ("session", "session"),
    ("region", "region"),
    ("token", "token"),
];

type SecretData = BTreeMap<String, ByteString>;

/// Adds the login for `content`, a list of names, to the body of a call.
pub(super) async fn add_login(
    context: &Context,
    object: &impl ResourceExt,
    secret_name: Option<&str>,
    content: &[&str],
    body: &mut Value,
) -> Result {
    let Some(name) = secret_name else { return Ok(()) };
    let secret = context.api::<Secret>(object).get_opt(name).await.during("read the login")?;
    let secret = secret.filter(|it| it.labels().get(names::LOGIN).is_some_and(|it| it == "true"));
    let login = match secret {
        Some(secret) => select_login(&secret.data.unwrap_or_default(), content),
        None => Err("is missing or lacks the label shoal.dev/login=true; create or label it"),
    };
    let report = |fault| ("LoginSecret", format!("the Secret {name} of loginSecretName {fault}"));
    if let Some(login) = login.map_err(|fault| Error::Report(report(fault)))? {
        body["login"] = login;
    }
    Ok(())
}

/// The one login that a call sends for all its names: PURE.
fn select_login(data: &SecretData, content: &[&str]) -> Result<Option<Value>, &'static str> {
    let mut logins = Vec::new();
    for name in content {
        logins.push(match find_registry(name) {
            Some(registry) => find_registry_login(data, &registry)?,
            None => Some(read_plain_login(data)?),
        });
    }
    logins.dedup();
    match logins.len() {
        0 | 1 => Ok(logins.pop().flatten()),
        _ => Err("has different logins for these names; use one object per upstream"),
    }
}

fn read_plain_login(data: &SecretData) -> Result<Value, &'static str> {
    let field = |(key, field): &(&str, &str)| {
        let text = str::from_utf8(&data.get(*key)?.0).ok()?;
        Some(((*field).to_owned(), json!(text.trim_end_matches(['\r', '\n']))))
    };
    let login: Map<String, Value> = LOGIN_KEYS.iter().filter_map(field).collect();
    if login.contains_key("token") || login.contains_key("password") {
        Ok(Value::Object(login))
    } else {
        Err("has no login; add the key token, or username and password")
    }
}

/// The entry of a pull secret for a registry; `None` if it has none.
fn find_registry_login(data: &SecretData, registry: &str) -> Result<Option<Value>, &'static str> {
    let file = data.get(PULL_SECRET_KEY).and_then(|it| serde_json::from_slice(&it.0).ok());
    let file: Value = file.unwrap_or_default();
    let fault = "has no valid .dockerconfigjson, which images need; create it with \
                 `kubectl create secret docker-registry`";
    let entries = file["auths"].as_object().ok_or(fault)?;
    let mut own = entries.iter().filter(|(key, _)| is_key_of(key, registry));
    Ok(own.find_map(|(_, entry)| parse_entry(entry)))
}

/// Whether a key of a pull secret, which may be a URL, stands for the whole registry.
fn is_key_of(key: &str, registry: &str) -> bool {
    let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let is_hub =
        registry == "docker.io" && matches!(host, "index.docker.io" | "registry-1.docker.io");
    (is_hub || host.eq_ignore_ascii_case(registry))
        && matches!(path.trim_end_matches('/'), "" | "v1" | "v2")
}

fn parse_entry(entry: &Value) -> Option<Value> {
    // `ByteString` decodes base64.
    let pair = serde_json::from_value::<ByteString>(entry["auth"].clone()).unwrap_or_default().0;
    let pair = str::from_utf8(&pair).ok().and_then(|pair| pair.split_once(':'));
    let (user, password) =
        pair.or_else(|| entry["username"].as_str().zip(entry["password"].as_str()))?;
    Some(json!({ "user": user, "password": password }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(key: &str, text: &str) -> SecretData {
        [(key.to_owned(), ByteString(text.into()))].into()
    }

    #[test]
    fn login_reaches_only_its_own_upstream() {
        let file = json!({ "auths": {
            "https://index.docker.io/v1/": { "auth": ByteString(b"hub:1:2".to_vec()) },
            "one.test": { "username": "one", "password": "2" },
            "two.test/team": { "username": "team", "password": "3" },
        }});
        let pull = data(PULL_SECRET_KEY, &file.to_string());
        let login = |user, password| Ok(Some(json!({ "user": user, "password": password })));
        assert_eq!(select_login(&pull, &["image:nginx", "image:a/b"]), login("hub", "1:2"));
        assert_eq!(select_login(&pull, &["image:one.test/a"]), login("one", "2"));
        for other in ["image:one.test:5000/a", "image:two.test/other/a", "image:three.test/a"] {
            assert_eq!(select_login(&pull, &[other]), Ok(None), "{other}");
        }
        assert!(select_login(&pull, &["image:nginx", "image:three.test/a"]).is_err());
        assert!(select_login(&pull, &["model:a/b"]).is_err());

        let token = data("token", "t\n");
        assert_eq!(select_login(&token, &["model:a/b"]), Ok(Some(json!({ "token": "t" }))));
        assert!(select_login(&token, &["image:nginx"]).is_err());
    }
}
