//! Decides whether a script would repeat the rows that a job with another name has written. This module does no I/O.
//!
//! Several jobs may write one sink. A job can start to write it without consent if the directory still accounts for the rows
//! of every earlier writer, because that job's script writes the sink from other sources. Otherwise, the new statement may
//! have been moved or copied from that job.

use std::collections::{BTreeMap, BTreeSet};

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error};

use crate::commands::show::has_ended;

/// The state of a script and of its job before the run changes anything.
#[derive(Clone, Debug, Default)]
pub(super) struct ScriptFacts {
    /// The sinks of its plan. There are none if it cannot be planned.
    pub(super) sinks: Vec<pb::WrittenSink>,
    pub(super) has_job: bool,
    /// When its job has ended, if it has.
    pub(super) ended_at_ms: Option<u64>,
    pub(super) is_from_now: bool,
    /// Whether the user has chosen where the job starts.
    pub(super) has_consent: bool,
    /// The job of another name whose statements it continues.
    pub(super) continued_job: Option<String>,
}

/// An earlier writer whose rows a script may repeat.
#[derive(Debug)]
pub(super) struct Conflict {
    pub(super) writer: String,
    pub(super) error: Error,
}

/// Returns the conflicts of the script `name`, whose facts are `own`.
pub(super) fn conflicts(
    name: &str,
    own: &ScriptFacts,
    scripts: &BTreeMap<String, ScriptFacts>,
    writers: &[pb::SinkWriter],
    jobs: &[pb::JobSummary],
) -> Vec<Conflict> {
    if own.has_consent {
        return Vec::new();
    }
    let job_name = own.continued_job.as_deref().unwrap_or(name);
    let written = || writers.iter().filter(|writer| writer.name == job_name).flat_map(|writer| &writer.current_sinks);
    let read: BTreeSet<&String> = written().flat_map(|sink| &sink.sources).collect();
    let mut conflicts = Vec::new();
    for sink in &own.sinks {
        let is_same = |other: &&pb::WrittenSink| other.dataset == sink.dataset;
        let is_own_sink = written().any(|other| is_same(&other));
        let known: BTreeSet<&String> = written().filter(is_same).flat_map(|sink| &sink.sources).collect();
        for (writer, relay) in
            scripts.iter().flat_map(|(writer, script)| script.sinks.iter().map(move |it| (writer, it)))
        {
            let is_gained = sink.sources.contains(&relay.dataset) && !known.contains(&relay.dataset);
            let is_dropped = |source: &&String| known.contains(source) && !sink.sources.contains(source);
            if let Some(source) = relay.sources.iter().find(is_dropped).filter(|_| is_gained) {
                conflicts
                    .push(Conflict { writer: writer.clone(), error: rerouted(name, sink, source, &relay.dataset) });
            }
        }
        for writer in writers.iter().filter(|writer| writer.name != name && writer.name != job_name) {
            let Some(theirs) = writer.sinks.iter().find(is_same) else { continue };
            let script = scripts.get(&writer.name);
            // A resumed job would repeat the rows of a job that has replaced it meanwhile.
            let is_replaced = script.is_none() && own.ended_at_ms.is_some_and(|ended| ended < writer.submitted_at_ms);
            let is_gained = |source: &&String| {
                is_replaced || !written().filter(is_same).any(|known| known.sources.contains(source))
            };
            let shared: Vec<_> =
                sink.sources.iter().filter(is_gained).filter(|it| theirs.sources.contains(it)).collect();
            let is_accounted_for = shared.is_empty()
                && (is_own_sink || script.is_some_and(|script| script.sinks.iter().any(|other| is_same(&other))));
            // Two running jobs would switch at unrelated positions, and lose or repeat the rows in between.
            let is_still_writing = writer.current_sinks.iter().any(|other| is_same(&other))
                && jobs.iter().any(|job| job.id == writer.job_id && !has_ended(job.state()));
            // An edit from now on still reads a new source from its start.
            let reads_sources = shared.iter().all(|source| read.contains(source));
            let can_skip_rows = own.has_job && !is_replaced && !is_still_writing && reads_sources;
            if is_accounted_for || (can_skip_rows && own.is_from_now) {
                continue;
            }
            let error = if writer.lost_snapshot.is_some() && script.is_none() {
                lost(name, &sink.dataset, &writer.name)
            } else if is_replaced {
                replaced(name, &writer.name)
            } else if !own.has_job && script.is_none() && !shared.is_empty() {
                renamed(name, &writer.name)
            } else if !own.has_job && shared.is_empty() {
                other_sources(name, sink, &writer.name)
            } else {
                let message = format!(
                    "job {} has written {}, and job {name} may write its rows again",
                    writer.name, sink.dataset
                );
                Error::new(Code::FailedPrecondition, message).with_hint(remedy(name, own, &writer.name, can_skip_rows))
            };
            conflicts.push(Conflict { writer: writer.name.clone(), error });
        }
    }
    conflicts
}

