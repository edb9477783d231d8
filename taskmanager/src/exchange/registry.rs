//! Matches incoming channels with the subtasks that are deployed on this TaskManager, whichever arrives first.
//!
//! Each channel can be claimed once. A channel that arrives before its subtask waits without credits, so it uses no
//! memory except for its id. A channel of an older attempt is rejected.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;
use weir_dataflow::channel::ChannelSender;
use weir_types::deployment::ChannelId;
use weir_types::ids::{Attempt, JobId};
use weir_types::{Code, Error, Result};

use super::Channel;
use crate::fences::Fences;

/// The maximum number of channels that may be waiting for a deployment.
const WAITING_MAX: usize = 65_536;

/// A channel's receiving subtask.
pub(super) struct Target {
    pub(super) channel: Channel,
    pub(super) sender: ChannelSender,
}

enum Meeting {
    /// The subtask is deployed, but the peer has not opened the channel yet.
    Offered(Box<Target>),
    /// The peer has opened the channel, but the subtask is not deployed yet.
    Awaited(oneshot::Sender<Result<Box<Target>>>),
    /// The channel is connected to its subtask and cannot be opened again.
    Met,
}

pub(super) struct Registry(Mutex<State>);

struct State {
    meetings: HashMap<ChannelId, Meeting>,
    fences: Fences,
    waiting: usize,
}

impl Registry {
    pub(super) fn new(fences: Fences) -> Self {
        Self(Mutex::new(State { meetings: HashMap::new(), fences, waiting: 0 }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fences the channels of earlier attempts, including those that are already waiting.
    pub(super) fn begin(&self, job: &JobId, attempt: Attempt) {
        let mut state = self.lock();
        if state.fences.raise(job, attempt).is_err() {
            return;
        }
        let State { meetings, fences, waiting } = &mut *state;
        let over = meetings.extract_if(|id, _| id.job == *job && id.attempt < attempt);
        for (id, meeting) in over {
            if let Meeting::Awaited(opener) = meeting {
                *waiting -= 1;
                let _opener_gone = fences.check(&id.job, id.attempt).map_err(|error| opener.send(Err(error)));
            }
        }
    }

    /// Removes the attempt's connected and offered channels. An offered channel that was never opened fails.
    pub(super) fn end(&self, job: &JobId, attempt: Attempt) {
        let ended = |id: &ChannelId, meeting: &mut Meeting| {
            id.job == *job && id.attempt == attempt && !matches!(meeting, Meeting::Awaited(_))
        };
        self.lock().meetings.retain(|id, meeting| !ended(id, meeting));
    }

    /// Registers the receiving subtask of a channel.
    pub(super) fn offer(&self, channel: Channel, sender: ChannelSender) -> Result<()> {
        let mut state = self.lock();
        let id = channel.id.clone();
        let target = Box::new(Target { channel, sender });
        match state.meetings.insert(id.clone(), Meeting::Met) {
            None => {
                state.meetings.insert(id, Meeting::Offered(target));
            }
            Some(Meeting::Awaited(opener)) => {
                state.waiting -= 1;
                if let Err(Ok(target)) = opener.send(Ok(target)) {
                    state.meetings.insert(id, Meeting::Offered(target));
                }
            }
            Some(Meeting::Offered(_) | Meeting::Met) => {
                return Err(Error::internal(format!("channel {id} was deployed twice")));
            }
        }
        Ok(())
    }

    /// Registers a channel that a peer has opened. The returned receiver resolves when its subtask is deployed.
    pub(super) fn claim(&self, id: &ChannelId) -> Result<oneshot::Receiver<Result<Box<Target>>>> {
        let mut state = self.lock();
        let State { meetings, fences, waiting } = &mut *state;
        fences.check(&id.job, id.attempt)?;
        let (opener, met) = oneshot::channel();
        match meetings.entry(id.clone()) {
            Entry::Vacant(_) if *waiting >= WAITING_MAX => {
                return Err(Error::new(Code::ResourceExhausted, "too many channels are waiting for deployment"));
            }
            Entry::Vacant(vacant) => {
                *waiting += 1;
                vacant.insert(Meeting::Awaited(opener));
            }
            Entry::Occupied(mut occupied) => match occupied.insert(Meeting::Met) {
                // The send cannot fail, because this function still holds the receiver.
                Meeting::Offered(target) => drop(opener.send(Ok(target))),
                meeting @ (Meeting::Awaited(_) | Meeting::Met) => {
                    occupied.insert(meeting);
                    return Err(Error::new(Code::AlreadyExists, format!("channel {id} is already open")));
                }
            },
        }
        Ok(met)
    }

    /// Removes a channel that has stopped waiting for its subtask.
    pub(super) fn give_up(&self, id: &ChannelId) {
        let mut state = self.lock();
        if matches!(state.meetings.get(id), Some(Meeting::Awaited(_))) {
            state.meetings.remove(id);
            state.waiting -= 1;
        }
    }
}
