//! Simulates the submission of a job that is restored from another job's savepoint. The leader reads the savepoint,
//! production code plans the restore, and the log makes the final decision.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use weir_coordination::leader::{Event, RestoreId};
use weir_coordination::metadata::{Command, NewJob, Taken};
use weir_coordination::restore::{Asked, Into, Restoring, SnapshotContents, Wanted, plan};
use weir_state::manifest::{Manifest, read_manifest};
use weir_types::Result;
use weir_types::ids::JobId;

use super::steps::Step;
use super::{Leader, Then};
use crate::cluster::world::World;

impl Leader {
    /// Handles a user's request to restore a job from a savepoint.
    pub(in crate::cluster) fn restore(&mut self, world: &mut World, job: &JobId) {
        let from = world.jobs[job].restore.as_ref().unwrap().savepoint.to_string();
        let asked = Asked { from: &from, namespace: None, allow_non_restored_state: false };
        let Ok(restoring) = self.state(world, |state| self.core.restore(state, asked)) else {
            return world.seen("a restore is refused");
        };
        let found = Rc::new(RefCell::new(None));
        let directory = restoring.record.directory.clone();
        let filled = found.clone();
        let job = job.clone();
        let read: Step = Box::new(move |world: &mut World| {
            *filled.borrow_mut() = Some(read_manifest(&world.storage.open(&directory))?);
            Ok(())
        });
        self.work_and(world, vec![read], move |leader, world, read| {
            let snapshot = restoring.record.snapshot.clone();
            match read.and_then(|()| leader.restored(world, &job, restoring, found.take().unwrap())) {
                Ok(new) => {
                    let command = match world.jobs[&job].restore.as_ref().unwrap().predecessor.clone() {
                        Some(predecessor) => Command::ResumeJob { predecessor, job: Box::new(new) },
                        None => Command::CreateJob(Box::new(new)),
                    };
                    leader.commit(command, Then::Submitted(job));
                }
                Err(error) => {
                    let restore = RestoreId(world.next_number());
                    leader.dispatch(world, Event::Unrestorable { restore, snapshot, why: error.into() });
                }
            }
        });
    }

    /// Builds the new job according to its restore plan.
    fn restored(&self, world: &World, job: &JobId, mut restoring: Restoring, manifest: Manifest) -> Result<NewJob> {
        let spec = &world.jobs[job];
        let new = spec.new_job(&world.store, world.now);
        let claim = spec.restore.as_ref().unwrap().claim;
        let NewJob { graph, owner, namespace, allow_duplicates, .. } = &new;
        let restoring = self.state(world, |state| {
            restoring
                .identify(state, Taken { job: manifest.job.clone(), barrier: manifest.barrier, nonce: manifest.nonce });
            let into = Into { graph, owner, namespace, claim, allow_duplicates: *allow_duplicates };
            restoring.judged(self.now(world), state, into)
        });
        let held = SnapshotContents {
            entry: restoring.record.snapshot.clone(),
            directory: restoring.record.directory.clone(),
            snapshot: manifest.snapshot,
            kind: manifest.kind,
            cluster: manifest.cluster,
            job: manifest.job,
            job_name: manifest.job_name,
            taken_at: manifest.created_at,
            parallelism: manifest.parallelism,
            restored_from: restoring.restored_from,
            operators: manifest.operators,
            comparison: None,
            tables: BTreeMap::new(),
            names: restoring.names,
        };
        let wanted = Wanted { graph, tables: BTreeMap::new(), sources: new.sources.clone(), extents: BTreeMap::new() };
        let planned = plan(&held, wanted, restoring.terms);
        planned.plan.check()?;
        Ok(NewJob { sources: planned.sources, restore: Some(restoring.record), ..new })
    }
}
