//! The connections of one origin.
//!
//! Invariants: a connection has at most as many streams as its origin allows; a request that finds no
//! place opens another connection, or waits for one that is being opened and will have room.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::Uri;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::super::connect::BoxError;
use super::Http2;
use super::connection::{self, Connection, STREAMS_MAX};
use crate::clock;

/// Connections to one origin: with one stream each, as many as HTTP/1.1 would need.
const CONNECTIONS_MAX: usize = crate::policy::budget::NODE_REQUESTS_DEFAULT as usize;
/// How long an origin that wanted HTTP/1.1 gets it.
const HTTP1: Duration = Duration::from_secs(60);

/// The connections of one origin.
#[derive(Default)]
pub(super) struct Pool {
    state: Mutex<State>,
    /// A place may be free.
    changed: Notify,
}

#[derive(Default)]
struct State {
    connections: Vec<Arc<Connection>>,
    /// Connections that are being opened.
    opening: usize,
    /// Requests that wait for one of these.
    waiting: usize,
    /// How many streams the newest connection takes.
    limit: Option<usize>,
    wanted_http1: Option<Instant>,
}

/// What a request does that wants a place.
enum Next {
    Take(Stream),
    Open(Opening),
    Wait,
    Http1,
}

/// A place on a connection, until it is dropped.
pub(super) struct Stream {
    pub(super) connection: Arc<Connection>,
    pub(super) pool: Arc<Pool>,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.connection.streams.fetch_sub(1, Ordering::Relaxed);
        self.pool.wake();
    }
}

/// A connection that is being opened, or has failed to when this is dropped.
struct Opening(Arc<Pool>);

impl Drop for Opening {
    fn drop(&mut self) {
        self.0.state.lock().opening -= 1;
        self.0.wake();
    }
}

impl Pool {
    /// A place on a connection, which is opened if none has room; `None` if the origin wants HTTP/1.1.
    /// The caller limits the time.
    pub(super) async fn stream(
        self: &Arc<Self>,
        http2: &Http2,
        origin: &Uri,
    ) -> Result<Option<Stream>, BoxError> {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            match self.next() {
                Next::Take(stream) => return Ok(Some(stream)),
                Next::Http1 => return Ok(None),
                Next::Wait => changed.await,
                Next::Open(opening) => {
                    let Some(opened) = connection::open(&http2.connector, origin).await? else {
                        self.wants_http1();
                        return Ok(None);
                    };
                    let stream = self.add(&opened.connection);
                    drop(opening);
                    let pool = Arc::clone(self);
                    let driven = opened.drive(move |connection| pool.leave(connection));
                    http2.tasks.spawn_until_stopped("origin-connection", driven);
                    return Ok(Some(stream));
                }
            }
        }
    }

    fn next(self: &Arc<Self>) -> Next {
        let mut state = self.state.lock();
        if state.wanted_http1.is_some_and(|at| clock::since(at) < HTTP1) {
            return Next::Http1;
        }
        state.connections.retain(|connection| connection.is_open());
        let has_room = |connection: &&Arc<Connection>| {
            connection.streams.load(Ordering::Relaxed) < connection.limit()
        };
        if let Some(connection) = state.connections.iter().find(has_room) {
            return Next::Take(self.place(connection));
        }
        // Whoever opens a connection takes a place on it.
        let room_soon = state.opening * (state.limit.unwrap_or(STREAMS_MAX) - 1);
        let full = state.connections.len() + state.opening >= CONNECTIONS_MAX;
        if full || state.waiting < room_soon {
            state.waiting += 1;
            return Next::Wait;
        }
        state.opening += 1;
        Next::Open(Opening(Arc::clone(self)))
    }

    fn place(self: &Arc<Self>, connection: &Arc<Connection>) -> Stream {
        connection.streams.fetch_add(1, Ordering::Relaxed);
        Stream { connection: Arc::clone(connection), pool: Arc::clone(self) }
    }

    fn add(self: &Arc<Self>, connection: &Arc<Connection>) -> Stream {
        let mut state = self.state.lock();
        state.limit = Some(connection.limit());
        state.connections.push(Arc::clone(connection));
        self.place(connection)
    }

    /// Forgets a connection without streams; false if it has some.
    fn leave(&self, connection: &Arc<Connection>) -> bool {
        let mut state = self.state.lock();
        let idle = connection.streams.load(Ordering::Relaxed) == 0;
        state.connections.retain(|other| !idle || !Arc::ptr_eq(other, connection));
        idle
    }

    /// Sends requests by HTTP/1.1 for a while, as the origin wants it.
    pub(super) fn wants_http1(&self) {
        self.state.lock().wanted_http1 = Some(clock::monotonic());
        self.wake();
    }

    /// Whether it has connections, or will soon.
    pub(super) fn is_used(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1 || !self.state.lock().connections.is_empty()
    }

    fn wake(&self) {
        self.state.lock().waiting = 0;
        self.changed.notify_waiters();
    }
}
