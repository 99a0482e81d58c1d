//! What a scan skipped or assumed, in bounded memory (PURE).

use std::collections::BTreeMap;

/// Most notes of one kind. Error logs thus cannot crowd out a note that matters.
const NOTES_PER_KIND_MAX: u64 = 20;

/// What a note is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NoteKind {
    SkippedFile,
    /// A skipped file whose name says that it has no requests.
    ErrorLog,
    CopiedFile,
    StrayLines,
    /// A title, a sum or an unfinished line.
    IgnoredLine,
    GuessedColumns,
    /// `--log-format` has no format for a file, or several; or a detected format is ambiguous.
    GuessedFormat,
    /// Two fields name different hosts.
    GuessedHost,
    NoStatus,
    UnreadableTime,
    OwnRequests,
    GuessedOffsets,
}

/// All notes of one kind.
#[derive(Debug)]
pub(crate) struct NoteGroup {
    pub(crate) first: String,
    pub(crate) notes: u64,
    /// The lines that these notes concern; 0 for files that were not read.
    pub(crate) lines: u64,
}

/// The notes of a scan.
#[derive(Debug, Default)]
pub(crate) struct ScanNotes {
    /// Sentences for users, in the order of their causes.
    pub(crate) texts: Vec<String>,
    pub(crate) groups: BTreeMap<NoteKind, NoteGroup>,
}

impl ScanNotes {
    pub(super) fn add(&mut self, kind: NoteKind, lines: u64, text: String) {
        let create = || NoteGroup { first: text.clone(), notes: 0, lines: 0 };
        let group = self.groups.entry(kind).or_insert_with(create);
        match group.notes {
            ..NOTES_PER_KIND_MAX => self.texts.push(text),
            NOTES_PER_KIND_MAX => self.texts.push("further such notes are left out".to_owned()),
            _ => {}
        }
        group.notes += 1;
        group.lines += lines;
    }
}
