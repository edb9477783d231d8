//! Updates the annotations that users attach to snapshots.

use weir_types::annotations::AnnotationChange;
use weir_types::ids::SnapshotId;
use weir_types::snapshot::SnapshotState;
use weir_types::{Code, Error};

use super::State;
use super::command::{Applied, Reply};
use super::deletion::no_snapshot;

impl State {
    pub(super) fn annotate(&mut self, snapshot: &SnapshotId, change: &AnnotationChange) -> Reply {
        let entry = self.snapshots.get(snapshot).ok_or_else(|| no_snapshot(snapshot))?;
        if entry.state == SnapshotState::Deleting {
            return Err(Error::new(Code::FailedPrecondition, format!("snapshot {snapshot} is being deleted")));
        }
        let annotations = entry.annotations.changed(change)?;
        if let Some(mut entry) = self.snapshots.get_mut(snapshot) {
            entry.annotations = annotations;
        }
        Ok(Applied { snapshot: Some(snapshot.clone()), ..Applied::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{delete, fail, run, savepoint, take};
    use super::super::{Command, State};
    use super::*;
    use crate::checkpoint::Trigger;
    use weir_types::time::Millis;

    fn rename(state: &mut State, snapshot: &SnapshotId, name: &str) -> Reply {
        let change = AnnotationChange { name: Some(name.to_owned()), ..AnnotationChange::default() };
        state.apply(Millis(1), Command::Annotate { snapshot: snapshot.clone(), request: None, change })
    }

    #[test]
    fn failed_attempts_are_annotated_and_what_is_being_deleted_is_not() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let failed = fail(&mut state, 1, 1, 1, Trigger::User, Code::Timeout);
        rename(&mut state, &failed, "why").unwrap();
        let first = take(&mut state, 2, 1, 2);
        take(&mut state, 3, 1, 3);
        delete(&mut state, 4, &first, false).unwrap();
        assert_eq!(rename(&mut state, &first, "x").unwrap_err().code, Code::FailedPrecondition);
        assert_eq!(rename(&mut state, &savepoint(1, 9), "x").unwrap_err().code, Code::NotFound);
    }
}
