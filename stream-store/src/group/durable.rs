//! Persists the reader groups of a store. Each group has one small file, which is replaced as a whole.
//!
//! Every command is applied to a copy of the group, which is made durable and published to watchers before the reply is
//! sent. A command whose result cannot be made durable has no effect. The exception is a heartbeat: even if its
//! positions cannot be stored, it renews the reader's lease, which is never written to disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::field::display;
use tracing::{error, info, warn};
use weir_types::group::{GroupCheckpointState, GroupInfo, GroupMode, GroupSpec};
use weir_types::ids::{GroupName, JobId, SnapshotId};
use weir_types::stream::{StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::{Command, Group, Reply};
use crate::disk::{from_json, io_error, read_file, remove, replace_file, sync_dir};

const VERSION: u32 = 1;

/// The maximum number of free groups in a namespace. The groups of jobs are exempt, so that a job can always restart.
const FREE_GROUPS_MAX: usize = 4096;

#[derive(Serialize)]
struct GroupFileRef<'a> {
    version: u32,
    group: &'a Group,
}

#[derive(Deserialize)]
struct GroupFile {
    version: u32,
    group: Group,
}

/// The state of one group, with its lock.
struct Cell {
    /// Held while the group is changed or deleted, including the disk I/O.
    changing: Mutex<()>,
    /// The current state, or `None` permanently once the group is deleted. It is durable except for leases, whose
    /// renewal does not notify watchers.
    state: watch::Sender<Option<Arc<Group>>>,
}

/// All groups of a store.
pub(crate) struct Groups {
    dir: PathBuf,
    /// Held while a group is created or deleted.
    catalogue: Mutex<()>,
    /// The groups by name. A group whose file is damaged maps to its error.
    cells: RwLock<BTreeMap<GroupName, Result<Arc<Cell>>>>,
}

impl Cell {
    fn new(group: Group) -> Arc<Self> {
        Arc::new(Self { changing: Mutex::new(()), state: watch::Sender::new(Some(Arc::new(group))) })
    }

    /// Publishes a new state, and notifies watchers if anything other than leases has changed.
    fn show(&self, group: Group, has_changed: bool) -> Arc<Group> {
        let group = Arc::new(group);
        self.state.send_if_modified(|state| {
            *state = Some(Arc::clone(&group));
            has_changed
        });
        group
    }
}

fn path_of(dir: &Path, name: &GroupName) -> PathBuf {
    dir.join(format!("{name}.json"))
}

