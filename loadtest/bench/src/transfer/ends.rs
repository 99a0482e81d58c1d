//! The two processes of a transfer. Each reports as JSON lines on standard output, and exits when
//! its standard input closes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use clap::Args;
use futures::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_base::membership::Member;
use shoal_base::metrics::{Metrics, StoreMetrics, TransferMetrics};
use shoal_base::rpc::{self, Channels, ClusterListener, RefusalRecorder};
use shoal_base::tasks::Tasks;
use shoal_base::tls::Security;
use shoal_load::clock::Clock;
use shoal_load::process::usage;
use shoal_load::units::ms;
use shoal_node::ca::CertificateAuthority;
use shoal_proto::{ChunkHash, Freshness, Labels, NodeId, ObjectHead, ObjectId, ObjectKey};
use shoal_store::{Sizing, StoreConfig, StoreWriter, TRIM_FROM_BYTES};
use shoal_swarm::{ChunkTarget, CopyQueues, Fills, Lanes, Live, PeerService, Peers, Sealer};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::ChunkTransport;

const KEY: ObjectKey = ObjectKey::new([5; 32]);
const SECRET: [u8; 32] = [7; 32];
/// The member names of the two processes.
const UPLOADER: &str = "uploader";
const DOWNLOADER: &str = "downloader";
/// Grace period for calls in progress when the listener stops.
const GRACE: Duration = Duration::from_millis(500);

/// Flags of `transfer-end`, one of the two processes.
#[derive(Clone, Debug, Args)]
pub struct TransferEndArgs {
    /// The folder with the identities.
    #[arg(long)]
    pub folder: PathBuf,
    /// Length of the object.
    #[arg(long)]
    pub hot: u64,
    /// Length of its chunks.
    #[arg(long)]
    pub chunk: u32,
    /// The uploader's address; without it, this end is the uploader.
    #[arg(long, requires = "object")]
    pub peer: Option<String>,
    /// The object's id.
    #[arg(long)]
    pub object: Option<ObjectId>,
    /// How to request chunks.
    #[arg(long, value_enum, default_value = "grpc")]
    pub way: ChunkTransport,
    /// Bytes to fetch.
    #[arg(long, default_value_t = 0)]
    pub size: u64,
    /// Chunks requested at a time.
    #[arg(long, default_value_t = 1)]
    pub in_flight: usize,
}

/// The line that the uploader prints once it is serving.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct UploaderReady {
    pub(super) listen: SocketAddr,
    pub(super) object_id: String,
}

/// The line that the downloader prints once it has the manifest and a first chunk.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DownloaderReady {}

/// The line that the downloader prints when it is done.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DownloadSummary {
    pub(super) elapsed_us: u64,
    pub(super) bytes: u64,
    pub(super) cpu_ms: u64,
}

/// Runs the uploader or the downloader until `stop`; `print_line` prints a JSON line.
///
/// # Errors
/// When setup or the transfer fails.
pub async fn run_end(
    args: &TransferEndArgs,
    stop: CancellationToken,
    print_line: impl Fn(Value),
) -> Result<()> {
    match args.peer.as_deref().zip(args.object) {
        None => upload(args, stop, print_line).await,
        Some((peer, object)) => {
            tokio::select! {
                done = download(args, peer, object, &print_line) => done?,
                () = stop.cancelled() => {}
            }
            stop.cancelled().await;
            Ok(())
        }
    }
}

async fn upload(
    args: &TransferEndArgs,
    stop: CancellationToken,
    print_line: impl Fn(Value),
) -> Result<()> {
    let metrics = Metrics::new()?;
    let data = tempfile::tempdir_in(&args.folder)?;
    let config = StoreConfig {
        dir: data.path().to_owned(),
        budget_bytes: args.hot * 2 + (64 << 20),
        memory_bytes: args.hot * 2,
        objects_max: 1 << 20,
        trim_from_bytes: TRIM_FROM_BYTES,
    };
    let writer = StoreWriter::open(config, Sizing::default(), StoreMetrics::new(&metrics)?).await?;
    let store = Arc::clone(writer.store());
    let object = store_hot_object(&writer, args).await?;
    let copy_requests = CopyQueues {
        queue: mpsc::channel(1).0,
        prefetches: mpsc::channel(1).0,
        sealer: Sealer::new(&SECRET),
    };
    let fills = Arc::<Fills>::default();
    let transfer = TransferMetrics::new(&metrics)?;
    let service = PeerService::new(NodeId(1), store, fills, copy_requests, transfer);
    let (peer, lanes) = service.into_servers();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let ready = UploaderReady { listen: listener.local_addr()?, object_id: object.to_string() };
    let security = issue_identity(args, UPLOADER)?;
    let acceptor = ClusterListener::new(
        listener,
        &security,
        Some(Arc::new(lanes)),
        RefusalRecorder::default(),
    );
    let router = rpc::server(RefusalRecorder::default()).add_service(peer);
    print_line(serde_json::to_value(ready)?);
    Ok(rpc::serve_at(router, acceptor, stop, GRACE).await?)
}

