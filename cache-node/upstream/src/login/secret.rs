//! Reads the secrets that sites name, from the one directory that this node's configuration allows.
//!
//! Invariants: no message contains any part of a secret. A changed file is used within
//! [`READ_EVERY_MS`], without a restart or a signal.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use data_encoding::BASE64;
use http::HeaderValue;
use parking_lot::Mutex;
use shoal_base::generations::Generations;
use shoal_base::input::{self, InputError};
use shoal_base::secrets::SecretFile;
use shoal_base::{clock, tasks};
use shoal_http::config::credentials::{Credentials, Scheme};
use shoal_http::config::hosts::HostList;
use shoal_http::site::{HostHeader, OriginUrl, Site};

use super::challenge::port;
use super::pull_secret::PullSecret;
use super::s3::AccessKey;
use crate::Destination;

/// Minimum interval between two reads of a secret's file, in milliseconds.
const READ_EVERY_MS: u64 = 1_000;
/// The suffix of a file next to a secret that lists the only hosts allowed to receive it.
const HOSTS_SUFFIX: &str = ".hosts";
/// Maximum size of a hosts file, in bytes.
const HOSTS_BYTES_MAX: u64 = 64 * 1024;
/// Maximum number of cached secrets per generation.
const SECRETS_MAX: usize = 1_024;

/// How requests of a site are authorised.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Login {
    /// With this `Authorization`.
    Fixed(HeaderValue),
    /// With a registry's tokens, which are requested with this `Authorization`.
    Registry(Option<HeaderValue>),
    /// With a signature.
    Signed(AccessKey),
}

impl Login {
    /// False for a registry's anonymous tokens, which anybody can get.
    pub(super) fn has_secret(&self) -> bool {
        !matches!(self, Self::Registry(None))
    }
}

/// What the file of a secret contains.
#[derive(Clone)]
enum SecretContent {
    One(Login),
    /// A login for each registry.
    ByRegistry(Arc<PullSecret>),
}

/// An entry of a file `NAME.hosts`: `HOST`, `HOST:PORT` or `SCHEME://HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recipient {
    /// `None` allows both `http` and `https`.
    scheme: Option<&'static str>,
    host: HostList,
    /// `None` allows any port.
    port: Option<u16>,
}

impl Recipient {
    pub(super) fn read(entry: &str) -> Option<Self> {
        let (scheme, default_port, authority) = match entry.split_once("://") {
            Some(("https", rest)) => (Some("https"), Some(443), rest.trim_end_matches('/')),
            Some(("http", rest)) => (Some("http"), Some(80), rest.trim_end_matches('/')),
            _ => (None, None, entry),
        };
        let read_host = |host: &str| HostList::read(&[host.to_owned()]).ok();
        if let Some(host) = read_host(authority) {
            return Some(Self { scheme, host, port: default_port });
        }
        let (host, port) = authority.rsplit_once(':')?;
        Some(Self { scheme, host: read_host(host)?, port: Some(port.parse().ok()?) })
    }

    pub(super) fn matches(&self, url: &OriginUrl) -> bool {
        self.host.contains(url.authority.as_str())
            && self.scheme.is_none_or(|scheme| scheme == url.scheme.as_str())
            && self.port.is_none_or(|own| own == port(url))
    }
}

/// A secret, and the only servers that may get it, if its owner has limited them.
type LoadedSecret = (SecretContent, Recipients);
pub(crate) type Recipients = Option<Arc<[Recipient]>>;
type SecretCache = Generations<(Scheme, String), (u64, Result<LoadedSecret, String>), SECRETS_MAX>;

/// The secrets in the node's directory.
#[derive(Default)]
pub(super) struct SecretFolder {
    pub(super) folder: Option<PathBuf>,
    known: Mutex<SecretCache>,
}

impl SecretFolder {
    pub(super) fn new(folder: Option<PathBuf>) -> Self {
        Self { folder, ..Self::default() }
    }

