//! A three-member etcd cluster on loopback and a gRPC client for its key-value API: the baseline
//! for the index benchmark. It runs with default durability and without TLS, which favours etcd.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use shoal_load::clock::retry;
use shoal_load::process::usage::{self, ResourceUsage};
use shoal_load::process::{ManagedProcess, find_program};
use tonic::transport::{Channel, Endpoint};

use crate::disk;
use crate::ports::free_addresses;
use wire::kv_client::KvClient;

/// The generated messages of etcd's API.
mod wire {
    #![expect(unused_qualifications, reason = "generated")]
    #![expect(unreachable_pub, reason = "generated")]
    #![expect(clippy::allow_attributes_without_reason, reason = "generated")]
    tonic::include_proto!("etcdserverpb");
}

/// Number of members in the cluster.
pub const MEMBERS: usize = 3;
/// etcd's database quota, in bytes. The default of 2 GiB would cut a long run short.
const QUOTA_BYTES: u64 = 8 << 30;
/// How long the members may take to elect a leader.
const READY_DEADLINE: Duration = Duration::from_secs(60);
/// Pause between retries.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of one call.
const CALL_DEADLINE: Duration = Duration::from_secs(20);
/// Timeout for connecting.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// The largest request that etcd accepts, in bytes.
const REQUEST_BYTES_MAX: usize = 10 * 1024 * 1024;

/// Finds the `etcd` executable.
///
/// # Errors
/// When it is not found.
pub fn find(given: Option<&Path>) -> Result<PathBuf> {
    find_program("etcd", given).context(
        "the program `etcd` is not on PATH; install it (apt-get install etcd-server), give --etcd FILE, or \
         leave --against out",
    )
}

/// The first line of `etcd --version`.
pub fn version(program: &Path) -> String {
    let stdout = std::process::Command::new(program).arg("--version").output();
    let output_bytes = stdout.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&output_bytes).lines().next().unwrap_or_default().to_owned()
}

/// A running cluster.
#[derive(Debug)]
pub struct Etcd {
    program: PathBuf,
    folder: PathBuf,
    /// Each member's arguments.
    args: Vec<Vec<String>>,
    processes: Vec<ManagedProcess>,
    /// One connection to each member.
    pub clients: Vec<EtcdClient>,
}

impl Etcd {
    /// Starts the members with their data in `folder`, and waits until a write is acknowledged.
    ///
    /// # Errors
    /// When the members do not start.
    pub async fn start(program: &Path, folder: &Path, txn_ops: usize) -> Result<Self> {
        std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        let ports: Vec<_> = free_addresses(2 * MEMBERS)?.iter().map(SocketAddr::port).collect();
        let (client_ports, peer_ports) = ports.split_at(MEMBERS);
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let initial_cluster =
            peer_ports.iter().enumerate().map(|(at, port)| format!("e{at}={}", url(port)));
        let all = initial_cluster.collect::<Vec<_>>().join(",");
        let mut etcd = Self {
            program: program.to_owned(),
            folder: folder.to_owned(),
            args: Vec::new(),
            processes: Vec::new(),
            clients: Vec::new(),
        };
        for (at, (client, peer)) in client_ports.iter().zip(peer_ports).enumerate() {
            let args = [
                format!("--name=e{at}"),
                format!("--data-dir={}", data_dir(folder, at).display()),
                format!("--listen-client-urls={}", url(client)),
                format!("--advertise-client-urls={}", url(client)),
                format!("--listen-peer-urls={}", url(peer)),
                format!("--initial-advertise-peer-urls={}", url(peer)),
                format!("--initial-cluster={all}"),
                format!("--quota-backend-bytes={QUOTA_BYTES}"),
                format!("--max-txn-ops={txn_ops}"),
                format!("--max-request-bytes={REQUEST_BYTES_MAX}"),
                "--logger=zap".to_owned(),
                "--log-level=error".to_owned(),
            ];
            etcd.args.push(args.to_vec());
            etcd.clients.push(EtcdClient::new(&url(client))?);
        }
        etcd.start_members().await?;
        Ok(etcd)
    }