fn rerouted(name: &str, sink: &pb::WrittenSink, source: &str, relay: &str) -> Error {
    let problem = format!(
        "job {name} has written the rows of {source} to {}, and would receive them again through {relay}",
        sink.dataset
    );
    Error::new(Code::FailedPrecondition, problem).with_hint(format!(
        "Let the statement write a new table. To write all rows of {relay} nevertheless, add --start-empty {name}."
    ))
}

fn renamed(name: &str, orphan: &str) -> Error {
    let problem = format!("the job {orphan} has no script, and has the source and the sink of the new job {name}");
    Error::new(Code::FailedPrecondition, problem).with_hint(format!(
        "If the script was renamed, add --prune, or add SET 'pipeline.name' = '{orphan}' to it. Jobs cannot be merged, so \
         keep the statements of each job in a file of their own. To start the job with empty state, add --start-empty {name}."
    ))
}

fn other_sources(name: &str, sink: &pb::WrittenSink, writer: &str) -> Error {
    let sources = sink.sources.join(", ");
    let problem =
        format!("job {writer} has written {}, which the new job {name} would compute from {sources}", sink.dataset);
    Error::new(Code::FailedPrecondition, problem).with_hint(format!(
        "A statement keeps its state only if it keeps its sources. To compute the results again, add --start-empty {name}. \
         A materialized table then starts from the stored rows of its inputs, but another sink receives all rows again."
    ))
}

fn replaced(name: &str, successor: &str) -> Error {
    let problem = format!("job {successor} has had a source and a sink of job {name} since that job has ended");
    Error::new(Code::FailedPrecondition, problem).with_hint(format!(
        "To continue where job {successor} is, add SET 'pipeline.name' = '{successor}' to the script. To write its rows again, \
         add --start-empty {name}."
    ))
}

fn lost(name: &str, dataset: &str, writer: &str) -> Error {
    let problem =
        format!("job {writer} of another cluster has written {dataset}, and job {name} may write its rows again");
    Error::new(Code::FailedPrecondition, problem).with_hint(format!(
        "To continue that job, run `weir job import`, and add SET 'pipeline.name' = '{writer}' to the script. To write the \
         rows from the start, add --start-empty {name}."
    ))
}

