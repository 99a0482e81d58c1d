//! Encrypts the origin request that accompanies a request for a copy, so that no message contains a
//! URL. Without the cluster's secret, only the length in steps of [`STEP_BYTES`] can be learned.
//!
//! ChaCha20-Poly1305 (RFC 8439). Every message has its own encryption key, derived from the secret
//! and 32 random bytes, so that no nonce is reused. The object's key is authenticated as well.

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use prost::Message;
use shoal_base::clock;
use shoal_proto::limits::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX};
use shoal_proto::wire::WireError;
use shoal_proto::{ErrorKind, ObjectKey, RpcError};

/// The purpose of the derived keys.
const CONTEXT: &str = "shoal.dev 2026-11 source of a copy v1";
const SALT_BYTES: usize = 32;
/// The plain text is padded to a multiple of this length.
const STEP_BYTES: usize = 256;
/// Longest path and query, in bytes.
const TARGET_BYTES_MAX: usize = 16 * 1024;
/// Longest encrypted text, in bytes.
const SEALED_BYTES_MAX: usize = TARGET_BYTES_MAX + 1_024;

/// The origin request of an object, and of a part if the object is not the whole resource.
pub use shoal_proto::wire::v1::{CopyPart as SourcePart, CopySource};

/// Encrypts and decrypts origin requests.
#[derive(Clone)]
pub struct Sealer {
    secret: [u8; 32],
}

impl std::fmt::Debug for Sealer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sealer")
    }
}

impl Sealer {
    /// Creates a sealer from the cluster's secret.
    pub fn new(cluster_secret: &[u8; 32]) -> Self {
        Self { secret: blake3::derive_key(CONTEXT, cluster_secret) }
    }

    fn cipher(&self, salt: &[u8]) -> Result<LessSafeKey, RpcError> {
        let key = blake3::keyed_hash(&self.secret, salt);
        let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_bytes());
        key.map(LessSafeKey::new).map_err(|_| RpcError::new(ErrorKind::Bug, "no cipher"))
    }

    /// Encrypts the origin request for a copy of the key's object.
    ///
    /// # Errors
    /// `Bug` when the operating system provides no randomness.
    pub fn seal(&self, key: &ObjectKey, source: CopySource) -> Result<Bytes, RpcError> {
        self.seal_message(key, &source)
    }

    /// Encrypts any message. Decryption needs the same `key`, which binds the message to its purpose.
    ///
    /// # Errors
    /// `Bug` when the operating system provides no randomness.
    pub fn seal_message(&self, key: &ObjectKey, message: &impl Message) -> Result<Bytes, RpcError> {
        let bug = |_| RpcError::new(ErrorKind::Bug, "cannot get random bytes for encryption");
        let mut salt = [0; SALT_BYTES];
        clock::random(&mut salt).map_err(bug)?;
        let mut text = message.encode_length_delimited_to_vec();
        text.resize(text.len().next_multiple_of(STEP_BYTES), 0);
        let sealed = self.cipher(&salt)?.seal_in_place_append_tag(nonce(), aad(key), &mut text);
        sealed.map_err(|_| RpcError::new(ErrorKind::Bug, "cannot encrypt a message"))?;
        Ok([salt.to_vec(), text].concat().into())
    }

    /// Decrypts what another node has encrypted.
    ///
    /// # Errors
    /// `Invalid` when the text is too long, was not encrypted for this key by a member of this
    /// cluster, or exceeds a limit.
    pub fn open(&self, key: &ObjectKey, sealed: &[u8]) -> Result<CopySource, RpcError> {
        let bad = || WireError::field("sealed", sealed.len(), "a source sealed by a node");
        if sealed.len() > SEALED_BYTES_MAX {
            return Err(bad().into());
        }
        let source: CopySource = self.open_message(key, sealed)?;
        let fields = [
            ("site", source.site.len(), NAME_BYTES_MAX),
            ("authority", source.authority.len(), ADDRESS_BYTES_MAX),
            ("target", source.target.len(), TARGET_BYTES_MAX),
        ];
        for (field, length, most) in fields {
            if length > most {
                let expected = format!("at most {most} bytes");
                return Err(WireError::field(field, length, expected).into());
            }
        }
        Ok(source)
    }

    /// Decrypts the result of [`Sealer::seal_message`].
    ///
    /// # Errors
    /// `Invalid` when the text was not encrypted for this key by a member of this cluster.
    pub fn open_message<M: Message + Default>(
        &self,
        key: &ObjectKey,
        sealed: &[u8],
    ) -> Result<M, RpcError> {
        let bad = || WireError::field("sealed", sealed.len(), "a message sealed by a node");
        let (salt, text) = sealed.split_at_checked(SALT_BYTES).ok_or_else(bad)?;
        let mut text = text.to_vec();
        let opened = self.cipher(salt)?.open_in_place(nonce(), aad(key), &mut text);
        let opened = opened.map_err(|_| bad())?;
        Ok(M::decode_length_delimited(&*opened).map_err(|_| bad())?)
    }
}

