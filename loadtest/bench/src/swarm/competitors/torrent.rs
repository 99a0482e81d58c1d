//! Builds a torrent file (BEP 3): the object's length, the SHA-1 of every piece, and a tracker.

use std::io::{self, Read};

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The piece size, equal to Shoal's chunk size for objects of this benchmark's size.
pub(super) const PIECE_BYTES: usize = 256 * 1024;

/// A torrent.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Torrent {
    /// The content of the torrent file.
    pub(super) file: Vec<u8>,
    /// The info hash that the tracker knows the torrent by, in hexadecimal.
    pub(super) info_hash: String,
}

impl Torrent {
    /// Builds a torrent for the content of `body`, with the file name `name` and the URL `tracker`.
    pub(super) fn new(mut body: impl Read, name: &str, tracker: &str) -> io::Result<Self> {
        let mut pieces = Vec::new();
        let mut length = 0;
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        loop {
            piece.clear();
            let read = body.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece)?;
            if read == 0 {
                break;
            }
            length += read;
            let mut hash = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
            hash.update(&piece);
            pieces.extend_from_slice(hash.finish().as_ref());
        }
        // Bencoded keys must be sorted.
        let mut info = format!("d6:lengthi{length}e4:name{}", bencode_string(name)).into_bytes();
        info.extend(format!("12:piece lengthi{PIECE_BYTES}e6:pieces{}:", pieces.len()).bytes());
        info.extend(pieces);
        info.push(b'e');
        let info_hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &info);
        let info_hash = info_hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let mut file = format!("d8:announce{}4:info", bencode_string(tracker)).into_bytes();
        file.extend(info);
        file.push(b'e');
        Ok(Self { file, info_hash })
    }
}

fn bencode_string(text: &str) -> String {
    format!("{}:{text}", text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torrent_matches_one_made_by_another_program() {
        // Checked against a torrent made by another program.
        let torrent = Torrent::new(&b"abc"[..], "object", "http://t/announce").unwrap();
        let head = b"d8:announce17:http://t/announce4:infod6:lengthi3e4:name6:object\
            12:piece lengthi262144e6:pieces20:";
        let sha1_of_abc =
            b"\xa9\x99\x3e\x36\x47\x06\x81\x6a\xba\x3e\x25\x71\x78\x50\xc2\x6c\x9c\xd0\xd8\x9d";
        assert_eq!(torrent.file, [&head[..], sha1_of_abc, b"ee"].concat());
        assert_eq!(torrent.info_hash.len(), 40);
        let two = Torrent::new(&vec![0; PIECE_BYTES + 1][..], "object", "http://t/").unwrap();
        assert_eq!(two.file.len(), torrent.file.len() - 9 + 20 + 5, "two pieces");
    }
}
