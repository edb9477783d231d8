//! Recognises the scripts that continue a job of another name, because a file was renamed or split. This module does no I/O.
//!
//! A statement is known by its sink and its sources. The result depends only on what the jobs write now, so a run that was
//! interrupted finds the rest of the same move.
//!
//! Invariant: a script continues a job only if no other job has written its sinks since, and no other script writes them.

use std::collections::{BTreeMap, BTreeSet};

use weir_proto::pb::client::v1 as pb;

use super::writers::ScriptFacts;
use crate::commands::show::has_ended;

/// A job whose statements continue under other names.
#[derive(Debug, PartialEq)]
pub(super) struct Move {
    pub(super) job: pb::JobSummary,
    /// The scripts that start as new jobs with the state of some of its statements.
    pub(super) parts: Vec<String>,
    /// The script with which the job is resumed, after all parts have started.
    pub(super) successor: String,
}

impl Move {
    /// Returns the scripts in the order in which their jobs start.
    pub(super) fn scripts(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().chain([&self.successor]).map(String::as_str)
    }
}

/// Returns the moves that a directory implies. Only a run that `prunes` may end a job that has no script.
pub(super) fn find(
    scripts: &BTreeMap<String, ScriptFacts>,
    writers: &[pb::SinkWriter],
    jobs: &[pb::JobSummary],
    prunes: bool,
) -> Vec<Move> {
    let is_unique = |sink: &pb::WrittenSink| {
        scripts.values().filter(|script| script.sinks.iter().any(|other| is_same(sink, other))).count() == 1
    };
    let mut claims: BTreeMap<&str, (&pb::JobSummary, Vec<String>)> = BTreeMap::new();
    let mut claimants = BTreeSet::new();
    for (name, script) in scripts {
        let is_active = script.has_job && script.ended_at_ms.is_none();
        let written: Vec<_> =
            script.sinks.iter().filter_map(|sink| Some((sink, last_writer(sink, writers, jobs)?))).collect();
        let Some((_, (writer, job))) = written.first() else { continue };
        if !is_active
            && !script.has_consent
            && writer.name != *name
            && writer.is_applied
            && (prunes || scripts.contains_key(&writer.name))
            && written.iter().all(|(sink, (other, _))| other.name == writer.name && is_unique(sink))
        {
            claims.entry(&writer.name).or_insert((job, Vec::new())).1.push(name.clone());
            claimants.insert(name.as_str());
        }
    }
    claims.retain(|name, _| !claimants.contains(name));
    let to_move = |(job, mut parts): (&pb::JobSummary, Vec<String>)| {
        let successor = if scripts.contains_key(&job.name) { job.name.clone() } else { parts.pop()? };
        Some(Move { job: job.clone(), parts, successor })
    };
    claims.into_values().filter_map(to_move).collect()
}

fn is_same(one: &pb::WrittenSink, other: &pb::WrittenSink) -> bool {
    one.dataset == other.dataset && one.sources.iter().any(|source| other.sources.contains(source))
}

