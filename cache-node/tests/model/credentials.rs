//! The secrets of a world: how clients present them, how hosts verify them, and which hosts may
//! receive each.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::content::sha256_hex;
use crate::scenario::{CredentialLocation, MockHost, User};
use crate::wire::WireRequest;
use crate::world::World;

/// Every secret that no log may contain begins with this.
pub(crate) const SECRET_MARK: &str = "s3cr3t";
/// A parameter that Shoal knows as a credential only if the site lists it.
pub(crate) const CUSTOM_PARAMETER: &str = "ticket";
/// Every header that carries credentials in some world.
pub(crate) const CREDENTIAL_HEADERS: [&str; 5] =
    ["authorization", "cookie", "x-api-key", "x-forwarded-user", "x-forwarded-for"];
/// The site's account name and key ID.
const ACCOUNT: &str = "siteaccount";

impl World {
    fn make_secret(&self, purpose: &str) -> String {
        format!("{SECRET_MARK}-{purpose}-seed{}-run{}", self.scenario.seed, self.run)
    }

    /// The token that identifies `user` at `host`. The site gets its token from the token host.
    pub(crate) fn token(&self, user: User, host: MockHost) -> String {
        let token = self.make_secret(&format!("{}-{}", user.name(), host.name()));
        let unlisted = self.scenario.credential_location
            == CredentialLocation::Parameter(CUSTOM_PARAMETER)
            && !self.scenario.sets("credential_parameters");
        // The access log cannot know that an unlisted parameter is secret.
        if unlisted { token.replace(SECRET_MARK, "unlisted") } else { token }
    }

    pub(crate) fn site_password(&self) -> String {
        self.make_secret("password")
    }

    /// The password as `Authorization: Basic` carries it.
    pub(crate) fn site_basic(&self) -> String {
        encode_base64(format!("{ACCOUNT}:{}", self.site_password()).as_bytes())
    }

    pub(crate) fn session_token(&self) -> String {
        self.make_secret("session")
    }

    pub(crate) fn store_signature(&self) -> String {
        self.make_secret("signature")
    }

    /// A secret that clients send in places that the access log might record.
    pub(crate) fn logged_secret(&self) -> String {
        self.make_secret("logged")
    }

    /// The content of the site's file in `node.secrets_dir`.
    pub(crate) fn secret_file(&self) -> String {
        let password = self.site_password();
        if self.scenario.sets("scheme = \"bearer\"") {
            password
        } else if self.scenario.sets("scheme = \"s3\"") {
            format!("{ACCOUNT}:{password}:{}", self.session_token())
        } else {
            format!("{ACCOUNT}:{password}")
        }
    }

    /// The address that a user's connections come from.
    pub(crate) fn client_address(&self, user: User) -> Ipv4Addr {
        run_address(120 + user as u8, self.run)
    }

    /// Stands in for AWS Signature Version 4, and covers the same parts of a request.
    fn sign(&self, user: User, request: &WireRequest, with_range: bool) -> String {
        let range = if with_range { request.headers.get("range") } else { None };
        let key = self.token(user, MockHost::Origin);
        let text = format!("{key} {} {} {range:?}", request.method, request.path());
        format!("{key}-{}", &sha256_hex(text.as_bytes())[..16])
    }

    /// Adds a user's credentials for that host. A signature covers `signed`.
    pub(crate) fn add_credentials(
        &self,
        request: &mut WireRequest,
        user: User,
        host: MockHost,
        signed: &WireRequest,
    ) {
        if user == User::Anonymous {
            return;
        }
        let token = self.token(user, host);
        let scope = format!("{}/20260101/us-east-1/s3/aws4_request", user.name());
        match self.scenario.credential_location {
            CredentialLocation::Bearer => {
                request.headers.set("authorization", format!("Bearer {token}"))
            }
            CredentialLocation::Cookie => request.headers.set("cookie", format!("session={token}")),
            CredentialLocation::Header(name) => request.headers.set(name, token),
            CredentialLocation::Parameter(name) => {
                request.add_parameter(&format!("{name}={token}"))
            }
            CredentialLocation::Address => {}
            CredentialLocation::Signature => {
                let names = if signed.headers.has("range") { "host;range" } else { "host" };
                let signature = self.sign(user, signed, true);
                let parts = format!("Credential={scope}, SignedHeaders={names}");
                let value = format!("AWS4-HMAC-SHA256 {parts}, Signature={signature}");
                request.headers.set("authorization", value);
            }
            CredentialLocation::Presigned => request.add_parameter(&format!(
                "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={}&X-Amz-Expires=600\
                 &X-Amz-SignedHeaders=host&X-Amz-Signature={}",
                scope.replace('/', "%2F"),
                self.sign(user, signed, false),
            )),
        }
    }

    /// Whether a request has the site's credentials in any form.
    pub(crate) fn is_from_site(&self, request: &WireRequest) -> bool {
        request.headers.get("authorization").is_some_and(|value| {
            let token = self.token(User::Site, MockHost::Origin);
            let forms = [self.site_password(), self.site_basic(), token, ACCOUNT.to_owned()];
            forms.iter().any(|form| value.contains(form))
        })
    }

    /// Returns the user that `host` authenticates the sender as. Invalid credentials count as
    /// anonymous.
    pub(crate) fn identify(&self, host: MockHost, request: &WireRequest) -> User {
        if self.is_from_site(request) {
            return User::Site;
        }
        let presented = match self.scenario.credential_location {
            CredentialLocation::Bearer | CredentialLocation::Signature => {
                request.headers.get("authorization")
            }
            CredentialLocation::Cookie => request.headers.get("cookie"),
            CredentialLocation::Header(name) => request.headers.get(name),
            CredentialLocation::Parameter(name) => request.parameter(name),
            CredentialLocation::Address => request.headers.get("x-forwarded-for"),
            CredentialLocation::Presigned => request.parameter("X-Amz-Signature"),
        };
        let Some(presented) = presented else { return User::Anonymous };
        let expected = |user| match self.scenario.credential_location {
            CredentialLocation::Address => self.client_address(user).to_string(),
            CredentialLocation::Signature | CredentialLocation::Presigned => {
                self.sign(user, request, presented.contains("host;range"))
            }
            _ => self.token(user, host),
        };
        let mut users = User::CLIENTS.into_iter();
        users.find(|user| presented.ends_with(&expected(*user))).unwrap_or(User::Anonymous)
    }
}

/// A number that no other run of this process has.
pub(crate) fn next_run() -> u32 {
    static RUNS: AtomicU32 = AtomicU32::new(1);
    RUNS.fetch_add(1, Ordering::Relaxed)
}

/// A loopback address that no other run uses, so that a late request cannot reach another world.
pub(crate) fn run_address(network: u8, run: u32) -> Ipv4Addr {
    Ipv4Addr::new(127, network, (run / 250 % 250) as u8, (run % 250 + 1) as u8)
}

fn encode_base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for group in bytes.chunks(3) {
        let bits = group.iter().fold(0, |bits, byte| bits << 8 | usize::from(*byte));
        let bits = bits << (8 * (3 - group.len()));
        let digit = |at: usize| char::from(DIGITS[bits >> (18 - 6 * at) & 63]);
        text.extend((0..4).map(|at| if at <= group.len() { digit(at) } else { '=' }));
    }
    text
}
