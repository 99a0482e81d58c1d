//! PURE. The setting for the query parameters in a site's cache keys.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use serde::de::{Deserialize, Deserializer, Error, SeqAccess, Unexpected, Visitor};

/// The query parameters in the cache key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum QueryConfig {
    /// `all` or `none`.
    Word(QueryKeyword),
    /// Only these parameters.
    Names(Vec<String>),
}

/// All parameters, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum QueryKeyword {
    /// The whole query.
    All,
    /// No parameter.
    None,
}

impl QueryConfig {
    /// The named parameters.
    pub(crate) fn names(&self) -> &[String] {
        match self {
            Self::Word(_) => &[],
            Self::Names(names) => names,
        }
    }
}

impl Default for QueryConfig {
    fn default() -> Self {
        Self::Word(QueryKeyword::All)
    }
}

impl JsonSchema for QueryConfig {
    fn schema_name() -> Cow<'static, str> {
        "QueryConfig".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": ["string", "array"],
            "pattern": "^(all|none)$",
            "items": { "type": "string" },
        })
    }
}

impl<'de> Deserialize<'de> for QueryConfig {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(QueryVisitor)
    }
}

struct QueryVisitor;

impl<'de> Visitor<'de> for QueryVisitor {
    type Value = QueryConfig;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"all\", \"none\", or a list of parameters such as [\"v\", \"lang\"]")
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<QueryConfig, E> {
        match word {
            "all" => Ok(QueryConfig::Word(QueryKeyword::All)),
            "none" => Ok(QueryConfig::Word(QueryKeyword::None)),
            _ => Err(E::invalid_value(Unexpected::Str(word), &self)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut names: A) -> Result<QueryConfig, A::Error> {
        let mut read = Vec::new();
        while let Some(name) = names.next_element()? {
            read.push(name);
        }
        Ok(QueryConfig::Names(read))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn query_setting_is_a_keyword_or_a_list() {
        let read = |value: Value| serde_json::from_value::<QueryConfig>(value);
        for written in [json!("all"), json!("none"), json!([]), json!(["v", "lang"])] {
            let read = read(written.clone()).unwrap();
            assert_eq!(serde_json::to_value(read).unwrap(), written);
        }
        for wrong in [json!("v"), json!("v,lang"), json!(true), json!(null), json!({ "v": 1 })] {
            let error = read(wrong).unwrap_err().to_string();
            assert!(error.contains("or a list of parameters"), "{error}");
        }
    }
}
