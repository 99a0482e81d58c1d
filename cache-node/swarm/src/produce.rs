//! Generator-style streams: an async task sends messages, and the stream yields them.

use std::future::ready;

use futures::FutureExt;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc;

/// The messages that `task` sends, until it ends. It makes progress only while the stream is polled,
/// and ends with it.
pub(super) fn produce<T, F>(task: impl FnOnce(mpsc::Sender<T>) -> F) -> BoxStream<'static, T>
where
    T: Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let (sender, mut sent) = mpsc::channel(1);
    let task = task(sender).into_stream().filter_map(|()| ready(None));
    let messages = stream::poll_fn(move |context| sent.poll_recv(context));
    stream::select(task, messages).boxed()
}
