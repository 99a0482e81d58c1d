//! The results of the downloads of a large file, their targets and their table (PURE).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_load::report::sheet::ReportSection;
use shoal_load::units::show_number;
use strum::Display;

use crate::http::results::Server;
use crate::runner::{bar, medians};
use crate::target::{Better, Target};

/// The lowest acceptable speed from each source, relative to nginx's.
const TARGETS: [(FileSource, &str, f64); 3] = [
    (FileSource::Origin, "from the origin, speed relative to nginx", 0.6),
    (FileSource::Disk, "from disk, speed relative to nginx", 0.7),
    (FileSource::Peer, "from a peer, speed relative to nginx", 0.8),
];

/// Where the client's server gets the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum FileSource {
    /// From the origin; the server stores it.
    Origin,
    /// From its own store, which may be in the kernel's page cache.
    Disk,
    /// From the other server, over TLS; the server stores it.
    Peer,
}

/// One download of the file.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FileDownload {
    /// Where the client's server got the file.
    pub source: FileSource,
    /// The kind of both servers.
    pub server: Server,
    /// The file's length.
    pub object_bytes: u64,
    /// 10^6 bytes that the client received per second.
    pub mb_per_s: f64,
    /// CPU seconds of all server processes per 10^9 bytes, including the work after the last byte.
    pub cpu_s_per_gb: f64,
    /// The largest resident memory that one server has had since its start.
    pub rss_peak_bytes: u64,
}

fn find_median(all: &[FileDownload], source: FileSource, server: Server) -> Option<FileDownload> {
    medians(all.iter().filter(|it| it.source == source && it.server == server))
}

/// The medians of each source and kind of server.
pub fn summarize(all: &[FileDownload]) -> Vec<FileDownload> {
    let rows = TARGETS.iter().flat_map(|(source, ..)| {
        [Server::Shoal, Server::Nginx].map(|server| find_median(all, *source, server))
    });
    rows.flatten().collect()
}

/// Compares Shoal's speeds with their targets.
pub fn evaluate(all: &[FileDownload]) -> Vec<Target> {
    let targets = TARGETS.map(|(source, name, limit)| {
        let speed = |server| find_median(all, source, server).map(|it| it.mb_per_s);
        let ratio = speed(Server::Shoal).zip(speed(Server::Nginx)).map(|(own, other)| own / other);
        Target::from((name, "", Better::Higher, ratio, limit, 1.0))
    });
    targets.to_vec()
}

pub(in crate::http) fn build_sections(rows: &[FileDownload]) -> [ReportSection; 2] {
    let columns =
        "source | server | MB/s: mb_per_s | CPU s/GB: cpu_s_per_gb | peak memory: rss_peak_bytes";
    let to_bar = |row: &FileDownload| {
        let is_shoal = row.server == Server::Shoal;
        let label = show_number(row.mb_per_s);
        bar(&row.source.to_string(), &row.server.to_string(), is_shoal, row.mb_per_s, label)
    };
    [
        ReportSection::bars("MB per second; more is better", rows.iter().map(to_bar).collect()),
        ReportSection::from_rows("Downloads", columns, rows),
    ]
}
