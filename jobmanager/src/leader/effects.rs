//! Executes the core's effects on the replicated log, the stream store, snapshot storage and the TaskManagers.
//!
//! Slow operations run in background tasks and report their results as events.

use weir_coordination::checkpoint::{Contents, Event as Step};
use weir_coordination::leader::{Draft, Effect, Event as Decide};
use weir_coordination::metadata::{JobRecord, SnapshotEntry};
use weir_service::failpoint;
use weir_state::manifest::Manifest;
use weir_types::deployment::Placement;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::job::JobChange;
use weir_types::{Code, Result};

use super::{Leader, Then, prepare};
use crate::event::Event;
use crate::snapshots::storage;
use crate::tables::{output, sources};

/// The reason in the abort marker of a snapshot that a previous leader left unfinished.
const LEFT: &str = "its JobManager ended";

impl Leader {
    pub(super) fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Next(event) => self.tell(event),
            Effect::Commit(command, then) => self.commit(command, Then::Core(then)),
            Effect::Send(to, session, message) => self.send(&to, session, message),
            Effect::SessionOver { task_manager, session, is_lost } => self.end_session(task_manager, session, is_lost),
            Effect::Reach(place) => failpoint::reach(place),
            Effect::Answer(request, result) => self.answer_request(&request, result),
            Effect::Rescaled { request, job, result } => self.answer_rescale(&request, &job, result),
            Effect::Verify(entry) => self.read_all(*entry),
            Effect::VerificationEnded(snapshot, result) => self.answer_verification(&snapshot, result),
            Effect::RestoreRefused(restore, error) => self.answer_refused_restore(restore, error),
            Effect::JobChanged(job) => self.on_job_changed(&job),
            Effect::JobOver(job) => {
                self.watches.remove(&job);
                self.authorizer.tell_store();
            }
            Effect::SnapshotEnded(snapshot) => {
                self.copying.remove(&snapshot);
                self.answer_inherited_snapshot(&snapshot);
            }
            Effect::RemovalTried(snapshot) => self.answer_deletion(&snapshot),
            Effect::Copy(entry) => self.copy(*entry),
            Effect::StopCopying(snapshot, reason) => {
                if let Some(stopper) = self.copying.get(&snapshot) {
                    stopper.stop(reason);
                }
            }
            Effect::Draft(record, entry, contents) => self.draft(*record, *entry, *contents),
            Effect::Publish { job, snapshot, directory, placements } => {
                self.publish(job, snapshot, directory, placements);
            }
            Effect::DropDraft(snapshot) => drop(self.drafts.remove(&snapshot)),
            Effect::ReleaseGroups(..)
            | Effect::DeleteGroups(_)
            | Effect::NoteRefusal(..)
            | Effect::ForgetOutput { .. } => {
                self.let_go(effect);
            }
            effect => self.begin(effect),
        }
    }

    /// Starts an effect on the stream store or on a job's external systems.
    fn begin(&self, effect: Effect) {
        let store = self.store.clone();
        match effect {
            Effect::Prepare { record, attempt, placements, prepared, pins_start, retained } => {
                self.decide(async move {
                    let ready =
                        prepare::ready_sources(&store, &record, attempt, &prepared, pins_start, &retained).await;
                    Decide::Prepared { job: record.id, attempt, placements, prepared: ready.map(|()| prepared) }
                })
            }
            Effect::RollBack { record, restored, placements, prepared } => self.decide(async move {
                let ready = async {
                    output::commit_restored(&store, &record, &restored).await?;
                    output::resolve_output(&store, &record, &record.rollback()).await?;
                    output::put_markers(&store, &record).await
                };
                let prepared = ready.await.map(|()| prepared);
                Decide::RolledBack { job: record.id, attempt: record.attempt, placements, prepared }
            }),
            Effect::LookForSplits { record, sources: wanted } => self.decide(async move {
                let found = sources::look_again(&store, &record, &wanted).await;
                Decide::SplitsFound { job: record.id, attempt: record.attempt, found }
            }),
            Effect::SettleOutput(record, settlement) => self.decide(async move {
                let settled = output::resolve_output(&store, &record, &settlement).await;
                // Until the settlement is recorded, a new leader repeats this step. Otherwise the next run of the job could
                // start from old offsets and repeat its exactly-once output.
                if settled.is_ok() && record.output.ending == Some(JobChange::Finish) {
                    sources::finish(&store, &record).await;
                }
                Decide::OutputSettled { job: record.id, settlement, settled }
            }),
            Effect::KeepPositions(record, entry) => self.decide(async move {
                sources::keep_positions(&store, &record, &entry).await;
                Decide::Kept(entry.id)
            }),
            Effect::Sweep { entry, .. } => self.decide(async move {
                // If the storage is not mounted, the garbage collector removes the files later. Failed snapshots must
                // not accumulate in the meantime.
                let result = storage::remove(&entry).await;
                Decide::Swept { snapshot: entry.id, result }
            }),
            effect => self.begin_below_roots(effect),
        }
    }

    /// Starts an effect on snapshot directories. Its result is valid only if the snapshot root is available.
    fn begin_below_roots(&self, effect: Effect) {
        let store = self.store.clone();
        let roots = self.roots();
        match effect {
            Effect::ReadSnapshot { record, attempt, placements, point } => self.decide(async move {
                let read = prepare::read_snapshot(&store, &roots, &record, *point).await;
                Decide::SnapshotRead { job: record.id, attempt, placements, read }
            }),
            Effect::StartGroups { record, snapshot, directory, deadline, superseded } => self.decide(async move {
                let started = async {
                    // Check before any subtask writes, because a snapshot that cannot be published would only waste
                    // disk space.
                    roots.check_usable(&directory).await?;
                    sources::start_groups(&store, &record, &snapshot, deadline, &superseded).await
                };
                let started = started.await;
                Decide::Step(record.id, Step::GroupsStarted(snapshot, started))
            }),
            Effect::Settle(entry) => self.decide(async move {
                let found = roots.within(&entry.directory, storage::mark_aborted(&entry, LEFT)).await;
                Decide::Step(entry.job, Step::Settled(entry.id, found.map(|found| found.map(Box::new))))
            }),
            Effect::MarkAborted(entry) => self.decide(async move {
                let marking = storage::mark_aborted(&entry, "aborted by its JobManager");
                let marked = roots.within(&entry.directory, marking).await.map(storage::marked);
                Decide::Step(entry.job, Step::Marked(entry.id, marked))
            }),
            Effect::Remove(entry, record) => self.decide(async move {
                let removed = async {
                    // A failed snapshot does not own its directory, which may belong to another snapshot.
                    if entry.failure.is_none() {
                        roots.within(&entry.directory, storage::remove(&entry)).await?;
                    }
                    match &record {
                        Some(record) => sources::drop_pins(&store, record, &entry.id).await,
                        None => Ok(()),
                    }
                };
                let result = removed.await;
                Decide::Removed { snapshot: entry.id, result }
            }),
            Effect::DeleteShared(job, names) => {
                let root = self.checkpoint_root.clone();
                self.decide(async move {
                    let deleted = roots.within(&root, storage::delete_shared(&root, &job, names.clone())).await;
                    Decide::SharedDeleted { job, names, deleted }
                });
            }
            Effect::Examine { job, entry, operator } => self.decide(async move {
                let snapshot = entry.id.clone();
                let directory = entry.directory.clone();
                let found = roots.within(&directory, storage::look_for_damage(*entry, operator)).await;
                Decide::Examined { job, snapshot, found }
            }),
            effect => tracing::error!(?effect, "no handler for this effect"),
        }
    }

    /// Starts a fire-and-forget effect. The garbage collector cleans up anything that it leaves.
    fn let_go(&self, effect: Effect) {
        let store = self.store.clone();
        let garbage = self.garbage.clone();
        tokio::spawn(async move {
            match effect {
                Effect::ReleaseGroups(record, snapshot) => {
                    sources::release_groups(&store, &record, &snapshot).await;
                    garbage.notify_one();
                }
                Effect::DeleteGroups(record) => {
                    sources::delete_groups(&store, &record).await;
                    garbage.notify_one();
                }
                Effect::NoteRefusal(record, snapshot, error) => {
                    sources::note_refusal(&store, &record, &snapshot, &error).await;
                }
                Effect::ForgetOutput { record, is_abandoned } => {
                    output::remove_markers(&store, *record, is_abandoned).await
                }
                _ => {}
            }
        });
    }

    /// Runs `work` in a background task and passes the resulting event to the core.
    fn decide(&self, work: impl Future<Output = Decide> + Send + 'static) {
        self.work(async move { Event::Core(work.await) });
    }

    fn draft(&self, record: JobRecord, entry: SnapshotEntry, contents: Contents) {
        let store = self.store.clone();
        let cluster = self.cluster.clone();
        self.work(async move {
            let draft = async {
                sources::acknowledge_groups(&store, &record, entry.attempt, &entry.id, &contents.sources).await?;
                let written = contents.written_bytes(&entry.id);
                let manifest = storage::manifest(cluster, &record, &entry, contents);
                let (manifest, bytes) = storage::measure(manifest).await?;
                Ok((Draft { written, bytes }, Box::new(manifest)))
            };
            let draft = draft.await;
            Event::Drafted { job: entry.job, snapshot: entry.id, draft }
        });
    }

    /// Holds a drafted manifest until its size has been charged to the quotas, and notifies the core.
    pub(super) fn on_drafted(&mut self, job: JobId, snapshot: SnapshotId, draft: Result<(Draft, Box<Manifest>)>) {
        let draft = draft.map(|(draft, manifest)| {
            self.drafts.insert(snapshot.clone(), *manifest);
            draft
        });
        self.tell(Decide::Drafted { job, snapshot, draft });
    }

    fn publish(&mut self, job: JobId, snapshot: SnapshotId, directory: String, placements: Vec<Placement>) {
        let Some(manifest) = self.drafts.remove(&snapshot) else { return };
        let roots = self.roots();
        let node = self.node.clone();
        self.decide(async move {
            let ready = async {
                roots.check_usable(&directory).await?;
                // Check before the root gets its marker. If the wrong directory were marked, the right one would lack
                // the marker.
                storage::check_written(&directory, &manifest, &placements).await?;
                roots.take_into_use(&node, &directory).await
            };
            let step = match ready.await {
                Err(error) => Step::Unpublished(snapshot, error),
                Ok(()) => match roots.within(&directory, storage::publish(directory.clone(), manifest)).await {
                    Err(error) if error.code == Code::ResourceExhausted => Step::Unpublished(snapshot, error),
                    published => Step::Published(snapshot, published),
                },
            };
            Decide::Step(job, step)
        });
    }
}