impl Groups {
    /// Loads all groups. The store's downtime does not count against leases.
    pub(crate) fn open(dir: PathBuf, now: Millis) -> Result<Self> {
        let failed = |error| io_error(format!("{} could not be listed", dir.display()), &error);
        let mut cells = BTreeMap::new();
        for entry in std::fs::read_dir(&dir).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let name = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".json"));
            let Some(Ok(name)) = name.map(GroupName::new) else { continue };
            let loaded = load(&path).map(|mut group| {
                group.resume(now);
                Cell::new(group)
            });
            if let Err(error) = &loaded {
                error!(group = %name, %error, "reader group could not be loaded");
                if error.code.is_retryable() {
                    return Err(error.clone());
                }
            }
            cells.insert(name, loaded);
        }
        Ok(Self { dir, catalogue: Mutex::new(()), cells: RwLock::new(cells) })
    }

    fn cell(&self, name: &GroupName) -> Result<Arc<Cell>> {
        match self.cells.read().get(name) {
            Some(Ok(cell)) => Ok(Arc::clone(cell)),
            Some(Err(error)) => Err(error.clone()),
            None => Err(missing(name)),
        }
    }

    fn save(&self, name: &GroupName, group: &Group) -> Result<()> {
        let bytes = serde_json::to_vec(&GroupFileRef { version: VERSION, group })
            .map_err(|error| Error::internal("a reader group could not be encoded").with_detail(error.to_string()))?;
        replace_file(&path_of(&self.dir, name), &bytes)
    }

    /// Creates a group at `positions`, or returns the existing group if it has the same stream and mode.
    pub(crate) fn create(&self, spec: GroupSpec, positions: StreamCut) -> Result<GroupInfo> {
        let GroupSpec { name, stream, mode, limits, start: _ } = spec;
        if limits.max_outstanding_checkpoints == 0 || limits.max_retained_checkpoints == 0 || limits.lease_ms == 0 {
            return Err(Error::invalid("the limits of a reader group must be at least 1"));
        }
        let _making = self.catalogue.lock();
        match self.get(&name) {
            Ok(group) => {
                return match (group.mode(), &mode) {
                    (existing, wanted) if existing == wanted && *group.stream() == stream => Ok(group.info()),
                    (GroupMode::Managed { job }, _) => Err(in_use(&name, job)),
                    (GroupMode::Free, _) => {
                        Err(Error::new(Code::AlreadyExists, format!("reader group {name} already exists"))
                            .with_detail(format!("it reads stream {} with free readers", group.stream())))
                    }
                };
            }
            Err(error) if error.code == Code::NotFound => {}
            Err(damaged) => return Err(damaged),
        }
        if mode == GroupMode::Free {
            self.check_share(stream.scope())?;
        }
        let group = Group::new(name.clone(), stream, mode, limits, positions);
        self.save(&name, &group)?;
        let described = group.info();
        info!(group = %name, stream = %described.stream, mode = %described.mode, "reader group created");
        self.cells.write().insert(name, Ok(Cell::new(group)));
        Ok(described)
    }

    /// Checks that a namespace may have another free group.
    fn check_share(&self, namespace: &str) -> Result<()> {
        let is_counted = |group: &Group| *group.mode() == GroupMode::Free && group.stream().scope() == namespace;
        let cells = self.cells.read();
        let counted = cells.values().flatten().filter(|cell| cell.state.borrow().as_deref().is_some_and(is_counted));
        if counted.count() < FREE_GROUPS_MAX {
            return Ok(());
        }
        let message = format!("namespace {namespace} has reached its limit of {FREE_GROUPS_MAX} reader groups");
        Err(Error::new(Code::ResourceExhausted, message).with_hint("Delete unused groups with `weir group delete`."))
    }

    pub(crate) fn delete(&self, name: &GroupName, job: Option<&JobId>, force: bool) -> Result<()> {
        let _deleting = self.catalogue.lock();
        let cell = match self.cell(name) {
            Ok(cell) => Some(cell),
            Err(error) if !force || error.code == Code::NotFound => return Err(error),
            Err(_) => None,
        };
        // Block concurrent commands until the group is deleted. A command that wrote the file now would recreate the
        // group.
        let _changing = cell.as_ref().map(|cell| cell.changing.lock());
        if let Some(group) = cell.as_ref().and_then(|cell| cell.state.borrow().clone()) {
            match (group.mode(), job) {
                // Another job may have taken over the name since this job ended. `force` does not override that.
                (GroupMode::Managed { job: owner }, Some(job)) if job != owner => return Err(in_use(name, owner)),
                (GroupMode::Managed { job: owner }, None) if !force => return Err(in_use(name, owner)),
                (GroupMode::Free, _) if !force && group.has_members() => {
                    return Err(Error::new(Code::FailedPrecondition, format!("reader group {name} has readers"))
                        .with_hint("Stop the readers first, or use --force."));
                }
                _ => {}
            }
        }
        remove(&path_of(&self.dir, name))?;
        sync_dir(&self.dir)?;
        self.cells.write().remove(name);
        if let Some(cell) = &cell {
            cell.state.send_replace(None);
        }
        info!(group = %name, "reader group deleted");
        Ok(())
    }

    /// Applies a command to a group.
    pub(crate) fn apply(&self, name: &GroupName, now: Millis, command: Command) -> Result<(Reply, Arc<Group>)> {
        let cell = self.cell(name)?;
        self.apply_to(&cell, name, now, command)
    }

    fn apply_to(&self, cell: &Cell, name: &GroupName, now: Millis, command: Command) -> Result<(Reply, Arc<Group>)> {
        let _changing = cell.changing.lock();
        let state = cell.state.borrow().clone().ok_or_else(|| missing(name))?;
        let mut next = Group::clone(&state);
        let label = label(&command);
        let snapshot = snapshot_of(&command).cloned();
        let sign_of_life = sign_of_life(&command);
        let reply = next.apply(now, command).inspect_err(|error| {
            let snapshot = snapshot.as_ref().map(display);
            info!(group = %name, snapshot, command = %label, code = %error.code, %error, "command refused");
        })?;
        let has_changed = next.version() != state.version();
        if has_changed && let Err(error) = self.save(name, &next) {
            let mut alive = Group::clone(&state);
            // Renew the lease anyway, so that a reader does not lose its partitions because the disk is full.
            if sign_of_life.is_some_and(|sign| alive.apply(now, sign).is_ok()) && alive.version() == state.version() {
                cell.show(alive, false);
            }
            return Err(error);
        }
        for expired in newly_expired(&state, &next) {
            warn!(group = %name, snapshot = %expired, "group checkpoint dropped at its deadline");
        }
        let next = cell.show(next, has_changed);
        if has_changed {
            let snapshot = snapshot.as_ref().map(display);
            info!(group = %name, snapshot, command = %label, version = next.version(), "reader group changed");
        }
        Ok((reply, next))
    }

    /// Expires overdue leases and checkpoints in every group.
    pub(crate) fn tick(&self, now: Millis) -> Result<()> {
        let names: Vec<GroupName> = self.cells.read().keys().cloned().collect();
        let mut outcome = Ok(());
        for name in names {
            let ticked = self.apply(&name, now, Command::Tick).map(drop);
            // The group is already known to be damaged, or was deleted concurrently.
            let is_expected = matches!(&ticked, Err(error) if [Code::Corrupt, Code::NotFound].contains(&error.code));
            if let Err(error) = ticked
                && !is_expected
            {
                warn!(group = %name, %error, "expired leases and checkpoints could not be written yet");
                outcome = Err(error);
            }
        }
        outcome
    }

    /// Returns the current state of a group. Like all read-only methods, it never waits for the disk.
    pub(crate) fn get(&self, name: &GroupName) -> Result<Arc<Group>> {
        let cell = self.cell(name)?;
        cell.state.borrow().clone().ok_or_else(|| missing(name))
    }

    pub(crate) fn list(&self, stream: Option<&StreamName>) -> Vec<GroupInfo> {
        let cells = self.cells.read();
        let groups = cells.values().filter_map(|cell| cell.as_ref().ok()?.state.borrow().clone());
        let wanted = groups.filter(|group| stream.is_none_or(|stream| group.stream() == stream));
        wanted.map(|group| group.info()).collect()
    }

    /// Subscribes to the group's current state and its changes. The value becomes `None` when the group is deleted.
    pub(crate) fn watch(&self, name: &GroupName) -> Result<watch::Receiver<Option<Arc<Group>>>> {
        Ok(self.cell(name)?.state.subscribe())
    }
}

