//! Imports a savepoint from another cluster. The savepoint is admitted, copied, and completed like a local one.
//!
//! Invariants:
//!
//! - Nothing is copied before the import is admitted and charged.
//! - The files of an import that does not complete are removed like those of any failed snapshot, but only after their
//!   only writer, this JobManager, has stopped.
//! - An import always ends at its deadline or when it is cancelled. A copy stops at the next block, and a wait stops
//!   immediately.

use weir_types::ids::Attempt;
use weir_types::snapshot::{Annotations, SnapshotKind};
use weir_types::time::Millis;

use super::Core;
use super::event::Then;
use super::turn::Turn;
use crate::checkpoint::{Event as Step, Request, Reservation, Trigger};
use crate::metadata::{Command, Import};

impl Core {
    pub(super) fn import(&mut self, turn: &mut Turn<'_>, import: Box<Import>, deadline: Millis) {
        let job = import.job.clone();
        let snapshot = import.snapshot.clone();
        tracing::info!(%snapshot, step = "reserving", from = import.origin.directory, "importing");
        let request = import.request.clone().map(|id| Request {
            id,
            kind: SnapshotKind::Savepoint,
            trigger: Trigger::Import,
            directory: Some(import.origin.directory.clone()),
            timeout_ms: None,
            owner: import.owner.clone(),
            annotations: Annotations::default(),
            evict: false,
        });
        let reservation = Reservation {
            snapshot: snapshot.clone(),
            barrier: import.barrier,
            kind: SnapshotKind::Savepoint,
            trigger: Trigger::Import,
            attempt: Attempt(0),
            request,
            directory: import.directory.clone(),
            deadline_ms: deadline.0,
            triggered_at_ms: turn.now.clock.0,
            subtasks: 0,
        };
        self.enter_alone(turn, &job, Step::Importing(reservation));
        turn.commit(Command::Import(import), Then::Reserved(job, snapshot));
    }
}
