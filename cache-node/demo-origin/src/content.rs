//! Generates an object's bytes (PURE) as a function of seed, path, version and offset.
//!
//! The bytes are BLAKE3's keyed extendable output, which is seekable, so anyone who knows the seed
//! can verify any part of a reply on its own. Different paths, versions or seeds give unrelated
//! bytes. This module knows nothing about HTTP except the form of a path.
//!
//! The path `/o/<size>/<name>` names an object of exactly `<size>` bytes, written as a plain
//! number. Percent-escapes are decoded first, because a cache may normalise them. The only query
//! parameter that affects the bytes is `version`.

use std::io;

use blake3::{Hasher, OutputReader};

use crate::percent;

/// The largest object that the origin offers.
pub const OBJECT_SIZE_MAX_BYTES: u64 = 1 << 40;

/// What every object's path starts with.
pub const OBJECT_PREFIX: &str = "/o/";

const KEY_CONTEXT: &str = "shoal-loadtest object content v1";

/// Domain separation tags: bodies and validators share a key but not their output.
const BODY: u8 = 0;
const VALIDATOR: u8 = 1;

/// An object's identity: its decoded path and version, and the size that the path states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectName {
    path: Vec<u8>,
    version: Vec<u8>,
    size_bytes: u64,
}

impl ObjectName {
    /// Reads a path with or without a query.
    ///
    /// # Errors
    /// When it does not have the form `/o/<size>/<name>`.
    pub fn parse(path_and_query: &str) -> Result<Self, String> {
        let (path, query) = path_and_query.split_once('?').unwrap_or((path_and_query, ""));
        let with_example = |what: &str| format!("{what}, for example /o/4096/a");
        let Some(rest) = path.strip_prefix(OBJECT_PREFIX) else {
            return Err(with_example(&format!(
                "`{path}` is not an object: a path is /o/<size>/<name>"
            )));
        };
        let (size, name) = rest.split_once('/').unwrap_or((rest, ""));
        if size.is_empty() || !size.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(with_example(&format!(
                "`{size}` in the path is not a size: write plain bytes"
            )));
        }
        let size_bytes = size.parse().ok().filter(|size| *size <= OBJECT_SIZE_MAX_BYTES);
        let size_bytes = size_bytes.ok_or_else(|| {
            let limit = format!("the limit is {OBJECT_SIZE_MAX_BYTES} bytes");
            format!("an object of {size} bytes is too large: {limit}")
        })?;
        if name.is_empty() {
            return Err(with_example("the object has no name: write /o/<size>/<name>"));
        }
        let version = percent::pairs(query).find(|(key, _)| *key == "version");
        Ok(Self {
            path: percent::decode(path),
            version: version.map(|(_, value)| percent::decode(value)).unwrap_or_default(),
            size_bytes,
        })
    }

    /// The same object with another version; 0 means unversioned.
    pub fn with_version(&self, version: u32) -> Self {
        let version = if version == 0 { String::new() } else { version.to_string() };
        Self { version: version.into_bytes(), ..self.clone() }
    }

    /// The object's length in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// The path, decoded.
    pub fn path(&self) -> &[u8] {
        &self.path
    }

    /// The requested version; empty if unversioned.
    pub fn version(&self) -> &[u8] {
        &self.version
    }
}

/// Generates the content of all objects for one seed.
#[derive(Clone, Debug)]
pub struct ContentGenerator {
    key: [u8; 32],
}

impl ContentGenerator {
    /// The objects of `seed`.
    pub fn new(seed: u64) -> Self {
        Self { key: blake3::derive_key(KEY_CONTEXT, &seed.to_le_bytes()) }
    }

    /// Fills `buf` starting at `offset`, and returns the number of bytes written, which is less
    /// than `buf.len()` only at the object's end.
    ///
    /// # Errors
    /// When `path` names no object.
    pub fn read(&self, path: &str, offset: u64, buf: &mut [u8]) -> Result<usize, String> {
        Ok(self.open(&ObjectName::parse(path)?, offset).read(buf))
    }

    /// The strong entity tag, with its quotes.
    ///
    /// # Errors
    /// When `path` names no object.
    pub fn etag(&self, path: &str) -> Result<String, String> {
        Ok(self.etag_of(&ObjectName::parse(path)?))
    }

    /// The strong entity tag of a parsed name, with its quotes.
    pub fn etag_of(&self, object: &ObjectName) -> String {
        let hash = self.hasher(object, VALIDATOR).finalize();
        format!("\"{}\"", &hash.to_hex()[..32])
    }

    /// Reads an object piece by piece, from `offset` on.
    pub fn open(&self, object: &ObjectName, offset: u64) -> ContentReader {
        let mut output = self.hasher(object, BODY).finalize_xof();
        output.set_position(offset);
        ContentReader { output, left_bytes: object.size_bytes.saturating_sub(offset) }
    }

    fn hasher(&self, object: &ObjectName, domain: u8) -> Hasher {
        let mut hasher = Hasher::new_keyed(&self.key);
        hasher.update(&[domain]);
        // The length prefix keeps the boundary between path and version unambiguous.
        hasher.update(&(object.path.len() as u64).to_le_bytes());
        hasher.update(&object.path).update(&object.version);
        hasher
    }
}

/// A position in one object's bytes.
#[derive(Clone, Debug)]
pub struct ContentReader {
    output: OutputReader,
    left_bytes: u64,
}