pub(crate) fn missing(name: &GroupName) -> Error {
    Error::not_found(format!("reader group {name} does not exist"))
        .with_hint("`weir group list` shows all reader groups.")
}

fn in_use(name: &GroupName, job: &JobId) -> Error {
    Error::new(Code::GroupInUse, format!("reader group {name} belongs to job {job}"))
        .with_hint("Use a different reader group name.")
}

fn load(path: &Path) -> Result<Group> {
    let bytes = read_file(path)?.unwrap_or_default();
    let GroupFile { version, group } = from_json(path, &bytes)?;
    if version != VERSION {
        return Err(Error::new(Code::Corrupt, format!("{} has a version unknown to this build", path.display())));
    }
    Ok(group)
}

/// Returns the part of a command that needs no disk write: a heartbeat without its positions, or `None` for other
/// commands.
fn sign_of_life(command: &Command) -> Option<Command> {
    let Command::Heartbeat { reader, epoch, .. } = command else { return None };
    Some(Command::Heartbeat { reader: reader.clone(), epoch: *epoch, positions: StreamCut::default() })
}

/// Returns the snapshot that a command refers to, if any.
fn snapshot_of(command: &Command) -> Option<&SnapshotId> {
    match command {
        Command::StartCheckpoint(start) => Some(&start.id),
        Command::Ack { id, .. } | Command::Cancel { id, .. } | Command::ReleaseCheckpoint { id, .. } => Some(id),
        Command::Join { .. }
        | Command::Leave { .. }
        | Command::Heartbeat { .. }
        | Command::Release { .. }
        | Command::Assign { .. }
        | Command::Commit { .. }
        | Command::Reset { .. }
        | Command::Tick => None,
    }
}

