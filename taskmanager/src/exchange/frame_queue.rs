//! Turns the queue of a connection's frames into a stream that delivers them in bursts.
//!
//! The gRPC encoder combines the frames that are ready into one write. The runtime, however, runs a woken task before
//! other waiting tasks, so the encoder would see each frame alone.

use std::task::Poll;

use futures::Stream;
use tokio::sync::mpsc;

/// Returns the queued frames. Before the first frame of a burst, the stream yields to the tasks of the other channels.
pub(super) fn in_bursts<T>(mut queue: mpsc::Receiver<T>) -> impl Stream<Item = T> {
    let mut was_waiting = false;
    futures::stream::poll_fn(move |cx| {
        if std::mem::take(&mut was_waiting) && !queue.is_empty() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let frame = queue.poll_recv(cx);
        was_waiting = frame.is_pending();
        frame
    })
}
