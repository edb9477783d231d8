//! Remembers which jobs have written which sinks, so that a deployment can tell when a new job would repeat their rows.
//!
//! Invariant: a sink is recorded before a job can write to it. The record outlives the version that had the sink, and the
//! job itself.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::SinkStorage;
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};
use weir_types::ids::JobId;
use weir_types::job::JobState;
use weir_types::materialized::TableChangelog;
use weir_types::time::Millis;

use super::{JobRecord, State};

/// The first version of the rules under which writers are recorded.
pub(super) const WRITER_RULES: u32 = 11;
/// The setting in which `weir apply` stores the digest of a job's script.
pub const APPLY_DIGEST: &str = "sql-client.apply-digest";
/// The number of names that are kept for each namespace, unless the cluster still has their jobs.
const NAMES_MAX: usize = 4096;
/// The number of pairs of a sink and a source above which a record drops those of earlier versions.
const PAIRS_MAX: usize = 4096;
/// The beginning of the name of a materialized table's dataset.
const MATERIALIZED: &str = "materialized table ";

/// The datasets that a job writes, each with those from which its rows are computed. A dataset is known by its kind and its
/// name, such as `topic orders`, because different addresses can lead to the same server.
pub type WrittenSinks = BTreeMap<String, BTreeSet<String>>;

/// The writers by namespace and job name.
pub type Writers = BTreeMap<String, BTreeMap<String, SinkWriter>>;

/// What all jobs with one name have written, in any of their versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkWriter {
    /// The newest of these jobs.
    pub job: JobId,
    /// When that job was accepted.
    pub submitted_at: Millis,
    /// The sinks.
    pub sinks: WrittenSinks,
    /// Whether `weir apply` has deployed one of the jobs.
    pub is_applied: bool,
    /// The digest of the script with which the newest job has finished, once that job is forgotten.
    pub finished_digest: Option<String>,
}

/// Returns the sinks that store the results of a job. Dead letters are not results.
pub fn written_sinks(graph: &JobGraph) -> WrittenSinks {
    let dead_letters = graph.dead_letter_operators();
    let mut written = WrittenSinks::new();
    for operator in graph.operators.iter().filter(|operator| !dead_letters.contains(&operator.id)) {
        let OperatorSpec::Sink(sink) = &operator.spec else { continue };
        let descriptor = sink.connector.kind.descriptor();
        let targets = match descriptor.storage {
            _ if descriptor.is_materialized => vec![format!("{MATERIALIZED}{}", sink.table)],
            SinkStorage::Stored => datasets(&sink.connector),
            _ => continue,
        };
        let mut sources = BTreeSet::new();
        for feeder in graph.ending_in(operator.id) {
            if let OperatorSpec::Source(source) = &feeder.spec {
                sources.extend(datasets(&source.connector));
            }
        }
        for target in targets {
            written.entry(target).or_default().extend(sources.iter().cloned());
        }
    }
    written
}

fn datasets(table: &ConnectorSpec) -> Vec<String> {
    // The name of a changelog's stream changes with the table's columns.
    if let Some(name) = TableChangelog::table_of(table) {
        return vec![format!("{MATERIALIZED}{name}")];
    }
    let names: Vec<_> = table.kind.identity(table).0.into_iter().map(|dataset| dataset.name).collect();
    if names.is_empty() { vec![format!("connector {}", table.kind)] } else { names }
}

impl SinkWriter {
    fn add(&mut self, sinks: WrittenSinks) {
        if self.sinks.values().map(BTreeSet::len).sum::<usize>() > PAIRS_MAX {
            self.sinks.retain(|sink, _| sinks.contains_key(sink));
            self.sinks.values_mut().for_each(BTreeSet::clear);
        }
        for (sink, sources) in sinks {
            self.sinks.entry(sink).or_default().extend(sources);
        }
    }
}

impl State {
    /// Returns the writers of a namespace by name. They omit the materialized tables that no longer exist.
    pub fn writers_of(&self, namespace: &str) -> BTreeMap<String, SinkWriter> {
        let mut writers = self.writers.get(namespace).cloned().unwrap_or_default();
        let exists = |table: &str| self.job_of_table(namespace, table).is_some();
        for writer in writers.values_mut() {
            writer.sinks.retain(|sink, _| sink.strip_prefix(MATERIALIZED).is_none_or(exists));
        }
        writers
    }