/// Returns the job whose state accounts for the rows of a sink, if there is exactly one.
fn last_writer<'a>(
    sink: &pb::WrittenSink,
    writers: &'a [pb::SinkWriter],
    jobs: &'a [pb::JobSummary],
) -> Option<(&'a pb::SinkWriter, &'a pb::JobSummary)> {
    let has_sink = |sinks: &[pb::WrittenSink]| sinks.iter().any(|other| is_same(sink, other));
    let with_job = |writer: &'a pb::SinkWriter| Some((writer, jobs.iter().find(|job| job.id == writer.job_id)?));
    let current = writers.iter().filter(|writer| has_sink(&writer.current_sinks)).filter_map(with_job);
    let (ended, active): (Vec<_>, Vec<_>) = current.partition(|(_, job)| has_ended(job.state()));
    match active.as_slice() {
        [only] => Some(*only),
        [] => ended.into_iter().max_by_key(|(_, job)| job.ended_at_ms).filter(|(writer, job)| {
            let mut others = writers.iter().filter(|other| other.name != writer.name && has_sink(&other.sinks));
            others.all(|other| other.submitted_at_ms < job.ended_at_ms)
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::writers::tests::sinks;
    use super::*;

    /// A job's name, its current sinks, its earlier ones, and the times of its submission and of its end.
    type Job = (&'static str, &'static str, &'static str, u64, u64);

    const RUNNING: Job = ("old", "i>a i>b", "", 1, 0);
    const STOPPED: Job = ("old", "i>a i>b", "", 1, 2);

    fn moves(jobs: &[Job], scripts: &[(&str, &str)], prunes: bool) -> String {
        let writer = |&(name, current, earlier, submitted_at_ms, _): &Job| pb::SinkWriter {
            name: name.to_owned(),
            job_id: name.to_owned(),
            submitted_at_ms,
            is_applied: name != "manual",
            current_sinks: sinks(current),
            sinks: [sinks(current), sinks(earlier)].concat(),
            ..Default::default()
        };
        let summary = |&(name, .., ended_at_ms): &Job| pb::JobSummary {
            id: name.to_owned(),
            name: name.to_owned(),
            state: if ended_at_ms == 0 { pb::JobState::Running } else { pb::JobState::Stopped }.into(),
            ended_at_ms,
            ..Default::default()
        };
        let facts = |&(name, text): &(&str, &str)| {
            let job = jobs.iter().find(|job| job.0 == name);
            let ended_at_ms = job.map(|job| job.4).filter(|at_ms| *at_ms > 0);
            (
                name.to_owned(),
                ScriptFacts { sinks: sinks(text), has_job: job.is_some(), ended_at_ms, ..Default::default() },
            )
        };
        let writers: Vec<_> = jobs.iter().map(writer).collect();
        let jobs: Vec<_> = jobs.iter().map(summary).collect();
        let found = find(&scripts.iter().map(facts).collect(), &writers, &jobs, prunes);
        found.iter().map(|it| format!("{}: {}", it.job.name, Vec::from_iter(it.scripts()).join(" "))).collect()
    }

    #[test]
    fn a_script_continues_the_only_job_that_accounts_for_its_sinks() {
        let check = |case: &str, jobs: &[Job], scripts: &[(&str, &str)], expected: &str| {
            assert_eq!(moves(jobs, scripts, true), expected, "{case}");
        };
        let renamed = [("new", "i>a i>b")];
        let split = [("old", "i>a"), ("x", "i>b")];
        check("a rename", &[RUNNING], &renamed, "old: new");
        check("an interrupted rename", &[STOPPED], &renamed, "old: new");
        check("a rename with an edit", &[RUNNING], &[("new", "i,j>a i>c")], "old: new");
        check("a completed rename", &[STOPPED, ("new", "i>a i>b", "", 3, 0)], &renamed, "");
        check("a reverted rename", &[STOPPED, ("new", "i>a i>b", "", 3, 0)], &[("old", "i>a i>b")], "new: old");
        check("a split", &[RUNNING], &split, "old: x old");
        check("a split into new files", &[RUNNING], &[("x", "i>a"), ("y", "i>b")], "old: x y");
        check("the rest of that split", &[STOPPED, ("x", "i>a", "", 3, 0)], &[("x", "i>a"), ("y", "i>b")], "old: y");
        check("another source", &[RUNNING], &[("new", "j>a")], "");
        check("a copy", &[RUNNING], &[("old", "i>a i>b"), ("x", "i>b")], "");
        check("two copies", &[RUNNING], &[("x", "i>a"), ("y", "i>a")], "");
        check("a merge", &[RUNNING, ("x", "i>c", "", 1, 0)], &[("new", "i>a i>c")], "");
        check("a move into a running job", &[RUNNING, ("x", "i>c", "", 1, 0)], &[("x", "i>a i>c")], "");
        check("a sink that was written since", &[STOPPED, ("x", "i>c", "i>a", 3, 0)], &[("new", "i>a")], "");
        check("a job that was started by hand", &[("manual", "i>a i>b", "", 1, 0)], &renamed, "");
        assert_eq!([moves(&[RUNNING], &renamed, false), moves(&[RUNNING], &split, false)], ["", "old: x old"]);
    }
}
