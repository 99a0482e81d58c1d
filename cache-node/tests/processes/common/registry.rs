//! The token server and the access rules of a scripted registry. A test's script serves the content.

use data_encoding::{BASE64, HEXLOWER};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::ScriptedRequest;

/// Returns the digest by which a registry addresses these bytes.
pub(crate) fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", HEXLOWER.encode(&Sha256::digest(bytes)))
}

/// A registry that requires a token for every request. Tokens are in lower case, and a client may
/// append to one to appear as another client with the same rights.
pub(crate) struct ScriptedRegistry {
    /// The token that anybody gets. It grants access to public repositories.
    pub(crate) guest_token: &'static str,
    /// The token that `login` gets. It grants access to all repositories.
    pub(crate) member_token: &'static str,
    /// The member's `user:password`.
    pub(crate) login: &'static str,
    pub(crate) token_lifetime_s: u64,
    pub(crate) is_token_server_down: bool,
}

impl Default for ScriptedRegistry {
    fn default() -> Self {
        Self {
            guest_token: "guest",
            member_token: "member",
            login: "ann:secret",
            token_lifetime_s: 60,
            is_token_server_down: false,
        }
    }
}

impl ScriptedRegistry {
    /// A registry that accepts only `token`. With a `login`, nobody else gets that token.
    pub(crate) fn with_token(token: &'static str, login: Option<&'static str>) -> Self {
        let registry = Self { member_token: token, ..Self::default() };
        match login {
            Some(login) => Self { login, ..registry },
            None => Self { guest_token: token, ..registry },
        }
    }

    /// Returns the status, header lines and body of a token or a challenge; `None` if the request may
    /// read its repository.
    pub(crate) fn intercept(
        &self,
        request: &ScriptedRequest,
        is_public: bool,
    ) -> Option<(u16, String, Vec<u8>)> {
        let sent = request.header("authorization");
        if request.target.starts_with("/token") {
            let basic = format!("basic {}", BASE64.encode(self.login.as_bytes()));
            let is_member = sent.eq_ignore_ascii_case(&basic);
            let token = if is_member { self.member_token } else { self.guest_token };
            let body = json!({ "token": token, "expires_in": self.token_lifetime_s }).to_string();
            let status = if self.is_token_server_down { 503 } else { 200 };
            return Some((status, "Content-Type: application/json".to_owned(), body.into_bytes()));
        }
        let has_token = |token: &str| sent.starts_with(&format!("bearer {token}"));
        if has_token(self.member_token) || (is_public && has_token(self.guest_token)) {
            return None;
        }
        let realm = format!("http://{}/token", request.header("host"));
        Some((401, format!("WWW-Authenticate: Bearer realm=\"{realm}\",service=\"r\""), Vec::new()))
    }
}
