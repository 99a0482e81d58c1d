//! Builds typed objects from JSON that reads like their manifests.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The object that `manifest` describes. Fields that are null are left out.
pub(super) fn object<K: Default + DeserializeOwned + Serialize>(manifest: Value) -> K {
    let object = K::deserialize(&manifest).unwrap_or_default();
    // Deserialization ignores misspelt fields, so debug builds check for them.
    debug_assert!(covers(&manifest, &json!(object)), "unknown fields in {manifest}");
    object
}

/// The value, or null if it is empty.
pub(super) fn unless_empty<T: Default + PartialEq + Serialize>(value: &T) -> Option<&T> {
    Some(value).filter(|value| **value != T::default())
}

/// Whether `actual` contains everything in `wanted`. Maps may have further keys; lists must have
/// the same length and order. Nulls and empty lists may be missing.
pub(crate) fn covers(wanted: &Value, actual: &Value) -> bool {
    match (wanted, actual) {
        (Value::Object(wanted), Value::Object(there)) => wanted.iter().all(|(key, value)| {
            let empty = value.is_null() || value.as_array().is_some_and(Vec::is_empty);
            there.get(key).map_or(empty, |there| covers(value, there))
        }),
        (Value::Array(wanted), Value::Array(there)) => {
            wanted.len() == there.len() && wanted.iter().zip(there).all(|(w, t)| covers(w, t))
        }
        _ => wanted == actual,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_added_by_the_server_are_ignored() {
        let wanted = json!({ "spec": { "ports": [{ "port": 80 }] } });
        let actual = json!({ "spec": { "ports": [{ "port": 80, "protocol": "TCP" }], "ip": "x" } });
        assert!(covers(&wanted, &actual));
        for other in [
            json!({ "spec": { "ports": [{ "port": 81 }] } }),
            json!({ "spec": { "ports": [{ "port": 80 }, { "port": 81 }] } }),
            json!({ "spec": {} }),
        ] {
            assert!(!covers(&wanted, &other), "{other}");
        }
        let nobody = json!({ "owners": [] });
        assert!(covers(&nobody, &json!({})) && !covers(&nobody, &json!({ "owners": ["a"] })));
    }
}