impl ContentReader {
    /// Fills `buf` with the next bytes and returns how many there were; 0 at the end.
    pub fn read(&mut self, buf: &mut [u8]) -> usize {
        let len = usize::try_from(self.left_bytes).unwrap_or(usize::MAX).min(buf.len());
        self.output.fill(&mut buf[..len]);
        self.left_bytes -= len as u64;
        len
    }

    /// Limits the reader to at most `bytes` more bytes.
    pub fn up_to(mut self, bytes: u64) -> Self {
        self.left_bytes = self.left_bytes.min(bytes);
        self
    }

    /// Bytes between the position and the object's end.
    pub fn left_bytes(&self) -> u64 {
        self.left_bytes
    }
}

impl io::Read for ContentReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        Ok(Self::read(self, buf))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn whole(seed: u64, path: &str) -> Vec<u8> {
        let mut bytes = vec![0; 5000];
        let len = ContentGenerator::new(seed).read(path, 0, &mut bytes).unwrap();
        bytes.truncate(len);
        bytes
    }

    #[test]
    fn bytes_depend_on_seed_path_and_version() {
        let base = whole(1, "/o/1000/a");
        assert_eq!(base.len(), 1000);
        assert_eq!(base, whole(1, "/o/1000/a"));
        assert_ne!(base, whole(2, "/o/1000/a"));
        assert_ne!(base, whole(1, "/o/1000/b"));
        assert_ne!(base, whole(1, "/o/1000/a?version=2"));
        assert_ne!(base, whole(1, "/o/1001/a")[..1000]);
        assert_eq!(base, whole(1, "/o/1000/a?cc=no-store&x=1"), "other parameters do not count");
        assert_eq!(base, whole(1, "/o/1000/%61"), "escapes are decoded first");
    }

    #[test]
    fn the_bytes_are_pinned() {
        // A change here would make every recorded reply unverifiable.
        assert_eq!(whole(1, "/o/8/pinned"), [114, 121, 233, 31, 195, 236, 21, 39]);
    }

    #[test]
    fn with_version_matches_the_version_parameter() {
        let object = ObjectName::parse("/o/10/a").unwrap();
        assert_eq!(object.with_version(7), ObjectName::parse("/o/10/a?version=7").unwrap());
        assert_eq!(object.with_version(7).with_version(0), object);
    }

    #[test]
    fn etags_differ_with_the_version_and_not_with_other_parameters() {
        let content = ContentGenerator::new(1);
        let etag = content.etag("/o/10/a").unwrap();
        assert!(etag.starts_with('"') && etag.ends_with('"') && etag.len() == 34, "{etag}");
        assert_eq!(etag, content.etag("/o/10/a?delay-ms=1").unwrap());
        assert_ne!(etag, content.etag("/o/10/a?version=b").unwrap());
        assert_ne!(etag, ContentGenerator::new(2).etag("/o/10/a").unwrap());
    }

    #[test]
    fn only_well_formed_paths_name_objects() {
        let parse = |path| ObjectName::parse(path).map(|object| object.size_bytes());
        let refused = |path| parse(path).unwrap_err();
        assert_eq!(parse("/o/0/a"), Ok(0));
        assert_eq!(parse("/o/12/deep/name.tar.gz?x=1"), Ok(12));
        assert!(refused("/").contains("is not an object"));
        assert!(refused("/o/+5/a").contains("is not a size"));
        assert!(refused("/o/4KiB/a").contains("is not a size"));
        assert!(refused("/o//a").contains("is not a size"));
        assert!(refused("/o/1099511627777/a").contains("is too large"));
        assert!(refused("/o/99999999999999999999999/a").contains("is too large"));
        assert!(refused("/o/5").contains("has no name"));
        assert!(refused("/o/5/").contains("has no name"));
        assert_eq!(parse("/o/1099511627776/a"), Ok(OBJECT_SIZE_MAX_BYTES));
    }

    #[test]
    fn end_of_a_huge_object_is_read_by_seeking() {
        let path = "/o/1099511627776/huge";
        let mut tail = [0; 64];
        let len =
            ContentGenerator::new(1).read(path, OBJECT_SIZE_MAX_BYTES - 10, &mut tail).unwrap();
        assert_eq!(len, 10);
        assert_eq!(ContentGenerator::new(1).read(path, OBJECT_SIZE_MAX_BYTES, &mut tail), Ok(0));
    }

    proptest! {
        #[test]
        fn any_range_matches_that_part_of_the_object(offset in 0_u64..5200, len in 0_usize..700) {
            let all = whole(9, "/o/5000/r");
            let mut slice = vec![0; len];
            let got = ContentGenerator::new(9).read("/o/5000/r", offset, &mut slice).unwrap();
            let start = usize::try_from(offset).unwrap().min(all.len());
            let end = (start + len).min(all.len());
            prop_assert_eq!(&slice[..got], &all[start..end]);
        }

        #[test]
        fn consecutive_reads_match_one_whole_read(piece_lengths in proptest::collection::vec(1_usize..900, 1..12)) {
            let content = ContentGenerator::new(4);
            let object = ObjectName::parse("/o/5000/s").unwrap();
            let mut reader = content.open(&object, 0);
            let mut joined = Vec::new();
            for piece_length in piece_lengths {
                let mut piece = vec![0; piece_length];
                let len = reader.read(&mut piece);
                joined.extend_from_slice(&piece[..len]);
            }
            prop_assert_eq!(reader.left_bytes(), 5000 - joined.len() as u64);
            prop_assert_eq!(&joined[..], &whole(4, "/o/5000/s")[..joined.len()]);
        }
    }
}
