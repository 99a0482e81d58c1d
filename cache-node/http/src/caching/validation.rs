//! PURE. Validates a stored response with a client's own request (RFC 9111 section 4.3), and
//! interprets the origin's `304`.
//!
//! The client may have its own copy, identified by `If-None-Match` or `If-Modified-Since`. The
//! request is sent with these conditions unchanged. The stored response's validator is added only
//! if a `304` can then still be attributed to the stored response or to the client's copy.

use http::header::{ETAG, HeaderValue, IF_MODIFIED_SINCE, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName};
use shoal_proto::ObjectHead;

use super::conditional::{self, any_tag, only_tag, stored_tag};

/// Which copies a request's conditions cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValidatedCopies {
    /// Only the client's copy.
    Client,
    /// Only the stored response.
    Stored,
    /// Both, which are different versions.
    Both,
}

/// The copy that a `304` confirms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfirmedCopy {
    /// The stored response, which can be served.
    Stored,
    /// The client's own copy: forward the `304`.
    Client,
    /// Neither, or it is unclear which: the content has to be fetched.
    Unclear,
}

/// The conditions of a request to the origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validation {
    /// The conditional headers, and the client's `Range`.
    pub headers: HeaderMap,
    validated: ValidatedCopies,
}

impl Validation {
    /// Creates the conditions from the client's, adding the validator of `stored` if possible.
    pub fn new(client: &HeaderMap, stored: Option<&ObjectHead>) -> Self {
        let mut headers = client.clone();
        let about = stored.map_or(ValidatedCopies::Client, |stored| {
            add_stored_validator(&mut headers, client, stored)
        });
        Self { headers, validated: about }
    }

    /// Interprets a `304` with these headers.
    pub fn confirms(&self, stored: &ObjectHead, not_modified: &HeaderMap) -> ConfirmedCopy {
        let is_stored = conditional::merge_not_modified(&stored.headers, not_modified).is_some();
        let tag = not_modified.get(ETAG).and_then(|tag| only_tag(tag.as_bytes()));
        // Some servers evaluate only the date, and return an entity-tag that neither copy has.
        let is_listed = any_tag(&self.headers, &IF_NONE_MATCH, |listed| listed.matches_weakly(tag));
        match self.validated {
            ValidatedCopies::Client => ConfirmedCopy::Client,
            ValidatedCopies::Stored if is_stored => ConfirmedCopy::Stored,
            ValidatedCopies::Both if tag.is_some() && is_stored => ConfirmedCopy::Stored,
            ValidatedCopies::Both if tag.is_some() && is_listed => ConfirmedCopy::Client,
            ValidatedCopies::Stored | ValidatedCopies::Both => ConfirmedCopy::Unclear,
        }
    }
}

/// Adds the stored response's validator to the client's conditions, if possible.
fn add_stored_validator(
    headers: &mut HeaderMap,
    client: &HeaderMap,
    stored: &ObjectHead,
) -> ValidatedCopies {
    // The origin evaluates `If-Match` first, so its `304` also confirms that condition.
    if conditional::preconditions(client, stored) == conditional::Preconditions::Failed {
        return ValidatedCopies::Client;
    }
    let stored_validators = conditional::validators(stored);
    let tag = stored_validators.get(IF_NONE_MATCH);
    let since = stored_validators.get(IF_MODIFIED_SINCE);
    match (client.get(IF_NONE_MATCH), client.get(IF_MODIFIED_SINCE)) {
        (None, None) if stored_validators.is_empty() => ValidatedCopies::Client,
        (None, None) => {
            headers.extend(stored_validators);
            ValidatedCopies::Stored
        }
        (Some(named), _) => match tag {
            Some(_) if lists_stored_tag(client, &IF_NONE_MATCH, stored) => {
                // `*` or a list of several tags may match another version.
                if Some(named) == tag && client.get_all(IF_NONE_MATCH).iter().count() == 1 {
                    ValidatedCopies::Stored
                } else {
                    ValidatedCopies::Both
                }
            }
            Some(tag) => {
                let listed = [named.as_bytes(), b", ", tag.as_bytes()].concat();
                let Ok(listed) = HeaderValue::from_bytes(&listed) else {
                    return ValidatedCopies::Client;
                };
                headers.insert(IF_NONE_MATCH, listed);
                ValidatedCopies::Both
            }
            None => ValidatedCopies::Client,
        },
        (None, Some(date)) if Some(date) == since => {
            headers.extend(stored_validators);
            ValidatedCopies::Stored
        }
        (None, Some(_)) => ValidatedCopies::Client,
    }
}