    /// Records the jobs that were accepted under earlier rules.
    pub(super) fn record_existing_writers(&mut self) {
        let mut jobs: Vec<_> = self.jobs.values().map(|job| (job.submitted_at, job.id.clone())).collect();
        jobs.sort();
        for (_, job) in jobs {
            self.record_writer(&job);
        }
    }

    /// Records the sinks of a job's current graph.
    pub(super) fn record_writer(&mut self, id: &JobId) {
        let Some(job) = self.jobs.get(id) else { return };
        if self.rules < WRITER_RULES || job.graph.is_query() || job.graph.options.table_group.is_some() {
            return;
        }
        let names = self.writers.entry(job.namespace.clone()).or_default();
        let first = || SinkWriter {
            job: id.clone(),
            submitted_at: job.submitted_at,
            sinks: WrittenSinks::new(),
            is_applied: false,
            finished_digest: None,
        };
        let writer = names.entry(job.name.clone()).or_insert_with(first);
        if job.submitted_at >= writer.submitted_at || !job.state.is_terminal() {
            writer.job = id.clone();
            writer.submitted_at = job.submitted_at;
            writer.finished_digest = None;
        }
        writer.is_applied |= job.graph.options.overrides.contains_key(APPLY_DIGEST);
        writer.add(written_sinks(&job.graph));
        if names.len() > NAMES_MAX {
            // Any number of statements that are typed into a shell must not displace a deployed script.
            let forgotten = names.iter().filter(|(_, writer)| !self.jobs.contains_key(&writer.job));
            let oldest = forgotten.min_by_key(|(_, writer)| (writer.is_applied, writer.submitted_at));
            if let Some(name) = oldest.map(|(name, _)| name.clone()) {
                names.remove(&name);
            }
        }
    }

    /// Keeps the outcome of a job that is being forgotten.
    pub(super) fn record_forgotten_writer(&mut self, job: &JobRecord) {
        let writer = self.writers.get_mut(&job.namespace).and_then(|names| names.get_mut(&job.name));
        if let Some(writer) = writer.filter(|writer| writer.job == job.id && job.state == JobState::Finished) {
            writer.finished_digest = job.graph.options.overrides.get(APPLY_DIGEST).cloned();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{job, run};
    use super::super::output::tests::graph_to;
    use super::super::{Command, ENDED_JOBS_MAX};
    use super::*;

    /// Returns a state in which the job `backfill` has finished under earlier rules.
    fn after_backfill() -> State {
        let mut state = State::default();
        run(&mut state, 0, "backfill", None);
        let record = state.jobs.get_mut(&job(0)).unwrap();
        record.graph = graph_to("test/out");
        record.graph.options.overrides.insert(APPLY_DIGEST.to_owned(), "digest".to_owned());
        record.state = JobState::Finished;
        assert_eq!(state.writers, Writers::new());
        state.apply(Millis(1), Command::UseRules { rules: WRITER_RULES }).unwrap();
        state
    }

    #[test]
    fn a_finished_job_outlasts_any_number_of_other_jobs() {
        let mut state = after_backfill();
        for number in 1..=u32::try_from(NAMES_MAX + ENDED_JOBS_MAX).unwrap() {
            run(&mut state, number, &format!("insert-{number}"), None);
            state.jobs.get_mut(&job(number)).unwrap().state = JobState::Cancelled;
            state.forget_ended(false, 2);
        }
        let writers = state.writers_of("default");
        assert_eq!(writers.len(), NAMES_MAX);
        assert!(!state.jobs.contains_key(&job(0)));
        assert_eq!(writers["backfill"].finished_digest.as_deref(), Some("digest"));
        assert_eq!(Vec::from_iter(writers["backfill"].sinks.keys()), ["stream test/out"]);
    }

    #[test]
    fn a_later_job_with_the_same_name_keeps_the_sinks_but_not_the_outcome() {
        let mut state = after_backfill();
        state.forget_ended(false, 1);
        run(&mut state, 1, "backfill", None);
        let writer = &state.writers_of("default")["backfill"];
        assert_eq!((&writer.job, &writer.finished_digest, writer.sinks.len()), (&job(1), &None, 1));
    }
}
