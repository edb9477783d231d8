//! Runs the simulated leader's background work as a sequence of steps, each after a delay.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use weir_coordination::checkpoint::Contents;
use weir_coordination::leader::Event;
use weir_coordination::metadata::SnapshotEntry;
use weir_state::manifest::{
    AbortMarker, AbortOutcome, abort_manifest, delete_manifest, delete_snapshot, encoded_bytes, read_manifest,
};
use weir_types::snapshot::SourcePositions;
use weir_types::{Code, Result};

use super::{Leader, Leadership};
use crate::cluster::store::Call;
use crate::cluster::world::World;

/// One step of work.
pub(in crate::cluster) type Step = Box<dyn FnOnce(&mut World) -> Result<()>>;
type End = Box<dyn FnOnce(&mut World, Result<()>)>;

impl Leader {
    /// Runs steps in order until one fails. `end` converts the result to an event.
    pub(super) fn work(
        &mut self,
        world: &mut World,
        steps: Vec<Step>,
        end: impl FnOnce(Result<()>) -> Event + 'static,
    ) {
        self.work_and(world, steps, move |leader, world, result| leader.dispatch(world, end(result)));
    }

    /// Like [`Leader::work`], but calls `then` with the result if this is still the leader.
    pub(super) fn work_and(
        &mut self,
        world: &mut World,
        steps: Vec<Step>,
        then: impl FnOnce(&mut Leader, &mut World, Result<()>) + 'static,
    ) {
        self.working += 1;
        let leadership = self.leadership;
        let end = move |world: &mut World, result| {
            world.with_leadership(leadership, |leader, world| {
                leader.working -= 1;
                then(leader, world, result);
            });
        };
        run(world, leadership, steps.into(), Box::new(end));
    }

    /// Like [`Leader::work`], but ignores the result.
    pub(super) fn spawn(&self, world: &mut World, steps: Vec<Step>) {
        run(world, self.leadership, steps.into(), Box::new(|_, _| {}));
    }
}

fn run(world: &mut World, leadership: Leadership, mut steps: VecDeque<Step>, end: End) {
    let delay = world.work_delay();
    world.after(delay, move |world| {
        if !world.is_process_alive(leadership) {
            return;
        }
        // A deposed leader drops its work, but a request in flight may still take effect.
        if !world.leads(leadership) && world.random.chance(500) {
            return;
        }
        match steps.pop_front() {
            None => end(world, Ok(())),
            Some(step) => match world.try_step(step) {
                Ok(()) => run(world, leadership, steps, end),
                Err(error) => end(world, Err(error)),
            },
        }
    });
}

/// Returns a step that calls the store.
pub(super) fn call(member: u64, call: Call) -> Step {
    Box::new(move |world: &mut World| world.call_store(member, call))
}

/// Returns a step that calls the store and ignores `NOT_FOUND`.
pub(super) fn call_found(member: u64, call: Call) -> Step {
    Box::new(move |world: &mut World| match world.call_store(member, call) {
        Err(error) if error.code != Code::NotFound => Err(error),
        _ => Ok(()),
    })
}

/// Returns a step that prevents this reservation's manifest from being published. If the manifest already exists, its
/// contents are stored in `found`.
pub(super) fn mark(entry: SnapshotEntry, found: &Rc<RefCell<Option<Contents>>>) -> Step {
    let found = found.clone();
    Box::new(move |world: &mut World| {
        let marker = AbortMarker { snapshot: entry.id, nonce: entry.nonce, reason: "left".to_owned() };
        *found.borrow_mut() = match abort_manifest(&world.storage.open(&entry.directory), &marker)? {
            AbortOutcome::Aborted => None,
            AbortOutcome::Published(manifest) => {
                let manifest_bytes = encoded_bytes(&manifest)?;
                let mut contents = Contents { manifest_bytes, ..Contents::of(manifest.operators) };
                for operator in contents.operators.iter().filter(|operator| !operator.splits.is_empty()) {
                    match contents.sources.iter_mut().find(|source| source.uid == operator.uid) {
                        Some(source) => source.splits.extend(operator.splits.iter().cloned()),
                        None => contents
                            .sources
                            .push(SourcePositions { uid: operator.uid.clone(), splits: operator.splits.clone() }),
                    }
                }
                Some(contents)
            }
        };
        Ok(())
    })
}

/// Returns the steps that delete a snapshot: first its manifest, then its files. A directory that belongs to another
/// snapshot is left untouched.
pub(super) fn removal(entry: &SnapshotEntry) -> Vec<Step> {
    let first = entry.directory.clone();
    let second = entry.directory.clone();
    let nonce = entry.nonce.clone();
    let others = Rc::new(RefCell::new(false));
    let seen = others.clone();
    let manifest: Step = Box::new(move |world: &mut World| {
        let store = world.storage.open(&first);
        *seen.borrow_mut() = read_manifest(&store).is_ok_and(|manifest| manifest.nonce != nonce);
        if *seen.borrow() { Ok(()) } else { delete_manifest(&store) }
    });
    let files: Step =
        Box::new(
            move |world: &mut World| {
                if *others.borrow() { Ok(()) } else { delete_snapshot(&world.storage.open(&second)).map(drop) }
            },
        );
    vec![manifest, files]
}
