//! Passes failed rows to the task loop from code that cannot emit them: a sink's I/O task, and the parts of a join.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use weir_types::{Error, Result};

use super::{DeadLetter, ErrorHandler, ErrorWindow, Tally};
use crate::element::Batch;

/// The handle through which an operator with an error mode reports the outcome of its rows. Clones share their state.
#[derive(Clone, Debug)]
pub struct Rejections(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    handler: ErrorHandler,
    /// Set once the share of rejected rows has exceeded its limit.
    failure: Option<Error>,
    waker: Option<Waker>,
    /// The recent rows and errors of [`Rejections::record_late`].
    late_window: ErrorWindow,
}

impl State {
    /// Wakes the task loop if there are dead letters, and returns the failure.
    fn notify(&mut self) -> Result<()> {
        if !self.handler.letters.is_empty() {
            self.waker.take().into_iter().for_each(Waker::wake);
        }
        self.failure.clone().map_or(Ok(()), Err)
    }
}

impl Rejections {
    /// Creates a handle that passes rejected rows to `handler`.
    pub fn new(handler: ErrorHandler) -> Self {
        Self(Arc::new(Mutex::new(State { handler, failure: None, waker: None, late_window: ErrorWindow::default() })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that `accepted_rows` rows have succeeded, and that those of `letters` have failed.
    ///
    /// # Errors
    /// If the share of rejected rows exceeds the table's limit, or has exceeded it before.
    pub fn record(&self, accepted_rows: usize, letters: Vec<DeadLetter>) -> Result<()> {
        let mut state = self.lock();
        if state.failure.is_none() {
            state.failure = state.handler.record(accepted_rows, letters).err();
        }
        state.notify()
    }

    /// Records the failure of a row that was recorded as accepted. The limit applies to such failures separately.
    /// `accepted_rows` have succeeded since the previous one; with `None`, the limit does not apply.
    ///
    /// # Errors
    /// As [`Rejections::record`].
    pub fn record_late(&self, accepted_rows: Option<usize>, letter: DeadLetter) -> Result<()> {
        let mut state = self.lock();
        let State { handler, failure, late_window, .. } = &mut *state;
        match accepted_rows {
            _ if failure.is_some() => {}
            None => handler.accept_failures(vec![letter]),
            Some(accepted_rows) => {
                std::mem::swap(&mut handler.window, late_window);
                *failure = handler.record(accepted_rows, vec![letter]).err();
                std::mem::swap(&mut handler.window, late_window);
            }
        }
        state.notify()
    }

    /// Returns the name of the job.
    pub fn job_name(&self) -> String {
        self.lock().handler.origin.job.clone()
    }

    /// See [`ErrorHandler::tally`].
    pub fn tally(&self) -> Option<Tally> {
        self.lock().handler.tally().cloned()
    }

    /// Returns whether dead letters wait to be emitted.
    pub fn has_letters(&self) -> bool {
        !self.lock().handler.letters.is_empty()
    }

    /// Returns `Ready` when dead letters wait to be emitted.
    pub fn poll_letters(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        if state.handler.letters.is_empty() {
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// See [`ErrorHandler::take_letters`].
    pub fn take_letters(&self) -> Result<Option<Batch>> {
        self.lock().handler.take_letters()
    }
}
