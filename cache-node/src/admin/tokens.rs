//! PURE. Tokens for control calls, and their scopes.
//!
//! Invariants: only the SHA-256 of a secret is kept. A secret is compared with every token, in
//! constant time, even after a match. Without tokens, nothing is allowed.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};
use shoal_base::text::suggest::nearest;
use shoal_http::message::chain::{RegionProof, derive_region_proof};

/// Shortest secret in bytes: 128 bits in hexadecimal.
pub const SECRET_BYTES_MIN: usize = 32;
/// Longest secret, in bytes.
pub const SECRET_BYTES_MAX: usize = 512;
/// Most tokens per member.
pub const TOKENS_MAX: usize = 256;
/// Most scopes per token.
pub const SCOPES_MAX: usize = 64;

/// What a token can allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verb {
    /// Purges; can be limited to a site, and to a path prefix.
    Purge,
    /// Changes of the tier's membership.
    Members,
    /// Checks of the index.
    Verify,
    /// Draining of a node.
    Drain,
    /// Recovery from the loss of a majority.
    Recover,
    /// Changes of sites; can be limited to one site.
    Sites,
    /// Prefetches and pins; can be limited to a site, and for prefetches to a path prefix.
    Prefetch,
    /// Reads of information that is not secret within the organisation, such as the list of
    /// members.
    Read,
    /// Following a site's purges as one of its regions; can be limited to one site.
    Follow,
}

impl Verb {
    /// All verbs with their names in scopes, in declaration order.
    const ALL: [(Self, &'static str); 9] = [
        (Self::Purge, "purge"),
        (Self::Members, "members"),
        (Self::Verify, "verify"),
        (Self::Drain, "drain"),
        (Self::Recover, "recover"),
        (Self::Sites, "sites"),
        (Self::Prefetch, "prefetch"),
        (Self::Read, "read"),
        (Self::Follow, "follow"),
    ];

    /// Name in scopes.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// One permission: `purge`, `purge:site=docs`, `purge:site=docs:prefix=/a/`, `sites:site=docs`, or
/// `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenScope {
    /// The verb; `None` for all.
    verb: Option<Verb>,
    /// Only for this site.
    site: Option<String>,
    /// Only for paths under this prefix, which ends in `/`.
    prefix: Option<String>,
}

/// What a call affects, for limited scopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    /// Not a single site.
    Everything,
    /// A whole site, or a part without a path.
    Site(&'a str),
    /// The paths of a site that equal this one or begin with it.
    Path(&'a str, &'a str),
}

impl TokenScope {
    /// The scope that allows everything.
    pub const EVERYTHING: &'static str = "*";

    fn allows(&self, verb: Verb, target: Target<'_>) -> bool {
        let (site, path) = match target {
            Target::Everything => (None, None),
            Target::Site(site) => (Some(site), None),
            Target::Path(site, path) => (Some(site), Some(path)),
        };
        let in_site = self.site.as_deref().is_none_or(|own| site == Some(own));
        let is_under = |own: &str| path.is_some_and(|path| path.starts_with(own));
        let in_prefix = self.prefix.as_deref().is_none_or(is_under);
        self.verb.is_none_or(|own| own == verb) && in_site && in_prefix
    }
}

impl FromStr for TokenScope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == Self::EVERYTHING {
            return Ok(Self { verb: None, site: None, prefix: None });
        }
        let (word, limits) = text.split_once(':').map_or((text, None), |(w, l)| (w, Some(l)));
        let Some((verb, _)) = Verb::ALL.into_iter().find(|(_, name)| *name == word) else {
            let known = Verb::ALL.map(|(_, name)| name);
            return Err(match nearest(word, known) {
                Some(near) => format!("did you mean {near:?}?"),
                None => format!("expected one of {}, or \"*\"", known.join(", ")),
            });
        };
        let Some(limits) = limits else {
            return Ok(Self { verb: Some(verb), site: None, prefix: None });
        };
        let expected = match verb {
            Verb::Purge | Verb::Prefetch => format!(
                "expected \"{word}:site=NAME\" or \"{word}:site=NAME:prefix=/PATH/\"; the prefix \
                 begins and ends with '/'"
            ),
            Verb::Sites | Verb::Follow => format!("expected \"{word}:site=NAME\""),
            _ => {
                let can = "only \"purge\", \"sites\", \"prefetch\" and \"follow\" can be limited to a site";
                return Err(format!("expected no limit: {can}"));
            }
        };
        let site = limits.strip_prefix("site=").unwrap_or_default();
        let (site, prefix) = match site.split_once(":prefix=") {
            Some((site, prefix)) if matches!(verb, Verb::Purge | Verb::Prefetch) => {
                (site, Some(prefix.to_owned()))
            }
            _ => (site, None),
        };
        let is_prefix = |prefix: &String| prefix.starts_with('/') && prefix.ends_with('/');
        if site.is_empty() || site.contains(':') || !prefix.as_ref().is_none_or(is_prefix) {
            return Err(expected);
        }
        Ok(Self { verb: Some(verb), site: Some(site.to_owned()), prefix })
    }
}

impl fmt::Display for TokenScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.verb.map_or(Self::EVERYTHING, Verb::name))?;
        if let Some(site) = &self.site {
            write!(f, ":site={site}")?;
        }
        if let Some(prefix) = &self.prefix {
            write!(f, ":prefix={prefix}")?;
        }
        Ok(())
    }
}

/// A secret's SHA-256.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretHash(blake3::Hash);

impl SecretHash {
    /// The hash of `secret`.
    pub fn from_secret(secret: &[u8]) -> Self {
        Self(blake3::Hash::from_bytes(Sha256::digest(secret).into()))
    }