    /// Starts all members, and waits until each accepts a write.
    async fn start_members(&mut self) -> Result<()> {
        for (at, args) in self.args.iter().enumerate() {
            let name = format!("e{at}");
            let log = self.folder.join(format!("e{at}.log"));
            self.processes.push(ManagedProcess::start(&name, &self.program, args, &log, false)?);
        }
        for (client, process) in self.clients.iter().zip(&self.processes) {
            let write = async || client.put(Bytes::from_static(b"ready")).await;
            if let Err(reason) = retry(RETRY_INTERVAL, READY_DEADLINE, write).await {
                let log_tail = process.log_tail();
                bail!("etcd does not accept writes: {reason}; end of its log:\n{log_tail}");
            }
        }
        Ok(())
    }

    /// Stops all members gracefully and starts them again. For every read, etcd 3.4 copies a buffer
    /// as large as the largest batch that it has written; restarting keeps that cost out of the
    /// read measurements.
    ///
    /// # Errors
    /// When the members do not restart.
    pub async fn restart(&mut self) -> Result<()> {
        for mut process in self.processes.drain(..) {
            process.stop().await?;
        }
        self.start_members().await
    }

    /// Resource usage of each member.
    pub fn usage(&self) -> Vec<ResourceUsage> {
        self.processes.iter().map(|process| usage::read_process(process.pid())).collect()
    }

    /// Bytes in the first member's data directory.
    pub fn disk_bytes(&self) -> u64 {
        disk::bytes_in(&data_dir(&self.folder, 0))
    }
}

fn data_dir(folder: &Path, member: usize) -> PathBuf {
    folder.join(format!("e{member}"))
}

/// A connection to one member.
#[derive(Clone, Debug)]
pub struct EtcdClient {
    api: KvClient<Channel>,
}

impl EtcdClient {
    fn new(url: &str) -> Result<Self> {
        let endpoint = Endpoint::from_shared(url.to_owned())?;
        let endpoint = endpoint.connect_timeout(CONNECT_DEADLINE).tcp_nodelay(true);
        Ok(Self { api: KvClient::new(endpoint.connect_lazy()) })
    }

    /// Puts one key, with a one-byte value that means "complete".
    ///
    /// # Errors
    /// When the write is not acknowledged.
    pub async fn put(&self, key: Bytes) -> Result<(), String> {
        with_deadline(self.api.clone().put(put_request(key))).await.map(drop)
    }

    /// Puts all `keys` in one transaction.
    ///
    /// # Errors
    /// When the transaction is not acknowledged.
    pub async fn txn(&self, keys: impl Iterator<Item = Bytes>) -> Result<(), String> {
        let op = |key| wire::RequestOp {
            request: Some(wire::request_op::Request::RequestPut(put_request(key))),
        };
        let request = wire::TxnRequest { success: keys.map(op).collect() };
        if with_deadline(self.api.clone().txn(request)).await?.succeeded {
            Ok(())
        } else {
            Err("the transaction failed".to_owned())
        }
    }

    /// Counts the keys that start with `prefix`, up to `limit`.
    ///
    /// # Errors
    /// When the call fails or times out.
    pub async fn range(
        &self,
        prefix: &[u8],
        limit: usize,
        serializable: bool,
    ) -> Result<usize, String> {
        let request = wire::RangeRequest {
            key: Bytes::copy_from_slice(prefix),
            range_end: prefix_end(prefix),
            limit: i64::try_from(limit).unwrap_or(i64::MAX),
            serializable,
            keys_only: true,
        };
        Ok(with_deadline(self.api.clone().range(request)).await?.kvs.len())
    }
}

fn put_request(key: Bytes) -> wire::PutRequest {
    wire::PutRequest { key, value: Bytes::from_static(b"c") }
}

async fn with_deadline<T>(
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, String> {
    match tokio::time::timeout(CALL_DEADLINE, call).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no answer within {CALL_DEADLINE:?}")),
    }
}

/// The first key that sorts after all keys starting with `prefix`. Empty if there is no such key,
/// which etcd treats as an unbounded range.
fn prefix_end(prefix: &[u8]) -> Bytes {
    let kept = prefix.iter().rposition(|byte| *byte != u8::MAX).map_or(0, |last| last + 1);
    let mut end = prefix[..kept].to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_increments_the_last_byte() {
        assert_eq!(prefix_end(b"ab"), Bytes::from_static(b"ac"));
        assert_eq!(prefix_end(&[1, 0xff, 0xff]), Bytes::from_static(&[2]));
        assert_eq!(prefix_end(&[0xff]), Bytes::new());
    }

    #[test]
    fn missing_etcd_error_names_the_package() {
        let message = find(Some(Path::new("/nowhere/etcd"))).unwrap_err().to_string();
        assert!(message.contains("apt-get install etcd-server"), "{message}");
    }
}