    /// Returns the login from the current content of a site's secret, for a request whose `Host`
    /// is `host`.
    ///
    /// # Errors
    /// When the site cannot use it; the message names the secret, the problem and the
    /// remedy.
    pub(super) async fn login(&self, site: &Site, host: &str) -> Result<Login, String> {
        let Credentials { scheme, secret, .. } = &site.credentials;
        if secret.is_empty() {
            return Ok(Login::Registry(None));
        }
        let (content, recipients) = self.load_cached(*scheme, secret).await?;
        site.origins().try_for_each(|origin| check_listed(&recipients, secret, origin))?;
        check_virtual_host(&recipients, secret, site, host)?;
        match content {
            SecretContent::One(_) if site.credentials.is_for_wildcard && recipients.is_none() => {
                Err(format!(
                    "secret {secret:?} is for a wildcard, so clients could send it to any matching \
                     host; list its hosts in the file {secret}{HOSTS_SUFFIX}, or use a .dockerconfigjson"
                ))
            }
            SecretContent::One(login) => Ok(login),
            SecretContent::ByRegistry(entries) => match (entries.find(site), scheme) {
                (Some(user), Scheme::Registry) => Ok(Login::Registry(Some(user))),
                (Some(user), _) => Ok(Login::Fixed(user)),
                (None, _) => Err(format!(
                    "secret {secret:?} has no user and password for {}; add them to its \"auths\"",
                    site.authority()
                )),
            },
        }
    }

    /// Checks that the owner of the site's secret allows `server` to receive it.
    ///
    /// # Errors
    /// When the file `NAME.hosts` does not list the server, with the remedy.
    pub(super) async fn check_recipient(
        &self,
        site: &Site,
        server: &OriginUrl,
    ) -> Result<(), String> {
        let Credentials { scheme, secret, .. } = &site.credentials;
        if secret.is_empty() {
            return Ok(());
        }
        check_listed(&self.load_cached(*scheme, secret).await?.1, secret, server)
    }

    /// Returns a secret as the value of `Authorization`, for a request whose `Host` is `host`.
    ///
    /// # Errors
    /// As [`SecretFolder::login`].
    pub(super) async fn read_bearer(
        &self,
        secret: &str,
        to: Destination<'_>,
        host: &str,
    ) -> Result<HeaderValue, String> {
        let (content, recipients) = self.load_cached(Scheme::Bearer, secret).await?;
        check_listed(&recipients, secret, to.origin)?;
        check_virtual_host(&recipients, secret, to.site, host)?;
        match content {
            SecretContent::One(Login::Fixed(value)) => Ok(value),
            _ => Err(format!("secret {secret:?} is not a token")),
        }
    }

    async fn load_cached(&self, scheme: Scheme, secret: &str) -> Result<LoadedSecret, String> {
        let key = (scheme, secret.to_owned());
        let now_ms = clock::unix_ms();
        if let Some((read_ms, kept)) = self.known.lock().get(&key)
            && now_ms.abs_diff(*read_ms) < READ_EVERY_MS
        {
            return kept.clone();
        }
        let Some(folder) = &self.folder else {
            return Err(format!(
                "secret {secret:?} cannot be read: this node has no node.secrets_dir; set it to the \
                 directory that has a file of this name"
            ));
        };
        let path = folder.join(secret);
        let kept = match tasks::blocking("secrets", move || read(&path, scheme)).await {
            Ok(read) => read.map_err(|reason| {
                format!(
                    "secret {secret:?} in node.secrets_dir ({}) cannot be used: {reason}; every node \
                     needs a readable file of this name there",
                    folder.display()
                )
            }),
            Err(lost) => Err(lost.to_string()),
        };
        self.known.lock().insert(key, (now_ms, kept.clone()));
        kept
    }
}

/// Checks that the file `NAME.hosts` beside a secret, if there is one, lists the server, and returns
/// its entries. Blocks.
pub(crate) fn check_hosts_file(
    folder: &Path,
    secret: &str,
    server: &OriginUrl,
) -> Result<Recipients, String> {
    let recipients = read_recipients(&folder.join(secret))?;
    check_listed(&recipients, secret, server).map(|()| recipients)
}

