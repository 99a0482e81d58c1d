//! The simulated network: messages are delayed, reordered, lost and duplicated; links are severed in
//! one or both directions. Streams keep their order and lose nothing, like TCP, until they have
//! stalled for too long.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::super::raft::simulated::{SimProcess, now_us, sleep_us, spawn_outside, within_ms};
use super::rng::SimRng;

/// The delay of a message on a normal link, in microseconds.
const TRAVEL_US: (u64, u64) = (150, 3_000);
/// One in this many messages is late; `LATE_US` is its additional delay, in microseconds.
const LATE_ONE_IN: u64 = 40;
const LATE_US: (u64, u64) = (5_000, 150_000);
/// One in this many calls between super-nodes is duplicated.
const TWICE_ONE_IN: u64 = 60;
/// One in this many messages on a lossy link is lost.
const LOST_ONE_IN: u64 = 4;
/// Interval between attempts on a stalled stream, in microseconds, and the number of attempts.
const RETRY_US: u64 = 100_000;
const TRIES_MAX: u32 = 80;
/// Most messages in one direction of a stream.
const STREAM_MAX: usize = 256;

struct NetState {
    rng: SimRng,
    severed: BTreeMap<(u64, u64), u32>,
    lossy: BTreeSet<u64>,
    slow: BTreeMap<u64, u64>,
    /// The number of calls, by caller and callee.
    calls: BTreeMap<(u64, u64), u64>,
    messages: u64,
    lost: u64,
}

/// The network of one world.
#[derive(Clone)]
pub(super) struct Net(Arc<Mutex<NetState>>);

