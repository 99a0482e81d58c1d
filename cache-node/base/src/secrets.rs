//! The only reader of files that contain secrets, or may contain one by mistake: keys,
//! certificates, tokens, the cluster's secret.
//!
//! Invariant: no error and no `Debug` output contains any part of a file's content, whatever the
//! file contains. Errors name the file, the line and the kind of fault. Messages of libraries are
//! not passed on, since some quote the faulty line. This module does not know what the secrets are
//! for.

mod pem;

use std::fmt;
use std::path::{Path, PathBuf};

use http::HeaderValue;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::input::{self, InputError};

/// Largest file that is read, in bytes; enough for a bundle of several hundred CA certificates.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// A missing path with at least this many characters may itself be a secret.
const HIDDEN_CHARS_MIN: usize = 16;
/// File name extensions. A path that ends with one of them is not a secret.
const EXTENSIONS: [&str; 9] =
    [".pem", ".key", ".crt", ".cert", ".cer", ".txt", ".toml", ".token", ".secret"];

/// What is wrong with a file. A closed list, so that no content gets into a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SecretFault {
    /// The operating system's error message.
    #[error("cannot be read ({0}); give the path of a readable file")]
    Unreadable(String),
    #[error("is longer than 1 MiB; give the path of the file with the secret")]
    TooLong,
    #[error("is empty; write the file again")]
    Empty,
    /// The content is not UTF-8.
    #[error("is not text; expected PEM (`openssl` converts DER with -inform DER -outform PEM)")]
    Binary,
    /// The file has no PEM section.
    #[error("is not a PEM file: no line begins with \"-----BEGIN \"")]
    NoPem,
    /// Text follows the `BEGIN` marker on the same line.
    #[error("has lost its line breaks; write the PEM file again as it was issued")]
    LineBreaks,
    /// Text precedes the `BEGIN` marker on the same line.
    #[error("has text before \"-----BEGIN \", which must be at the start of its line")]
    Indented,
    /// Files were joined although the first did not end with a line break.
    #[error("has no line break between two sections; put \"-----BEGIN \" on its own line")]
    Joined,
    /// A section has no `END` line.
    #[error("has a section without its \"-----END \" line; the file is cut short, write it again")]
    NoEnd,
    /// A section has invalid characters, or a wrong number of them.
    #[error("has damaged base64 in this section; write the file again")]
    Base64,
    /// A section is shorter than its DER length.
    #[error("has a section that is cut short; write the file again")]
    Short,
    /// The private key has a password.
    #[error("has a key that is encrypted with a password; expected one without")]
    Encrypted,
    #[error("has no certificate; expected a \"BEGIN CERTIFICATE\" section")]
    NoCertificate,
    #[error("has no private key; expected a \"BEGIN PRIVATE KEY\" section")]
    NoKey,
    /// The file has several words, or characters that no token contains.
    #[error("does not hold one word of printable ASCII characters")]
    NoWord,
}

/// A file with a secret that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{}{} {fault}",
    display_path(path), line.map_or_else(String::new, |line| format!(", line {line},"))
)]
pub struct SecretError {
    path: PathBuf,
    /// Counted from 1; `None` if the fault is not on a single line.
    line: Option<usize>,
    fault: SecretFault,
}

impl SecretError {
    pub(crate) fn fault(&self) -> &SecretFault {
        &self.fault
    }

    /// The fault alone, without the file's name.
    pub fn reason(&self) -> String {
        match &self.fault {
            SecretFault::Unreadable(reason) => reason.clone(),
            fault => fault.to_string(),
        }
    }
}

/// The content of a file with a secret, without a byte order mark.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretFile({})", display_path(&self.path))
    }
}

impl SecretFile {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// When it cannot be read, or is longer than [`FILE_BYTES_MAX`].
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        let failed = |fault| SecretError { path: path.to_owned(), line: None, fault };
        let bytes = input::read_bytes(path, FILE_BYTES_MAX).map_err(|error| match error {
            InputError::TooLong(_) => failed(SecretFault::TooLong),
            error => failed(SecretFault::Unreadable(error.to_string())),
        })?;
        Ok(Self { path: path.to_owned(), bytes })
    }

    /// Wraps content that was not read from a file; errors name `path` as its source.
    pub fn from_bytes(path: &Path, bytes: Vec<u8>) -> Self {
        Self { path: path.to_owned(), bytes }
    }

    /// The path that errors name.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The content, without a byte order mark.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Parses all certificates of a PEM file; there is at least one.
    ///
    /// # Errors
    /// When there is no certificate, or a section is damaged.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, SecretError> {
        pem::certificates(&self.bytes).map_err(|(line, fault)| self.error(line, fault))
    }

    /// Parses the first private key of a PEM file.
    ///
    /// # Errors
    /// When there is no key, or an earlier section is damaged.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, SecretError> {
        pem::private_key(&self.bytes).map_err(|(line, fault)| self.error(line, fault))
    }

    /// Returns the only word of the file, without surrounding white space.
    ///
    /// # Errors
    /// When the file is empty or contains more than one word.
    pub fn single_word(&self) -> Result<&str, SecretError> {
        let word = std::str::from_utf8(&self.bytes).ok().map(input::trim);
        if word == Some("") {
            return Err(self.error(None, SecretFault::Empty));
        }
        let valid = word.filter(|word| word.bytes().all(|byte| byte.is_ascii_graphic()));
        valid.ok_or_else(|| self.error(None, SecretFault::NoWord))
    }

    /// Creates an error about this file.
    pub fn error(&self, line: Option<usize>, fault: SecretFault) -> SecretError {
        SecretError { path: self.path.clone(), line, fault }
    }
}

/// The value of an environment variable. Invalid UTF-8 is replaced: a damaged token is then refused
/// instead of ignored.
pub fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

/// Creates the `Authorization` value for a token from `file`, or else from the environment variable
/// `name`; `None` if neither is set.
///
/// # Errors
/// When the token is not a single word.
pub fn bearer(
    file: Option<&Path>,
    name: &'static str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<HeaderValue>, SecretError> {
    let found = match (file, variable(name)) {
        (Some(file), _) => SecretFile::read(file)?,
        (None, Some(secret)) if !secret.trim().is_empty() => {
            SecretFile::from_bytes(Path::new(name), secret.into_bytes())
        }
        (None, _) => return Ok(None),
    };
    let value = HeaderValue::from_str(&format!("Bearer {}", found.single_word()?));
    let mut value = value.map_err(|_| found.error(None, SecretFault::NoWord))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

/// Formats `path` for a message. A secret may have been given instead of a path, so a long part of
/// a path that does not exist is hidden.
pub fn display_path(path: &Path) -> String {
    if path.exists() {
        return path.display().to_string();
    }
    let folder = path.ancestors().skip(1).find(|folder| folder.is_dir()).unwrap_or(Path::new(""));
    let rest = path.strip_prefix(folder).unwrap_or(path).to_string_lossy();
    let characters = rest.chars().count();
    let is_name = EXTENSIONS.iter().any(|ending| rest.ends_with(ending));
    if characters < HIDDEN_CHARS_MIN || (is_name && !rest.contains(char::is_whitespace)) {
        return path.display().to_string();
    }
    let hidden = format!("({characters} characters, not shown: they may be a secret)");
    folder.join(hidden).display().to_string()
}

#[cfg(test)]
mod tests;