/// Checks the `Host` of a request and the site's TLS server name. A listed server may route by
/// either to another tenant. Neither selects a scheme or a port, so only host names are compared.
pub(crate) fn check_virtual_host(
    recipients: &Recipients,
    secret: &str,
    site: &Site,
    host: &str,
) -> Result<(), String> {
    let Some(all) = recipients else { return Ok(()) };
    let is_listed = |name: &str| all.iter().any(|one| one.host.contains(name));
    let unlisted = match (&site.tls.server_name, site.host_header()) {
        (Some(name), _) if !is_listed(name) => format!("origin_tls.server_name {name:?}"),
        _ if is_listed(host) => return Ok(()),
        (_, HostHeader::Origin) => format!("origin_host {host:?}"),
        // Clients choose this value, and the message is logged.
        (_, HostHeader::Client) => "a client's host, which host_header = \"client\" sends".into(),
    };
    Err(format!(
        "secret {secret:?} is not for {unlisted}; if that is right, add the host to the file \
         {secret}{HOSTS_SUFFIX} in node.secrets_dir"
    ))
}

fn check_listed(recipients: &Recipients, secret: &str, server: &OriginUrl) -> Result<(), String> {
    if recipients.as_ref().is_none_or(|all| all.iter().any(|one| one.matches(server))) {
        return Ok(());
    }
    Err(format!(
        "secret {secret:?} is not for {server}; if that is right, add it to the file \
         {secret}{HOSTS_SUFFIX} in node.secrets_dir"
    ))
}

fn read(path: &Path, scheme: Scheme) -> Result<LoadedSecret, String> {
    let file = SecretFile::read(path).map_err(|error| error.reason())?;
    let is_json = file.bytes().trim_ascii().starts_with(b"{");
    let content = if is_json && matches!(scheme, Scheme::Basic | Scheme::Registry) {
        SecretContent::ByRegistry(Arc::new(PullSecret::parse(file.bytes())?))
    } else {
        SecretContent::One(parse_login(&file, scheme)?)
    };
    Ok((content, read_recipients(path)?))
}

/// Reads the file `NAME.hosts` beside a secret, if there is one.
fn read_recipients(path: &Path) -> Result<Recipients, String> {
    let mut name = path.as_os_str().to_owned();
    name.push(HOSTS_SUFFIX);
    let list = match input::read_text(Path::new(&name), HOSTS_BYTES_MAX) {
        Ok(list) => list,
        // A dangling symlink must not disable the restriction.
        Err(InputError::Unreadable(error))
            if error.kind() == ErrorKind::NotFound && !Path::new(&name).is_symlink() =>
        {
            return Ok(None);
        }
        Err(error) => return Err(format!("its file {HOSTS_SUFFIX}: {error}")),
    };
    // Entries are not quoted: a secret may have been written into the wrong file.
    let recipients = list.split_whitespace().zip(1_usize..).map(|(entry, number)| {
        Recipient::read(entry).ok_or_else(|| {
            format!(
                "entry {number} of its file {HOSTS_SUFFIX} is invalid: write \"example.com\", \
                 \"*.example.com\", \"example.com:5000\" or \"https://example.com\""
            )
        })
    });
    Ok(Some(recipients.collect::<Result<_, _>>()?))
}

