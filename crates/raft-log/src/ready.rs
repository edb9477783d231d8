//! The only code that defines a member's order of operations for durability: **persist, then send, then apply**.
//!
//! A vote or an entry is on disk before any message that depends on it is sent. A command is applied only when it is
//! committed and on the local disk. A leader's messages promise nothing about its own disk, so the leader sends its
//! entries first and all members sync them concurrently. The leader's own copy counts toward the majority once it is
//! synced.

use std::sync::Arc;

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeV2, Entry, EntryType, Message, MessageType, Snapshot};
use raft::{ReadState, SnapshotStatus, StateRole};
use weir_types::ids::Term;
use weir_types::{Code, Error as UserError, Result as UserResult};

use crate::error::{Error, Result};
use crate::machine::{Command, StateMachine};
use crate::member::{Member, answer, broken, is_proposed};
use crate::node::NodeId;
use crate::wire::Frame;

impl<M: StateMachine> Member<M> {
    /// Processes one `Ready` from raft-rs.
    pub(crate) fn on_ready(&mut self) -> UserResult<()> {
        let mut ready = self.raft.ready();
        let entries = ready.take_entries();
        let mut hard_state = ready.hs().cloned();

        // Send a leader's messages early. For other roles, raft-rs returns all messages as persisted messages.
        self.send(ready.take_messages());

        // Persist. A snapshot replaces the log, so it comes first; a bare commit index needs no sync.
        if !ready.snapshot().is_empty() {
            let snapshot = ready.snapshot().clone();
            self.raft.mut_store().install(&snapshot, hard_state.take())?;
            self.restore(&snapshot)?;
        }
        if !entries.is_empty() || (ready.must_sync() && hard_state.is_some()) {
            self.raft.mut_store().persist(entries, hard_state)?;
        } else if let Some(hard_state) = hard_state {
            self.raft.mut_store().set_commit(hard_state.commit);
        }

        // Send.
        self.send(ready.take_persisted_messages());

        // Collect the results of persisting. In a single-member group, persisting an entry commits it.
        let read_states = ready.take_read_states();
        let committed = ready.take_committed_entries();
        let mut light = self.raft.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            self.raft.mut_store().set_commit(commit);
        }
        self.send(light.take_messages());

        // Apply last, because raft-rs does not expect a leader to apply its own removal before `advance_append`.
        self.confirm_barriers(read_states);
        self.apply(committed)?;
        self.apply(light.take_committed_entries())?;
        self.raft.advance_apply_to(self.applied);