/// Each key is used only once, so the nonce can be constant.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn aad(key: &ObjectKey) -> Aad<[u8; 32]> {
    Aad::from(*key.as_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KEY: ObjectKey = ObjectKey::new([5; 32]);

    fn source(target: &str) -> CopySource {
        let site = "docs".into();
        let authority = "docs.test".into();
        CopySource { site, authority, target: target.into(), part: None, secure: false }
    }

    #[test]
    fn sealed_source_opens_only_with_the_same_secret_and_key() {
        let sealer = Sealer::new(&[1; 32]);
        let sealed = sealer.seal(&KEY, source("/a?token=secret")).unwrap();
        assert_eq!(sealer.open(&KEY, &sealed), Ok(source("/a?token=secret")));
        fn refused(sealer: &Sealer, key: &ObjectKey, sealed: &[u8]) {
            assert_eq!(sealer.open(key, sealed).unwrap_err().kind, ErrorKind::Invalid);
        }
        refused(&Sealer::new(&[2; 32]), &KEY, &sealed);
        refused(&sealer, &ObjectKey::new([6; 32]), &sealed);
        for at in [0, SALT_BYTES, sealed.len() - 1] {
            let mut forged = sealed.to_vec();
            forged[at] ^= 1;
            refused(&sealer, &KEY, &forged);
        }
        refused(&sealer, &KEY, &vec![0; SEALED_BYTES_MAX + 1]);
    }

    #[test]
    fn ciphertext_reveals_only_a_coarse_length() {
        let sealer = Sealer::new(&[1; 32]);
        let sealed = |target: &str| sealer.seal(&KEY, source(target)).unwrap();
        let short = sealed("/");
        let long = sealed("/canary-canary-canary");
        assert_eq!(short.len(), long.len());
        assert_ne!(sealed("/"), short, "each message has its own key");
        assert!(!long.windows(6).any(|bytes| bytes == b"canary"));
        assert_ne!(sealed(&"x".repeat(300)).len(), short.len());
    }

    #[test]
    fn the_longest_target_fits_and_a_longer_one_does_not() {
        let sealer = Sealer::new(&[1; 32]);
        let longest = CopySource { authority: "a".repeat(ADDRESS_BYTES_MAX), ..source("") };
        let longest = CopySource { target: "t".repeat(TARGET_BYTES_MAX), ..longest };
        let sealed = sealer.seal(&KEY, longest.clone()).unwrap();
        assert_eq!(sealer.open(&KEY, &sealed), Ok(longest));
        let longer = source(&"t".repeat(TARGET_BYTES_MAX + 1));
        let sealed = sealer.seal(&KEY, longer).unwrap();
        assert!(sealer.open(&KEY, &sealed).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_open(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
            prop_assert!(Sealer::new(&[1; 32]).open(&KEY, &bytes).is_err());
        }
    }
}