/// Stores the object and loads it into memory, as a node does with popular objects.
async fn store_hot_object(writer: &StoreWriter, args: &TransferEndArgs) -> Result<ObjectId> {
    let store = writer.store();
    let head = ObjectHead {
        key: KEY,
        site: "transfer".into(),
        status: 200,
        headers: Vec::new(),
        length: Some(args.hot),
        chunk_size: args.chunk,
        freshness: Freshness::default(),
        fence_position: 0,
        labels: Labels::default(),
    };
    let live = Live::new(store.begin(head).await?, None);
    let mut stream = blake3::Hasher::new().update(b"transfer").finalize_xof();
    for (index, from) in (0..args.hot).step_by(args.chunk as usize).enumerate() {
        let mut chunk = vec![0; (args.hot - from).min(args.chunk.into()) as usize];
        stream.fill(&mut chunk);
        let hash = ChunkHash::from_chunk(&chunk);
        live.put_chunk(index as u32, Bytes::from(chunk), hash).await?;
    }
    let stored = live.finish(writer, args.hot).await?;
    for index in 0..stored.manifest().chunk_count() {
        stored.read_chunk(index).await?;
    }
    Ok(stored.object_id())
}

async fn download(
    args: &TransferEndArgs,
    peer: &str,
    object: ObjectId,
    print_line: &impl Fn(Value),
) -> Result<()> {
    let security = issue_identity(args, DOWNLOADER)?;
    let metrics = Metrics::new()?;
    let transfer = TransferMetrics::new(&metrics)?;
    let peers = Peers::new(Channels::new(security.clone()), Sealer::new(&SECRET), transfer);
    let peers = match args.way {
        ChunkTransport::Grpc => peers,
        ChunkTransport::Lane => {
            peers.with_lanes(Lanes::new(&security, Tasks::new(), Default::default()))
        }
    };
    let cluster_address = peer.to_owned();
    let holder = Member { cluster_address, ..Member::node(NodeId(1), UPLOADER.to_owned()) };
    let (manifest, _) = peers.manifest(&holder, KEY, object).await?;
    // Requests a chunk and verifies it, as a swarm's session does.
    let pull = async |chunk: u32| {
        let wanted = ChunkTarget { key: KEY, object: Some(object), growth: 0 };
        let mut pieces = peers.chunks(&holder, wanted, &[chunk]).await?;
        let mut bytes = 0;
        while let Some(piece) = pieces.next().await {
            let (index, data) = piece?;
            let is_right = manifest.hash(index) == Some(ChunkHash::from_chunk(&data));
            ensure!(is_right, "chunk {index} is wrong");
            bytes += data.len() as u64;
        }
        ensure!(bytes > 0, "chunk {chunk} was not received");
        anyhow::Ok(bytes)
    };
    pull(0).await?;
    let clock = Clock::start();
    let before = usage::read_process(std::process::id()).cpu;
    print_line(serde_json::to_value(DownloaderReady {})?);
    // Cycle through the object's chunks, `in_flight` at a time, until `size` bytes have arrived.
    let mut chunks = (0..manifest.chunk_count()).cycle();
    let mut pulls = FuturesUnordered::new();
    let chunk_bytes = u64::from(args.chunk);
    let mut bytes = 0;
    loop {
        while pulls.len() < args.in_flight && bytes + pulls.len() as u64 * chunk_bytes < args.size {
            pulls.extend(chunks.next().map(&pull));
        }
        match pulls.next().await {
            Some(pulled) => bytes += pulled?,
            None => break,
        }
    }
    let elapsed_us = clock.now().as_micros() as u64;
    let cpu_ms = ms(usage::read_process(std::process::id()).cpu.saturating_sub(before));
    print_line(serde_json::to_value(DownloadSummary { elapsed_us, bytes, cpu_ms })?);
    Ok(())
}

/// Issues the TLS identity of one end. The first process to start creates the CA.
fn issue_identity(args: &TransferEndArgs, name: &str) -> Result<Security> {
    let authority =
        CertificateAuthority::open(&args.folder.join("ca"), "Shoal's transfer benchmark")?;
    Ok(Security::from_files(&authority.issue(&args.folder.join(name), name)?)?)
}
