//! Takes a program's line out of the record that a container runtime writes (PURE): Docker's
//! `json-file`, or the CRI format of Kubernetes.

use std::borrow::Cow;

use serde::Deserialize;

/// Docker cuts a longer line into records of this length.
const DOCKER_PIECE_BYTES: usize = 16 * 1024;

#[derive(Deserialize)]
struct DockerRecord {
    log: String,
    stream: Option<String>,
}

/// The content of one record.
pub(super) struct LinePiece<'a> {
    pub(super) text: Cow<'a, [u8]>,
    /// The line continues in the next record of the same stream.
    pub(super) is_partial: bool,
    pub(super) is_stderr: bool,
}

/// `None` if `record` is a plain line.
pub(super) fn open_record(record: &[u8]) -> Option<LinePiece<'_>> {
    if record.starts_with(br#"{"log":"#) {
        let DockerRecord { log, stream } = serde_json::from_slice(record).ok()?;
        // Log shippers keep the record, but may remove the newline.
        let is_partial = log.len() >= DOCKER_PIECE_BYTES && !log.ends_with('\n');
        let is_stderr = stream.is_some_and(|it| it == "stderr");
        return Some(LinePiece { text: log.into_bytes().into(), is_partial, is_stderr });
    }
    if record.get(4) != Some(&b'-') || record.get(10) != Some(&b'T') {
        return None;
    }
    let mut words = record.splitn(4, |byte| *byte == b' ').skip(1);
    let (stream @ (b"stdout" | b"stderr"), tag @ (b"F" | b"P")) = (words.next()?, words.next()?)
    else {
        return None;
    };
    let text = words.next().unwrap_or_default();
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    Some(LinePiece { text: text.into(), is_partial: tag == b"P", is_stderr: stream == b"stderr" })
}
