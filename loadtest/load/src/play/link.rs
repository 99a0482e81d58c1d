//! A long link on loopback: a proxy that delays all bytes, and holds them back while it is severed.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

use crate::clock::Clock;
use crate::tasks::TaskGroup;

/// Most pieces in flight in one direction of a connection, and their largest size in bytes.
const PIECES_MAX: usize = 256;
const PIECE_BYTES_MAX: usize = 64 * 1024;

/// A running link. It ends when it is dropped.
#[derive(Debug)]
pub(super) struct LongLink {
    pub(super) address: SocketAddr,
    is_severed: watch::Sender<bool>,
    tasks: TaskGroup,
}

impl LongLink {
    /// Starts a link whose connections lead to the `servers` in turn, like a load balancer's.
    pub(super) async fn start(servers: Vec<SocketAddr>, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (is_severed, state) = watch::channel(false);
        let link = Self { address: listener.local_addr()?, is_severed, tasks: TaskGroup::new() };
        let tasks = link.tasks.clone();
        link.tasks.spawn(async move {
            for first in (0..servers.len()).cycle() {
                let Ok((client, _)) = listener.accept().await else { return };
                let mut servers = servers.clone();
                servers.rotate_left(first);
                let state = state.clone();
                // Either side may close its connection at any time.
                tasks
                    .spawn(async move { drop(connect(client, &servers, round_trip, state).await) });
            }
        });
        Ok(link)
    }

    pub(super) fn set_severed(&self, is_severed: bool) {
        self.is_severed.send_replace(is_severed);
    }
}

impl Drop for LongLink {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

async fn connect(
    client: TcpStream,
    servers: &[SocketAddr],
    round_trip: Duration,
    is_severed: watch::Receiver<bool>,
) -> io::Result<()> {
    // The handshake of TCP.
    tokio::time::sleep(round_trip).await;
    let server = TcpStream::connect(servers).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) =
        (client.into_split(), server.into_split());
    let there = forward(from_client, to_server, round_trip / 2, is_severed.clone());
    tokio::try_join!(there, forward(from_server, to_client, round_trip / 2, is_severed)).map(drop)
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
    mut is_severed: watch::Receiver<bool>,
) -> io::Result<()> {
    let clock = Clock::start();
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    let reading = async move {
        loop {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES_MAX);
            let is_end = from.read_buf(&mut piece).await? == 0;
            if sender.send((clock.now() + delay, piece)).await.is_err() || is_end {
                return Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((due, piece)) = pieces.recv().await {
            tokio::time::sleep_until(clock.at(due)).await;
            is_severed.wait_for(|is_severed| !is_severed).await.map_err(io::Error::other)?;
            to.write_all(&piece).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(drop)
}
