//! The root directories under which snapshots are stored, and the update of the catalogue when a root is moved.

use std::path::Path;

use weir_types::ids::SnapshotId;
use weir_types::location;

use super::State;

impl State {
    /// Rewrites all stored paths under `from` to be under `to`.
    pub(super) fn move_root(&mut self, from: &str, to: &str) {
        let inside: Vec<(SnapshotId, String)> = self
            .snapshots
            .values()
            .filter_map(|entry| Some((entry.id.clone(), moved(&entry.directory, from, to)?)))
            .collect();
        for (snapshot, directory) in inside {
            if let Some(mut entry) = self.snapshots.get_mut(&snapshot) {
                entry.directory = directory;
            }
        }
        for restore in self.jobs.values_mut().filter_map(|job| job.restore.as_mut()) {
            if let Some(directory) = moved(&restore.directory, from, to) {
                restore.directory = directory;
            }
        }
        if self.roots.remove(from) {
            self.roots.insert(to.to_owned());
        }
    }
}

/// Returns the path of a directory after `from` has moved to `to`, or `None` if it is not under `from`.
pub fn moved(directory: &str, from: &str, to: &str) -> Option<String> {
    // Older releases stored URLs without converting them to paths.
    let path = location::path(directory).unwrap_or(directory);
    let below = Path::new(path).strip_prefix(from).ok()?;
    Some(Path::new(to).join(below).display().to_string())
}

#[cfg(test)]
mod tests {
    use weir_types::job::JobChange;
    use weir_types::time::Millis;

    use super::super::Command;
    use super::super::fixture::{change, job, run, take};
    use super::*;

    #[test]
    fn paths_follow_a_moved_root() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let first = take(&mut state, 1, 1, 1);
        let second = take(&mut state, 2, 1, 2);
        let place = |state: &mut State, id: &SnapshotId, at: &str| {
            state.snapshots.get_mut(id).unwrap().directory = at.to_owned();
        };
        place(&mut state, &first, "/old/savepoints/sp-1");
        place(&mut state, &second, "/old/savepoints-of-mine/sp-2");
        change(&mut state, 3, 1, JobChange::Finish);
        run(&mut state, 2, "clicks", Some(first.clone()));
        state.jobs.get_mut(&job(2)).unwrap().restore.as_mut().unwrap().directory = "/old/savepoints/sp-1".to_owned();
        for command in [
            Command::UseRoot { root: "/old/savepoints".to_owned() },
            Command::MoveRoot { from: "/old/savepoints".to_owned(), to: "/new".to_owned() },
        ] {
            state.apply(Millis(4), command).unwrap();
        }
        assert_eq!(state.snapshots[&first].directory, "/new/sp-1");
        assert_eq!(state.snapshots[&second].directory, "/old/savepoints-of-mine/sp-2");
        assert_eq!(state.jobs[&job(2)].restore.as_ref().unwrap().directory, "/new/sp-1");
        assert_eq!(state.roots.iter().collect::<Vec<_>>(), ["/new"]);
    }
}