fn remedy(name: &str, own: &ScriptFacts, writer: &str, can_skip_rows: bool) -> String {
    let first = if own.has_job {
        "A job cannot take over the state of another one, so keep the statement in a file of its own, or let it write a new table."
            .to_owned()
    } else {
        format!("A new file continues statements only if job {writer} still has them, and no other file does.")
    };
    let from_now = format!(" To write only the results of new rows, add --from-now {name}.");
    let from_now = if can_skip_rows { from_now.as_str() } else { "" };
    let others = if own.has_job { " The job's other statements then keep their state." } else { "" };
    format!("{first}{from_now} To write the rows from the start, add --start-empty {name}.{others}")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Parses pairs of a source and a sink, such as `i>a j>b`.
    pub(in super::super) fn sinks(text: &str) -> Vec<pb::WrittenSink> {
        let sink = |(sources, dataset): (&str, &str)| pb::WrittenSink {
            dataset: dataset.to_owned(),
            sources: sources.split(',').map(str::to_owned).collect(),
        };
        text.split(' ').filter_map(|pair| pair.split_once('>')).map(sink).collect()
    }

    #[test]
    fn a_sink_with_rows_that_the_directory_does_not_account_for_needs_consent() {
        let edited = |text| Some(ScriptFacts { sinks: sinks(text), has_job: true, ..ScriptFacts::default() });
        // The job `old` has written `i>a i>b`. The last column says whether the script is accepted, without and with --from-now.
        for (case, old_script, written, wanted, expected) in [
            ("another sink", None, "", "i>c", [true, true]),
            ("a rename", None, "", "i>a i>b", [false, false]),
            ("a rename with another source", None, "", "j>a", [false, false]),
            ("a split", edited("i>a"), "", "i>b", [false, false]),
            ("a split of two statements for one sink", edited("i>a i>b"), "", "i>b", [false, false]),
            ("a second writer from another source", edited("i>a i>b"), "", "j>b", [true, true]),
            ("a merge", None, "i>c", "i>c i>b", [false, true]),
            ("a merge that adds a source", None, "j>c", "j>c i>b", [false, false]),
            ("a merge of two writers of one sink", None, "j>b", "i,j>b", [false, false]),
            ("an edit after a move", None, "i>b", "i,k>b", [true, true]),
        ] {
            let writer = |name: &str, text| pb::SinkWriter {
                name: name.to_owned(),
                sinks: sinks("i>a i>b"),
                current_sinks: sinks(text),
                ..Default::default()
            };
            let writers = [writer("old", "i>a i>b"), writer("new", written)];
            let scripts = old_script.into_iter().map(|facts| ("old".to_owned(), facts)).collect();
            let own = ScriptFacts { sinks: sinks(wanted), has_job: !written.is_empty(), ..ScriptFacts::default() };
            let is_accepted = |own| conflicts("new", &own, &scripts, &writers, &[]).is_empty();
            assert_eq!(
                [false, true].map(|is_from_now| is_accepted(ScriptFacts { is_from_now, ..own.clone() })),
                expected,
                "{case}"
            );
            assert!(is_accepted(ScriptFacts { has_consent: true, ..own }), "{case}");
        }
    }

    #[test]
    fn a_statement_does_not_move_from_now_while_its_old_job_writes_it() {
        let writer = |name: &str, text| pb::SinkWriter {
            name: name.to_owned(),
            job_id: name.to_owned(),
            sinks: sinks(text),
            current_sinks: sinks(text),
            ..Default::default()
        };
        let own = ScriptFacts { sinks: sinks("i>a i>b"), has_job: true, is_from_now: true, ..ScriptFacts::default() };
        let count = |state: pb::JobState| {
            let old = pb::JobSummary { id: "old".to_owned(), state: state.into(), ..Default::default() };
            conflicts("new", &own, &BTreeMap::new(), &[writer("old", "i>a"), writer("new", "i>b")], &[old]).len()
        };
        assert_eq!([pb::JobState::Running, pb::JobState::Stopped].map(count), [1, 0]);
    }

    #[test]
    fn rows_do_not_reach_a_sink_again_through_another_job() {
        let script = |text| ScriptFacts { sinks: sinks(text), has_job: true, ..ScriptFacts::default() };
        let count = |written, wanted, relay| {
            let writer =
                pb::SinkWriter { name: "last".to_owned(), current_sinks: sinks(written), ..Default::default() };
            conflicts("last", &script(wanted), &[("relay".to_owned(), script(relay))].into(), &[writer], &[]).len()
        };
        assert_eq!(count("i>a", "b>a", "i>b"), 1);
        assert_eq!([count("b>a", "b>a", "i>b"), count("i>a", "b>a", "j>b"), count("i>a", "i,b>a", "i>b")], [0; 3]);
    }

    #[test]
    fn an_ended_job_is_not_resumed_after_another_one_has_replaced_it() {
        let writer = |name: &str| pb::SinkWriter {
            name: name.to_owned(),
            sinks: sinks("i>a"),
            current_sinks: sinks("i>a"),
            submitted_at_ms: 2,
            ..Default::default()
        };
        let count = |ended_at_ms| {
            let own = ScriptFacts { sinks: sinks("i>a"), has_job: true, ended_at_ms, ..ScriptFacts::default() };
            conflicts("first", &own, &BTreeMap::new(), &[writer("first"), writer("second")], &[]).len()
        };
        assert_eq!([Some(1), Some(3), None].map(count), [1, 0, 0]);
    }
}