        self.finish_barriers();
        self.abandon_pending_unless_leading();
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            let Some(to) = NodeId::new(message.to) else { continue };
            let bytes: Bytes = match message.write_to_bytes() {
                Ok(bytes) => bytes.into(),
                Err(error) => {
                    tracing::error!(%error, "could not encode a raft message");
                    continue;
                }
            };
            if message.get_msg_type() != MessageType::MsgSnapshot {
                self.transport.send(to, Frame::Raft(bytes).encode());
            } else if self.transfers.splits(bytes.len()) {
                tracing::info!(%to, bytes = bytes.len(), "sending a snapshot in chunks");
                self.transfers.start(self.raft.raft.term, self.raft.raft.id, message.to, bytes);
            } else {
                self.transport.send(to, Frame::Raft(bytes).encode());
                // There is no delivery receipt. Raft probes the member again and resends the snapshot if necessary.
                self.raft.report_snapshot(message.to, SnapshotStatus::Finish);
            }
        }
        self.flush_transfers();
    }

    /// Sends the pending snapshot chunks and chunk acknowledgements.
    pub(crate) fn flush_transfers(&mut self) {
        for (to, frame) in self.transfers.outbox.drain(..) {
            if let Some(to) = NodeId::new(to) {
                self.transport.send(to, frame.encode());
            }
        }
    }

    fn restore(&mut self, snapshot: &Snapshot) -> UserResult<()> {
        let metadata = snapshot.get_metadata();
        tracing::info!(index = metadata.index, bytes = snapshot.data.len(), "restoring the leader's snapshot");
        let mut machine = self.machine.write();
        machine.restore(&snapshot.data)?;
        (self.applied, self.applied_term) = (metadata.index, metadata.term);
        self.progress.send_replace(self.applied);
        Ok(())
    }

    /// Applies committed entries exactly once and in order, and replies to their proposers.
    fn apply(&mut self, entries: Vec<Entry>) -> UserResult<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let machine = Arc::clone(&self.machine);
        let mut machine = machine.write();
        let mut answers = Vec::with_capacity(self.pending.len().min(entries.len()));
        for entry in &entries {
            if entry.index != self.applied + 1 {
                return Err(UserError::internal(format!(
                    "raft committed entry {} after entry {}",
                    entry.index, self.applied
                )));
            }
            let result = match entry.get_entry_type() {
                EntryType::EntryNormal if is_proposed(entry) => {
                    machine.apply(Command { index: entry.index, term: Term(entry.term), data: &entry.data })
                }
                EntryType::EntryNormal => Bytes::new(),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    self.apply_members(entry)?;
                    Bytes::new()
                }
            };
            (self.applied, self.applied_term) = (entry.index, entry.term);
            self.complete_proposal(entry, result, &mut answers);
        }
        self.progress.send_replace(self.applied);
        // Release the lock before replying, since a proposer may read the state immediately.
        drop(machine);
        for (reply, result) in answers {
            answer(reply, result);
        }
        Ok(())
    }

    /// Queues the reply for an applied entry. A pending proposal with the same index but a different term was
    /// overwritten, and fails.
    fn complete_proposal(
        &mut self,
        entry: &Entry,
        result: Bytes,
        answers: &mut Vec<(crate::member::Reply, Result<Bytes>)>,
    ) {
        while self.pending.front().is_some_and(|pending| pending.index <= entry.index) {
            let Some(pending) = self.pending.pop_front() else { return };
            let result = match pending.index == entry.index && pending.term == entry.term {
                true => Ok(result.clone()),
                false => Err(self.not_leader()),
            };
            answers.push((pending.reply, result));
        }
    }

    fn apply_members(&mut self, entry: &Entry) -> UserResult<()> {
        // The log is replayed after a restart, but the stored membership already includes this change.
        if entry.index <= self.raft.store().members_index() {
            return Ok(());
        }
        let damaged = |error: protobuf::ProtobufError| {
            UserError::new(Code::Corrupt, format!("raft entry {} is not a valid membership change", entry.index))
                .with_detail(error.to_string())
        };
        let conf = if entry.get_entry_type() == EntryType::EntryConfChange {
            self.raft.apply_conf_change(&ConfChange::parse_from_bytes(&entry.data).map_err(damaged)?)
        } else {
            self.raft.apply_conf_change(&ConfChangeV2::parse_from_bytes(&entry.data).map_err(damaged)?)
        };
        let conf = conf.map_err(|error| broken("could not change the raft group's members", &error))?;
        tracing::info!(index = entry.index, voters = ?conf.voters, learners = ?conf.learners, "raft members changed");
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader && !conf.voters.contains(&raft.id) {
            // This member was elected while its removal was pending. Step down, because raft-rs would keep it as leader
            // and then fail on its missing vote.
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        self.raft.mut_store().persist_members(entry.index, conf)
    }

    fn confirm_barriers(&mut self, states: Vec<ReadState>) {
        for state in states {
            let Ok(number) = state.request_ctx.as_slice().try_into().map(u64::from_le_bytes) else { continue };
            // A confirmation also covers all earlier read barriers.
            while self.barriers.sent.front().is_some_and(|(sent, _)| *sent <= number) {
                let Some((_, replies)) = self.barriers.sent.pop_front() else { break };
                self.barriers.confirmed.push((state.index, replies));
            }
        }
    }

    fn finish_barriers(&mut self) {
        let applied = self.applied;
        for (_, replies) in self.barriers.confirmed.extract_if(.., |(index, _)| *index <= applied) {
            for reply in replies {
                answer(reply, Ok(()));
            }
        }
    }

    /// Fails all pending proposals if this member is no longer the leader, since it may never learn their outcome.
    fn abandon_pending_unless_leading(&mut self) {
        if self.raft.raft.state != StateRole::Leader {
            for pending in self.pending.drain(..) {
                answer(pending.reply, Err(Error::OutcomeUnknown));
            }
        }
    }
}