/// The receiving process and its work; `None` if there is no receiver.
pub(super) type SimDelivery<A> = Option<(SimProcess, BoxFuture<'static, Option<A>>)>;

/// One side of a stream.
pub(super) struct StreamEnd<S, R> {
    pub(super) up: mpsc::Sender<(u64, S)>,
    pub(super) down: mpsc::Receiver<R>,
}

impl<S, R> StreamEnd<S, R> {
    /// Sends a message; returns whether the other side exists.
    pub(super) async fn send(&self, message: S) -> bool {
        self.up.send((now_us(), message)).await.is_ok()
    }
}

impl Net {
    pub(super) fn new(rng: SimRng) -> Self {
        let (severed, lossy, slow, calls) = Default::default();
        Self(Arc::new(Mutex::new(NetState {
            rng,
            severed,
            lossy,
            slow,
            calls,
            messages: 0,
            lost: 0,
        })))
    }

    /// The numbers of sent and of lost messages.
    pub(super) fn counts(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.messages, state.lost)
    }

    /// How often one process has called another.
    pub(super) fn count_calls(&self, from: u64, to: u64) -> u64 {
        self.0.lock().calls.get(&(from, to)).copied().unwrap_or(0)
    }

    /// Severs or restores one direction between two processes. Breaks are counted.
    pub(super) fn sever(&self, from: u64, to: u64, severed: bool) {
        let mut state = self.0.lock();
        let times = state.severed.entry((from, to)).or_default();
        *times = if severed { *times + 1 } else { times.saturating_sub(1) };
    }

    /// Sets whether many messages from and to a process are lost.
    pub(super) fn set_lossy(&self, host: u64, bad: bool) {
        let mut state = self.0.lock();
        if bad {
            state.lossy.insert(host)
        } else {
            state.lossy.remove(&host)
        };
    }

    /// Delays all messages from and to a process.
    pub(super) fn slow(&self, host: u64, us: u64) {
        self.0.lock().slow.insert(host, us);
    }

    /// Ends all network faults.
    pub(super) fn heal(&self) {
        let mut state = self.0.lock();
        state.severed.clear();
        state.lossy.clear();
        state.slow.clear();
    }

    fn is_severed(&self, from: u64, to: u64) -> bool {
        self.0.lock().severed.get(&(from, to)).is_some_and(|times| *times > 0)
    }

    /// How long a message takes; `None` when it is lost.
    fn travel(&self, from: u64, to: u64, may_lose: bool) -> Option<u64> {
        let mut state = self.0.lock();
        state.messages += 1;
        let severed = state.severed.get(&(from, to)).is_some_and(|times| *times > 0);
        let bad = state.lossy.contains(&from) || state.lossy.contains(&to);
        if may_lose && (severed || (bad && state.rng.one_in(LOST_ONE_IN))) {
            state.lost += 1;
            return None;
        }
        let mut us = state.rng.between(TRAVEL_US);
        if state.rng.one_in(LATE_ONE_IN) {
            us += state.rng.between(LATE_US);
        }
        let slow = |host: &u64| state.slow.get(host).copied().unwrap_or(0);
        Some(us + slow(&from) + slow(&to))
    }

    /// Calls `to`. Returns `None` if there is no answer within `ms`, or no receiver. If `doubles`
    /// is set, the message may be duplicated, and is delivered even after the caller has given up;
    /// otherwise it is dropped in that case.
    pub(super) async fn call<A, F>(
        &self,
        from: u64,
        to: u64,
        ms: u64,
        doubles: bool,
        arrive: F,
    ) -> Option<A>
    where
        A: Send + 'static,
        F: Fn() -> SimDelivery<A> + Clone + Send + 'static,
    {
        *self.0.lock().calls.entry((from, to)).or_default() += 1;
        let (sender, receiver) = oneshot::channel();
        let sender = Arc::new(Mutex::new(Some(sender)));
        let twice = doubles && self.0.lock().rng.one_in(TWICE_ONE_IN);
        for _ in 0..=usize::from(twice) {
            let Some(us) = self.travel(from, to, true) else { continue };
            let net = self.clone();
            let arrive = arrive.clone();
            let sender = Arc::clone(&sender);
            spawn_outside(async move {
                sleep_us(us).await;
                net.deliver(from, to, doubles, arrive, sender).await;
            });
        }
        let answer = within_ms(ms, receiver).await;
        drop(sender);
        answer.and_then(Result::ok).flatten()
    }

    async fn deliver<A, F>(&self, from: u64, to: u64, doubles: bool, arrive: F, done: ReplySlot<A>)
    where
        A: Send + 'static,
        F: Fn() -> SimDelivery<A> + Send + 'static,
    {
        if self.is_severed(from, to) || (!doubles && is_given_up(&done)) {
            return;
        }
        let Some((life, work)) = arrive() else {
            self.send_reply(to, from, None, done);
            return;
        };
        let net = self.clone();
        life.spawn(async move {
            let answer = work.await;
            net.send_reply(to, from, answer, done);
        });
    }

    fn send_reply<A: Send + 'static>(
        &self,
        from: u64,
        to: u64,
        answer: Option<A>,
        done: ReplySlot<A>,
    ) {
        let Some(us) = self.travel(from, to, true) else { return };
        let net = self.clone();
        spawn_outside(async move {
            sleep_us(us).await;
            if !net.is_severed(from, to)
                && let Some(sender) = done.lock().take()
            {
                drop(sender.send(answer));
            }
        });
    }

    /// A stream between two processes.
    pub(super) fn stream<S, R>(&self, from: u64, to: u64) -> (StreamEnd<S, R>, StreamEnd<R, S>)
    where
        S: Send + 'static,
        R: Send + 'static,
    {
        let outgoing = self.direction(from, to);
        let incoming = self.direction(to, from);
        (
            StreamEnd { up: outgoing.0, down: incoming.1 },
            StreamEnd { up: incoming.0, down: outgoing.1 },
        )
    }

    fn direction<M: Send + 'static>(
        &self,
        from: u64,
        to: u64,
    ) -> (mpsc::Sender<(u64, M)>, mpsc::Receiver<M>) {
        let (sender, mut queue) = mpsc::channel::<(u64, M)>(STREAM_MAX);
        let (out, receiver) = mpsc::channel(STREAM_MAX);
        let net = self.clone();
        spawn_outside(async move {
            loop {
                let next = queue.recv().await;
                let sent_us = next.as_ref().map_or(now_us(), |(at, _)| *at);
                let arrives = sent_us + net.travel(from, to, false).unwrap_or(0);
                sleep_us(arrives.saturating_sub(now_us())).await;
                let mut tries = 0;
                while net.is_severed(from, to) {
                    sleep_us(RETRY_US).await;
                    tries += 1;
                    if tries > TRIES_MAX {
                        return;
                    }
                }
                // The end of the stream is delayed like a message.
                let Some((_, message)) = next else { return };
                if out.send(message).await.is_err() {
                    return;
                }
            }
        });
        (sender, receiver)
    }
}

type ReplySlot<A> = Arc<Mutex<Option<oneshot::Sender<Option<A>>>>>;

fn is_given_up<A>(done: &ReplySlot<A>) -> bool {
    let done = done.lock();
    done.as_ref().is_none_or(oneshot::Sender::is_closed)
}

/// Creates the work of a process for [`Net::call`].
pub(super) fn delivery<A>(
    life: SimProcess,
    work: impl Future<Output = Option<A>> + Send + 'static,
) -> SimDelivery<A> {
    Some((life, Box::pin(work)))
}