    /// A hash in 64 hexadecimal digits, as `sha256sum` prints it.
    pub fn from_hex(text: &str) -> Option<Self> {
        // This type is used for its comparison in constant time.
        blake3::Hash::from_hex(text.trim()).ok().map(Self)
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(..)")
    }
}

/// A configured token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Name of the caller, for logs.
    pub name: String,
    /// Hash of the secret.
    pub secret: SecretHash,
    /// What it allows.
    pub scopes: Vec<TokenScope>,
}

impl Token {
    /// Whether any scope is for `verb`, even if it is limited to one site.
    pub fn has_verb(&self, verb: Verb) -> bool {
        self.scopes.iter().any(|scope| scope.verb.is_none_or(|own| own == verb))
    }

    /// Whether `verb` is allowed on `target`.
    pub fn allows(&self, verb: Verb, target: Target<'_>) -> bool {
        self.scopes.iter().any(|scope| scope.allows(verb, target))
    }
}

/// All tokens of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens(Vec<Token>);

impl Tokens {
    /// Creates the set from a list of tokens.
    pub fn new(tokens: Vec<Token>) -> Self {
        Self(tokens)
    }

    /// Whether there are no tokens, so that no call is allowed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The tokens.
    pub fn iter(&self) -> impl Iterator<Item = &Token> {
        self.0.iter()
    }

    /// The token with this `secret`; `None` if it is unknown.
    pub fn caller(&self, secret: &[u8]) -> Option<Token> {
        let hash = SecretHash::from_secret(secret);
        let mut found = None;
        for token in &self.0 {
            if token.secret == hash {
                found = Some(token);
            }
        }
        found.cloned()
    }

    /// The token whose secret a region has proved to know.
    pub fn find_by_proof(&self, proof: RegionProof) -> Option<Token> {
        let is_proved = |token: &&Token| derive_region_proof(token.secret.0.as_bytes()) == proof;
        self.0.iter().filter(is_proved).fold(None, |_, token| Some(token)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn caller(scopes: &[&str]) -> Token {
        let scopes = scopes.iter().map(|scope| scope.parse().unwrap()).collect();
        Token { name: "ci".into(), secret: SecretHash::from_secret(b"secret"), scopes }
    }

    #[test]
    fn secret_matches_only_its_own_token() {
        let token = |name: &str, secret: &str| Token {
            name: name.into(),
            secret: SecretHash::from_secret(secret.as_bytes()),
            scopes: vec![],
        };
        let tokens = Tokens::new(vec![token("a", "first"), token("b", "second")]);
        assert_eq!(tokens.caller(b"second").unwrap().name, "b");
        assert_eq!(tokens.caller(b"Second"), None);
        assert_eq!(tokens.caller(b""), None);
        assert_eq!(Tokens::default().caller(b"first"), None);
        // `printf abc | sha256sum`
        let abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(SecretHash::from_hex(abc), Some(SecretHash::from_secret(b"abc")));
        assert!(!format!("{tokens:?}").contains("ba78"));
    }

    #[test]
    fn scopes_are_limited_by_verb_site_and_prefix() {
        let of_site = caller(&["purge:site=docs"]);
        assert!(of_site.has_verb(Verb::Purge) && !of_site.has_verb(Verb::Recover));
        assert!(of_site.allows(Verb::Purge, Target::Site("docs")));
        assert!(of_site.allows(Verb::Purge, Target::Path("docs", "/a/b")));
        assert!(!of_site.allows(Verb::Purge, Target::Site("apt")));
        assert!(!of_site.allows(Verb::Purge, Target::Everything));
        let of_prefix = caller(&["purge:site=docs:prefix=/a/"]);
        assert!(of_prefix.allows(Verb::Purge, Target::Path("docs", "/a/b")));
        for path in ["/a", "/ab", "/", "/b/a/"] {
            assert!(!of_prefix.allows(Verb::Purge, Target::Path("docs", path)), "{path}");
        }
        assert!(!of_prefix.allows(Verb::Purge, Target::Site("docs")));
        let both = caller(&["read", "purge"]);
        assert!(
            both.allows(Verb::Purge, Target::Everything)
                && both.allows(Verb::Read, Target::Everything)
        );
        assert!(!both.has_verb(Verb::Members));
        let editor = caller(&["sites:site=docs"]);
        assert!(editor.allows(Verb::Sites, Target::Site("docs")));
        assert!(!editor.allows(Verb::Sites, Target::Site("apt")));
        assert!(!editor.allows(Verb::Purge, Target::Site("docs")));
        let root = caller(&["*"]);
        assert!(Verb::ALL.into_iter().all(|(verb, _)| root.allows(verb, Target::Everything)));
        assert!(!caller(&[]).has_verb(Verb::Read));
    }

    #[test]
    fn invalid_scope_error_shows_the_expected_form() {
        let refused = |text: &str| text.parse::<TokenScope>().unwrap_err();
        assert!(refused("purg").contains("did you mean \"purge\"?"));
        assert!(refused("everything").contains("expected one of"));
        assert!(refused("recover:site=docs").contains("only \"purge\""));
        assert!(refused("sites:site=a:prefix=/b/").ends_with("\"sites:site=NAME\""));
        for wrong in
            ["purge:", "purge:docs", "purge:site=", "purge:site=a:prefix=b", "purge:site=a:b"]
        {
            assert!(refused(wrong).contains("purge:site=NAME"), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn scopes_read_back_as_written(text in "(\\*|[a-z]{1,8}(:site=[a-z:]{0,5}(:prefix=[/a:]{0,5})?)?)") {
            if let Ok(scope) = text.parse::<TokenScope>() {
                prop_assert_eq!(scope.to_string(), text);
            }
        }
    }
}