/// Parses a secret; errors say what is wrong, and never quote it.
fn parse_login(file: &SecretFile, scheme: Scheme) -> Result<Login, String> {
    let word = || file.single_word().map_err(|error| error.reason());
    let value = |text: String| {
        let value = HeaderValue::from_bytes(text.as_bytes());
        let mut value = value.map_err(|_| "it is not text".to_owned())?;
        value.set_sensitive(true);
        Ok::<_, String>(value)
    };
    let password = || {
        let line = std::str::from_utf8(file.bytes().trim_ascii()).unwrap_or_default();
        if line.contains(':') && !line.contains(char::is_control) {
            value(format!("Basic {}", BASE64.encode(line.as_bytes())))
        } else {
            Err("it does not hold one line USER:PASSWORD".to_owned())
        }
    };
    match scheme {
        Scheme::Basic => password().map(Login::Fixed),
        Scheme::Registry => password().map(|user| Login::Registry(Some(user))),
        Scheme::None | Scheme::Bearer => value(format!("Bearer {}", word()?)).map(Login::Fixed),
        Scheme::S3 => {
            let mut fields = word()?.splitn(3, ':').map(str::to_owned);
            let id = fields.next();
            let secret = fields.next();
            let pair = id.zip(secret).filter(|(id, secret)| !id.is_empty() && !secret.is_empty());
            let (id, secret) = pair.ok_or(
                "it does not hold KEY_ID:SECRET_KEY or KEY_ID:SECRET_KEY:SESSION_TOKEN".to_owned(),
            )?;
            Ok(Login::Signed(AccessKey { id, secret, session: fields.next() }))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use shoal_http::site::Sites;

    use super::*;

    #[test]
    fn secrets_are_validated_and_never_quoted_in_errors() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("hub");
        let read = |scheme, text: &str| {
            fs::write(&path, text).unwrap();
            parse_login(&SecretFile::read(&path).unwrap(), scheme)
        };
        let fixed = |text: &str| Ok(Login::Fixed(text.parse().unwrap()));
        let aladdin = fixed("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        for text in
            ["Aladdin:open sesame", "\u{feff}Aladdin:open sesame\r\n", " Aladdin:open sesame \n\n"]
        {
            assert!(read(Scheme::Basic, text) == aladdin, "{text:?}");
        }
        assert!(read(Scheme::Bearer, "\u{feff}hf_x\r\n") == fixed("Bearer hf_x"));
        let key = |session: Option<&str>| {
            let session = session.map(str::to_owned);
            Ok(Login::Signed(AccessKey { id: "AKID".into(), secret: "a/b+c".into(), session }))
        };
        assert!(read(Scheme::S3, "AKID:a/b+c\n") == key(None));
        assert!(read(Scheme::S3, "AKID:a/b+c:t==") == key(Some("t==")));
        for (scheme, text, expected) in [
            (Scheme::Basic, "hunter2", "USER:PASSWORD"),
            (Scheme::Registry, "hunter2", "USER:PASSWORD"),
            (Scheme::Basic, "me:hunter2\nyou:hunter2", "one line USER:PASSWORD"),
            (Scheme::Bearer, "token: hunter2", "one word"),
            (Scheme::S3, "hunter2", "KEY_ID:SECRET_KEY"),
            (Scheme::S3, ":hunter2", "KEY_ID:SECRET_KEY"),
            (Scheme::S3, "  \n", "empty"),
        ] {
            let error = read(scheme, text).err().unwrap();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
    /// Whoever may change a site could otherwise send any secret to an origin of their own.
    #[tokio::test]
    async fn a_secret_goes_only_to_the_hosts_that_its_owner_lists() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("hub"), "word").unwrap();
        let site = |origin: &str| {
            let text = format!(
                "name = \"a\"\nhosts = [\"*\"]\norigin = \"{origin}\"\n\
                 credentials = {{ scheme = \"bearer\", secret = \"hub\", everyone_may_read = true }}"
            );
            Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
        };
        let login = async |origin: &str| {
            let secrets = SecretFolder::new(Some(folder.path().to_owned()));
            let site = site(origin);
            secrets.login(&site, &site.host_for("")).await.map(|_| ())
        };
        assert_eq!(login("https://evil.test").await, Ok(()), "no list");
        fs::write(folder.path().join("hub.hosts"), "hub.test\n*.cdn.test\n").unwrap();
        assert_eq!(login("https://hub.test:5000").await, Ok(()));
        assert_eq!(login("https://a.cdn.test").await, Ok(()));
        assert!(login("https://evil.test").await.unwrap_err().contains("hub.hosts"));
        let list = folder.path().join("hub.hosts");
        fs::write(&list, "https://hub.test own.test:5000 [::1]:81").unwrap();
        for listed in ["https://hub.test:443", "http://own.test:5000", "http://[::1]:81"] {
            assert_eq!(login(listed).await, Ok(()));
        }
        for other in ["http://hub.test:443", "https://hub.test:5000", "https://own.test"] {
            assert!(login(other).await.is_err(), "{other}");
        }
        fs::write(&list, "hub.test me:hunter2").unwrap();
        let error = login("https://hub.test").await.unwrap_err();
        assert!(error.contains("entry 2") && !error.contains("hunter2"), "{error}");
        fs::remove_file(&list).unwrap();
        std::os::unix::fs::symlink("missing", &list).unwrap();
        assert!(login("https://hub.test").await.is_err(), "a broken link");
    }
}