/// Returns the checkpoints that are expired in `after` but not in `before`.
fn newly_expired(before: &Group, after: &Group) -> Vec<SnapshotId> {
    if before.version() == after.version() {
        return Vec::new();
    }
    let expired = |group: &Group| {
        let checkpoints = group.info().checkpoints.into_iter();
        let expired = checkpoints.filter(|checkpoint| checkpoint.state == GroupCheckpointState::Expired);
        expired.map(|checkpoint| checkpoint.id).collect::<Vec<_>>()
    };
    let known = expired(before);
    expired(after).into_iter().filter(|id| !known.contains(id)).collect()
}

/// Describes a command for logging, with the id of its snapshot, reader or attempt.
fn label(command: &Command) -> String {
    match command {
        Command::Join { reader } => format!("join {reader}"),
        Command::Leave { reader, .. } => format!("leave {reader}"),
        Command::Heartbeat { reader, .. } => format!("heartbeat {reader}"),
        Command::Release { reader, .. } => format!("release partitions {reader}"),
        Command::Assign { attempt, .. } => format!("assign attempt {attempt}"),
        Command::StartCheckpoint(start) => format!("start checkpoint {}", start.id),
        Command::Ack { id, .. } => format!("ack checkpoint {id}"),
        Command::Cancel { id, .. } => format!("cancel checkpoint {id}"),
        Command::ReleaseCheckpoint { id, .. } => format!("release checkpoint {id}"),
        Command::Commit { .. } => "commit positions".to_owned(),
        Command::Reset { .. } => "reset".to_owned(),
        Command::Tick => "tick".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use weir_types::group::{GroupLimits, GroupStart, MemberView};
    use weir_types::ids::{PartitionId, ReaderId};
    use weir_types::stream::Offset;

    use super::*;

    fn with_group(dir: &Path, name: &GroupName) -> Groups {
        let groups = Groups::open(dir.to_owned(), Millis(0)).unwrap();
        let mode = GroupMode::Free;
        let limits = GroupLimits::default();
        let stream = "s/t".parse().unwrap();
        let spec = GroupSpec { name: name.clone(), stream, mode, limits, start: GroupStart::Earliest };
        groups.create(spec, StreamCut::default()).unwrap();
        groups
    }

    #[test]
    fn a_namespace_at_its_limit_blocks_only_its_own_new_free_groups() {
        let dir = tempfile::tempdir().unwrap();
        let name = GroupName::new("g").unwrap();
        let groups = with_group(dir.path(), &name);
        let cell = groups.cell(&name);
        groups
            .cells
            .write()
            .extend((1..FREE_GROUPS_MAX).map(|n| (GroupName::new(format!("g{n}")).unwrap(), cell.clone())));
        let create = |name: &str, stream: &str, mode| {
            let name = GroupName::new(name).unwrap();
            let stream = stream.parse().unwrap();
            let spec = GroupSpec { name, stream, mode, limits: GroupLimits::default(), start: GroupStart::Earliest };
            groups.create(spec, StreamCut::default()).err().map(|error| error.code)
        };
        assert_eq!(create("new", "s/u", GroupMode::Free), Some(Code::ResourceExhausted));
        assert_eq!(create("g", "s/t", GroupMode::Free), None);
        assert_eq!(create("new", "other/t", GroupMode::Free), None);
        assert_eq!(create("job", "s/t", GroupMode::Managed { job: JobId::new("j").unwrap() }), None);
    }

    #[test]
    fn a_command_that_waited_while_its_group_was_deleted_does_not_bring_it_back() {
        let dir = tempfile::tempdir().unwrap();
        let name = GroupName::new("g").unwrap();
        let groups = with_group(dir.path(), &name);
        let waited_for = groups.cell(&name).unwrap();
        groups.delete(&name, None, false).unwrap();
        let join = Command::Join { reader: ReaderId::new("r").unwrap() };
        let refused = groups.apply_to(&waited_for, &name, Millis(1), join).map(drop).unwrap_err();
        assert_eq!((refused.code, refused.message.as_str()), (Code::NotFound, "reader group g does not exist"));
        assert_eq!(Groups::open(dir.path().to_owned(), Millis(2)).unwrap().list(None), []);
    }

    #[test]
    fn reporting_positions_renews_the_lease_even_if_they_cannot_be_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let name = GroupName::new("g").unwrap();
        let groups = Groups::open(dir.path().to_owned(), Millis(0)).unwrap();
        let limits = GroupLimits { lease_ms: 10, ..GroupLimits::default() };
        let stream = "s/t".parse().unwrap();
        let start = GroupStart::Earliest;
        let spec = GroupSpec { name: name.clone(), stream, mode: GroupMode::Free, limits, start };
        let at = |offset| StreamCut([(PartitionId(0), Offset(offset))].into());
        groups.create(spec, at(0)).unwrap();
        let reader = ReaderId::new("r").unwrap();
        let (joined, _) = groups.apply(&name, Millis(0), Command::Join { reader: reader.clone() }).unwrap();
        let Reply::View(MemberView { epoch, .. }) = joined else { panic!("a view is answered") };

        let in_the_way = dir.path().join("g.tmp");
        std::fs::create_dir(&in_the_way).unwrap();
        let report = |now: u64| {
            let heartbeat = Command::Heartbeat { reader: reader.clone(), epoch, positions: at(now) };
            groups.apply(&name, Millis(now), heartbeat).map(drop).map_err(|error| error.code)
        };
        for now in [8, 16, 24] {
            assert_eq!(report(now), Err(Code::Io), "they have to be durable");
            groups.tick(Millis(now + 1)).unwrap();
        }
        assert_eq!(groups.get(&name).unwrap().info().positions, at(0));
        std::fs::remove_dir(&in_the_way).unwrap();
        report(32).unwrap();
        assert_eq!(groups.get(&name).unwrap().info().positions, at(32));
        groups.tick(Millis(43)).unwrap();
        assert_eq!(report(44), Err(Code::Fenced));
    }

    #[test]
    fn reading_groups_does_not_block_on_writers() {
        let dir = tempfile::tempdir().unwrap();
        let name = GroupName::new("g").unwrap();
        let groups = with_group(dir.path(), &name);
        let cell = groups.cell(&name).unwrap();
        let _held = (groups.catalogue.lock(), cell.changing.lock());
        assert_eq!(groups.list(None), [groups.get(&name).unwrap().info()]);
        assert!(groups.watch(&name).unwrap().borrow().is_some());
    }
}