/// Whether the header contains the stored response's entity-tag, by weak comparison.
fn lists_stored_tag(headers: &HeaderMap, name: &HeaderName, stored: &ObjectHead) -> bool {
    any_tag(headers, name, |tag| tag.matches_weakly(stored_tag(stored)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::stored;

    const THEN: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
    const LATER: &str = "Sun, 06 Nov 1994 09:00:00 GMT";

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        let line = |(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        };
        lines.iter().map(line).collect()
    }

    #[test]
    fn client_conditions_are_sent_with_the_stored_validator_if_possible() {
        let both = stored(&[("etag", "\"s\""), ("last-modified", THEN)]);
        for (client, sent, about) in [
            (
                vec![],
                vec![("if-none-match", "\"s\""), ("if-modified-since", THEN)],
                ValidatedCopies::Stored,
            ),
            (
                vec![("if-none-match", "\"c\"")],
                vec![("if-none-match", "\"c\", \"s\"")],
                ValidatedCopies::Both,
            ),
            (
                vec![("if-none-match", "\"s\"")],
                vec![("if-none-match", "\"s\"")],
                ValidatedCopies::Stored,
            ),
            (vec![("if-none-match", "*")], vec![("if-none-match", "*")], ValidatedCopies::Both),
            (
                vec![("if-modified-since", LATER)],
                vec![("if-modified-since", LATER)],
                ValidatedCopies::Client,
            ),
            (
                vec![("if-modified-since", THEN)],
                vec![("if-none-match", "\"s\""), ("if-modified-since", THEN)],
                ValidatedCopies::Stored,
            ),
            (vec![("if-match", "\"c\"")], vec![("if-match", "\"c\"")], ValidatedCopies::Client),
        ] {
            let found = Validation::new(&headers(&client), Some(&both));
            assert_eq!((found.headers, found.validated), (headers(&sent), about), "{client:?}");
        }
        let ranged = headers(&[("range", "bytes=1-2"), ("if-range", "\"c\"")]);
        assert_eq!(Validation::new(&ranged, None).headers, ranged);
    }

    #[test]
    fn a_304_confirms_the_copy_that_it_names() {
        let known = stored(&[("etag", "W/\"s\"")]);
        let confirmed_copy = |client: &[(&'static str, &str)],
                              response: &[(&'static str, &str)]| {
            Validation::new(&headers(client), Some(&known)).confirms(&known, &headers(response))
        };
        let own = [("if-none-match", "\"c\"")];
        assert_eq!(confirmed_copy(&own, &[("etag", "\"s\"")]), ConfirmedCopy::Stored);
        assert_eq!(confirmed_copy(&own, &[("etag", "\"c\"")]), ConfirmedCopy::Client);
        assert_eq!(confirmed_copy(&own, &[]), ConfirmedCopy::Unclear);
        assert_eq!(confirmed_copy(&[], &[]), ConfirmedCopy::Stored);
        assert_eq!(confirmed_copy(&[], &[("etag", "\"new\"")]), ConfirmedCopy::Unclear);
        assert_eq!(confirmed_copy(&own, &[("etag", "\"new\"")]), ConfirmedCopy::Unclear);
        assert_eq!(confirmed_copy(&[("if-modified-since", THEN)], &[]), ConfirmedCopy::Client);
    }
}
