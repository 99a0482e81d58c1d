//! A deterministic watch channel. Tokio's channel wakes its receivers in random order; this one
//! wakes them in the order of their creation.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use openraft::async_runtime::watch::{RecvError, SendError};
use openraft::async_runtime::{Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

/// Creates deterministic watch channels.
pub(in crate::supernode) struct OrderedWatch;

struct WatchChannel<T> {
    value: RwLock<T>,
    ends: Mutex<WatchState>,
}

/// The bookkeeping that a channel's senders and receivers share.
struct WatchState {
    /// The number of sent values.
    version: u64,
    senders: usize,
    receivers: usize,
    /// The number of the last receiver that was made.
    last: u64,
    waiting: BTreeMap<u64, Waker>,
}

impl<T> WatchChannel<T> {
    /// Applies `change` to the shared state, and wakes all waiting receivers.
    fn wake_all(&self, change: impl FnOnce(&mut WatchState)) {
        let waiting = {
            let mut ends = self.ends.lock();
            change(&mut ends);
            std::mem::take(&mut ends.waiting)
        };
        waiting.into_values().for_each(Waker::wake);
    }
}

/// The sending end.
pub(in crate::supernode) struct Sender<T>(Arc<WatchChannel<T>>);

/// A receiving end.
pub(in crate::supernode) struct Receiver<T> {
    shared: Arc<WatchChannel<T>>,
    number: u64,
    /// The version that was seen last.
    seen: u64,
}

impl<T> Receiver<T> {
    /// Creates a receiver that has seen the version `seen`, or the newest.
    fn new(shared: &Arc<WatchChannel<T>>, seen: Option<u64>) -> Self {
        let mut ends = shared.ends.lock();
        ends.receivers += 1;
        ends.last += 1;
        let number = ends.last;
        let seen = seen.unwrap_or(ends.version);
        drop(ends);
        Self { shared: Arc::clone(shared), number, seen }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.ends.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.wake_all(|ends| ends.senders -= 1);
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, Some(self.seen))
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut ends = self.shared.ends.lock();
        ends.receivers -= 1;
        let waker = ends.waiting.remove(&self.number);
        drop(ends);
        drop(waker);
    }
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let (version, receivers, last) = Default::default();
        let ends = WatchState { version, senders: 1, receivers, last, waiting: BTreeMap::new() };
        let shared = Arc::new(WatchChannel { value: RwLock::new(init), ends: Mutex::new(ends) });
        let receiver = Receiver::new(&shared, None);
        (Sender(shared), receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.ends.lock().receivers == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            *current = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        let is_modified = modify(&mut self.0.value.write());
        if is_modified {
            self.0.wake_all(|ends| ends.version += 1);
        }
        is_modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, None)
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        poll_fn(|cx| {
            let mut ends = self.shared.ends.lock();
            if ends.version != self.seen {
                self.seen = ends.version;
                return Poll::Ready(Ok(()));
            }
            if ends.senders == 0 {
                return Poll::Ready(Err(RecvError(())));
            }
            let before = ends.waiting.insert(self.number, cx.waker().clone());
            drop(ends);
            drop(before);
            Poll::Pending
        })
        .await
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        self.seen = self.shared.ends.lock().version;
        self.shared.value.read()
    }
}
