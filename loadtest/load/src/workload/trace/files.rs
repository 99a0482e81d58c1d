//! Finds the files of a log, and unpacks gzip and Zstandard, which are recognised by their content.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use flate2::bufread::MultiGzDecoder;
use zstd_safe::{DCtx, InBuffer, OutBuffer};

/// How gzip (RFC 1952 section 2.3.1) and Zstandard (RFC 8878 section 3.1.1) begin.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const BUFFER_BYTES: usize = 128 << 10;
/// A number in a file's name with at least this many digits is a date.
const DATE_DIGITS_MIN: usize = 6;
/// Most files and folders of one log.
const FILES_MAX: usize = 500_000;

/// The files at `paths` and in their folders, sorted by name. Each is listed once, also if links lead
/// to it. Hidden files in folders are left out.
pub(super) fn list_files(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut pending = paths.to_vec();
    let mut seen = HashSet::new();
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        if !seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())) {
            continue;
        }
        if !path.is_dir() {
            files.push(path);
            continue;
        }
        for entry in fs::read_dir(&path).with_context(|| path.display().to_string())? {
            let entry = entry?;
            let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
            if !is_hidden && fs::metadata(entry.path()).is_ok_and(|it| it.is_file() || it.is_dir())
            {
                pending.push(entry.path());
            }
            ensure!(
                seen.len() + pending.len() <= FILES_MAX,
                "more than {FILES_MAX} files; give fewer, or pipe their lines to `-`"
            );
        }
    }
    files.sort();
    Ok(files)
}

/// The part of a path that rotation does not change: without dates, a final number and the suffix of
/// its compression.
pub(super) fn name_series(path: &Path) -> String {
    let path = path.to_string_lossy();
    let path = path.trim_end_matches(".gz").trim_end_matches(".zst");
    let is_in_number = |c: char| c.is_ascii_digit() || "-_.".contains(c);
    let pieces = path.trim_end_matches(is_in_number).split_inclusive(|c| !is_in_number(c));
    let is_date = |piece: &str| piece.bytes().filter(u8::is_ascii_digit).count() >= DATE_DIGITS_MIN;
    pieces.map(|it| if is_date(it) { it.trim_start_matches(is_in_number) } else { it }).collect()
}

/// Opens a file, or standard input for `-`.
pub(super) fn open(path: &Path) -> Result<Box<dyn BufRead>> {
    let failed = |error| anyhow!("{error}; give a file that exists and can be read");
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path).map_err(failed)?)
    };
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let start = input.fill_buf().map_err(failed)?;
    let unpacked: Box<dyn Read> = if start.starts_with(&GZIP_MAGIC) {
        Box::new(MultiGzDecoder::new(input))
    } else if start.starts_with(&ZSTD_MAGIC) {
        let context = DCtx::try_create().context("no memory to unpack Zstandard")?;
        Box::new(ZstdReader { input, context, is_in_frame: false })
    } else {
        return Ok(Box::new(input));
    };
    Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, unpacked)))
}

struct ZstdReader<R> {
    input: R,
    context: DCtx<'static>,
    is_in_frame: bool,
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let packed = self.input.fill_buf()?;
            let is_at_end = packed.is_empty();
            if buffer.is_empty() || (is_at_end && !self.is_in_frame) {
                return Ok(0);
            }
            let mut packed = InBuffer::around(packed);
            let mut output = OutBuffer::around(&mut *buffer);
            let wanted = self.context.decompress_stream(&mut output, &mut packed);
            let wanted =
                wanted.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
            self.is_in_frame = wanted > 0;
            let consumed = packed.pos();
            self.input.consume(consumed);
            if output.pos() > 0 {
                return Ok(output.pos());
            }
            if is_at_end && self.is_in_frame {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
