//! Examines all scripts together before anything changes: the order in which they are deployed, the jobs that are renamed
//! or split, and those that must be left alone because a statement moves in another way.

use std::collections::{BTreeMap, BTreeSet};

use weir_proto::pb::client::v1 as pb;
use weir_sql::significant_tokens;
use weir_types::{Code, Error, Result};

use super::deployment::Deployment;
use super::jobs::within_timeout;
use super::moves::{self, Move};
use super::names::{self, DeclaredKind};
use super::plan::{self, ObservedJob};
use super::writers::{self, ScriptFacts};
use super::{ApplyRun, observe, transfer};
use crate::commands::show::has_ended;

/// The scripts of a directory, as they relate to each other and to the cluster.
pub(super) struct Project<'a> {
    run: &'a ApplyRun<'a>,
    deployments: BTreeMap<&'a str, Result<Deployment<'a>>>,
    facts: BTreeMap<String, ScriptFacts>,
    /// The jobs that had not ended before this run, by script.
    running: BTreeMap<&'a str, ObservedJob>,
    /// The scripts that are new or edited.
    changed: BTreeSet<&'a str>,
    /// The scripts with which a job has finished. They do not run again.
    finished: BTreeSet<&'a str>,
    /// For each script, those whose materialized tables it reads.
    inputs: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// For each script, the streams that it reads and that other scripts will create, each with one of those scripts.
    new_streams: BTreeMap<&'a str, BTreeMap<String, &'a str>>,
    /// The jobs that had written sinks before this run.
    writers: Vec<pb::SinkWriter>,
    /// The reason why `writers` lacks the jobs of lost clusters.
    search_error: Option<Error>,
    /// The jobs before this run.
    listed: Vec<pb::JobSummary>,
    moves: Vec<Move>,
    blocked: BTreeMap<String, Error>,
}

impl<'a> Project<'a> {
    pub(super) async fn examine(run: &'a ApplyRun<'a>) -> Result<Self> {
        // A job that a concurrent run submits in between is then known to have its script.
        let writers = observe::writers(run, false).await?;
        let listed = observe::jobs(run).await?;
        let mut project = Self {
            run,
            deployments: BTreeMap::new(),
            facts: BTreeMap::new(),
            running: BTreeMap::new(),
            changed: BTreeSet::new(),
            finished: BTreeSet::new(),
            inputs: BTreeMap::new(),
            new_streams: BTreeMap::new(),
            writers,
            search_error: None,
            listed: listed.clone(),
            moves: Vec::new(),
            blocked: BTreeMap::new(),
        };
        for (name, text) in &run.directory.scripts {
            let job = match plan::job_named(&listed, name) {
                Ok(Some(summary)) => observe::job(run, &summary.id).await.map(Some),
                other => other.map(|_| None),
            };
            let deployment = match job {
                Ok(job) => Deployment::prepare(run, name, text).await.inspect(|it| project.add(name, it, job.as_ref())),
                Err(error) => Err(error),
            };
            project.deployments.insert(name, deployment);
        }
        if !project.changed.is_empty() {
            match observe::writers(run, true).await {
                Ok(all) => project.writers.extend(all.into_iter().filter(|writer| writer.lost_snapshot.is_some())),
                Err(error) => project.search_error = Some(error),
            }
        }
        project.find_inputs();
        Box::pin(project.check_readers()).await;
        project.find_new_streams();
        project.find_moves();
        project.block_copies();
        project.block_conflicts();
        Box::pin(project.check_moves()).await;
        Ok(project)
    }

    fn add(&mut self, name: &'a str, deployment: &Deployment<'_>, job: Option<&ObservedJob>) {
        let script = &deployment.script;
        let has_finished = |writer: &pb::SinkWriter| writer.name == name && script.has_finished(writer);
        if job.is_some_and(|job| job.has_finished_with(script)) || self.writers.iter().any(has_finished) {
            self.finished.insert(name);
        } else if !job.is_some_and(|job| job.may_have_script(script)) {
            self.changed.insert(name);
        }
        let facts = ScriptFacts {
            sinks: deployment.sinks(),
            has_job: job.is_some(),
            ended_at_ms: job.map(|job| job.summary.ended_at_ms).filter(|at_ms| *at_ms > 0),
            is_from_now: deployment.is_from_now,
            has_consent: self.run.may_start_empty(name) || (job.is_none() && script.named_snapshot().is_some()),
            continued_job: None,
        };
        self.facts.insert(name.to_owned(), facts);
        self.running.extend(job.filter(|job| !has_ended(job.summary.state())).map(|job| (name, job.clone())));
    }

    fn find_inputs(&mut self) {
        let mut tables = Vec::new();
        for (name, text) in &self.run.directory.scripts {
            let own = names::all_declared(text).into_iter().filter(|object| object.kind == DeclaredKind::Materialized);
            tables.extend(own.map(|table| (table.name, name.as_str())));
        }
        for (name, text) in &self.run.directory.scripts {
            let read = match self.plan_of(name) {
                Some(plan) => plan.tables_read.iter().map(|table| names::own_name(table)).collect(),
                None => names::mentioned(text),
            };
            let inputs = tables.iter().filter(|(table, owner)| owner != name && read.contains(table));
            self.inputs.insert(name, inputs.map(|(_, owner)| *owner).collect());
        }
    }

    /// Plans each reader of materialized tables against the tables that this run will leave. If a running reader could not
    /// follow, the scripts of those tables are blocked too, because it would stop receiving their rows.
    async fn check_readers(&mut self) {
        let is_pruned = |writer: &&pb::SinkWriter| {
            let is_active = self.listed.iter().any(|job| job.id == writer.job_id && !has_ended(job.state()));
            self.run.args.prune && writer.is_applied && is_active && !self.run.has_script(&writer.name)
        };
        let removal = |writer: &pb::SinkWriter| pb::EarlierScript { name: writer.name.clone(), ..Default::default() };
        let removals: Vec<_> = self.writers.iter().filter(is_pruned).map(removal).collect();
        let mut invalid = BTreeSet::new();
        for name in dependency_order(&self.inputs) {
            let mut upstream = in_dependency_order(&self.inputs, self.inputs(name).collect());
            upstream.retain(|input| *input != name && self.changed.contains(input));
            let may_lose_table =
                !removals.is_empty() && self.plan_of(name).is_some_and(|plan| !plan.tables_read.is_empty());
            let is_affected = !self.finished.contains(name) && (may_lose_table || !upstream.is_empty());
            let can_check = is_affected && upstream.iter().all(|input| !invalid.contains(input));
            let Some(deployment) = self.prepared(name).ok().filter(|_| can_check) else {
                invalid.extend(self.plan_of(name).is_none().then_some(name));
                continue;
            };
            let earlier = upstream.iter().flat_map(|input| self.prepared(input)).map(Deployment::as_earlier_script);
            let earlier: Vec<_> = removals.iter().cloned().chain(earlier).collect();
            let future_plan = deployment.plan_after(earlier.clone()).await;
            let has_other_inputs =
                future_plan.as_ref().is_ok_and(|it| it.inputs_digest != deployment.script.inputs_digest);
            let job = self.running.get(name).filter(|job| has_other_inputs && !job.is_in_transition());
            if let Some(job) = job
                && let Err(error) = Box::pin(deployment.plan_update(job, earlier)).await
                && error.code == Code::FailedPrecondition
            {
                let error = rejected_reader(name, error);
                self.blocked.extend(upstream.iter().chain([&name]).map(|it| ((*it).to_owned(), error.clone())));
            }
            let Some(facts) = self.facts.get_mut(name) else { continue };
            match future_plan {
                Ok(plan) => facts.sinks = plan.sinks,
                Err(error) if error.code == Code::InvalidSql => {
                    invalid.insert(name);
                    for input in upstream.iter().filter(|_| facts.has_job && facts.ended_at_ms.is_none()) {
                        self.blocked.insert((*input).to_owned(), invalid_reader(name, &error));
                    }
                    self.blocked.insert(name.to_owned(), invalid_reader(name, &error));
                }
                Err(_) => _ = invalid.insert(name),
            }
        }
    }

    fn find_new_streams(&mut self) {
        let mut creators = BTreeMap::new();
        for name in self.deployments.keys().copied() {
            let streams = self.plan_of(name).into_iter().flat_map(|plan| plan.new_streams.keys());
            creators.extend(streams.map(|stream| (stream.clone(), name)));
        }
        for name in self.deployments.keys().copied() {
            let sinks = self.facts.get(name).into_iter().flat_map(|facts| &facts.sinks);
            let read = sinks.flat_map(|sink| &sink.sources).filter_map(|dataset| dataset.strip_prefix("stream "));
            let created = read.filter_map(|stream| Some((stream.to_owned(), *creators.get(stream)?)));
            self.new_streams.insert(name, created.filter(|(_, creator)| *creator != name).collect());
        }
    }

    /// Blocks a new script that has the statements of another one, because every row would be written twice.
    fn block_copies(&mut self) {
        let scripts = self.run.directory.scripts.iter();
        let tokens: BTreeMap<_, _> = scripts.map(|(name, text)| (name, significant_tokens(text))).collect();
        for (name, facts) in
            self.facts.iter().filter(|(_, facts)| !facts.has_job && !facts.has_consent && !facts.sinks.is_empty())
        {
            let is_original = |other: &&&String| **other != name && tokens.get(**other) == tokens.get(name);
            let Some(original) = tokens.keys().find(is_original).filter(|_| !self.finished.contains(name.as_str()))
            else {
                continue;
            };
            let message =
                format!("the scripts {name} and {original} are equal, and would both write {}", facts.sinks[0].dataset);
            let hint = format!("Delete or edit one of them. To write every row twice, add --start-empty {name}.");
            self.blocked.insert(name.clone(), Error::new(Code::FailedPrecondition, message).with_hint(hint));
        }
    }

    fn plan_of(&self, name: &str) -> Option<&pb::ExplainReply> {
        self.deployments.get(name)?.as_ref().ok()?.plan.as_ref().ok()
    }

    fn find_moves(&mut self) {
        let mut unfinished = self.facts.clone();
        for name in &self.finished {
            unfinished.entry((*name).to_owned()).and_modify(|facts| facts.has_consent = true);
        }
        self.moves = moves::find(&unfinished, &self.writers, &self.listed, self.run.args.prune);
        for moved in &self.moves {
            for name in moved.scripts() {
                let Some(facts) = self.facts.get_mut(name) else { continue };
                facts.continued_job = Some(moved.job.name.clone());
                facts.has_job = true;
                facts.ended_at_ms = Some(moved.job.ended_at_ms).filter(|at_ms| *at_ms > 0);
            }
        }
    }

    /// Blocks all scripts of each move that cannot be completed.
    async fn check_moves(&mut self) {
        for moved in std::mem::take(&mut self.moves) {
            let checked = match moved.scripts().find_map(|name| self.blocked.get(name)) {
                Some(error) => Err(error.clone()),
                None if moved.parts.is_empty() => Ok(()),
                None => within_timeout(self.run, Box::pin(transfer::check_split(self.run, self, &moved))).await,
            };
            match checked {
                Ok(()) => self.moves.push(moved),
                Err(error) => self.blocked.extend(moved.scripts().map(|name| (name.to_owned(), error.clone()))),
            }
        }
    }

    pub(super) fn has_job(&self, name: &str) -> bool {
        self.facts.get(name).is_some_and(|facts| facts.has_job)
    }

    pub(super) fn moves(&self) -> &[Move] {
        &self.moves
    }

    /// Returns the move by which a script continues a job.
    pub(super) fn move_of(&self, name: &str) -> Option<&Move> {
        self.moves.iter().find(|moved| moved.scripts().any(|script| script == name))
    }

    /// Returns whether a job had ended before this run.
    pub(super) fn has_ended_before(&self, job: &pb::JobSummary) -> bool {
        self.listed.iter().any(|before| before.id == job.id && has_ended(before.state()))
    }

    /// Returns a script as it was planned before this run.
    pub(super) fn prepared(&self, name: &str) -> Result<&Deployment<'a>> {
        let unknown = || Error::internal(format!("the script {name} has not been examined"));
        self.deployments.get(name).ok_or_else(unknown)?.as_ref().map_err(Error::clone)
    }

    /// Blocks both jobs of a conflict, so that the statement keeps running where it is.
    fn block_conflicts(&mut self) {
        for (name, facts) in self.facts.iter().filter(|(name, _)| !self.finished.contains(name.as_str())) {
            for conflict in writers::conflicts(name, facts, &self.facts, &self.writers, &self.listed) {
                if self.changed.contains(conflict.writer.as_str()) {
                    self.blocked.entry(conflict.writer).or_insert_with(|| conflict.error.clone());
                }
                self.blocked.entry(name.clone()).or_insert(conflict.error);
            }
        }
    }

    /// Returns whether a job without a script may have to stay, because a script that may replace it cannot be deployed.
    pub(super) fn has_obstacles(&self) -> bool {
        let is_invalid = |name: &&str| {
            (self.changed.contains(name) || !self.facts.contains_key(*name))
                && self.plan_of(name).is_none_or(|plan| plan.jobs == 0)
        };
        !self.blocked.is_empty() || self.deployments.keys().any(is_invalid)
    }

    /// Returns the names of the scripts. Each follows those whose tables or new streams it reads.
    pub(super) fn order(&self) -> Vec<&'a str> {
        let mut inputs = self.inputs.clone();
        for (name, inputs) in &mut inputs {
            inputs.extend(self.new_streams(name).map(|(_, creator)| creator));
        }
        dependency_order(&inputs)
    }

    /// Returns the streams that a script reads and that do not exist yet, each with the script that creates it.
    pub(super) fn new_streams(&self, name: &str) -> impl Iterator<Item = (&str, &'a str)> {
        self.new_streams.get(name).into_iter().flatten().map(|(stream, creator)| (stream.as_str(), *creator))
    }

    /// Returns the scripts whose materialized tables a script reads.
    pub(super) fn inputs(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.inputs.get(name).into_iter().flatten().copied()
    }

    /// Returns the newest snapshot that another cluster has left of the job `name`.
    ///
    /// # Errors
    /// If the search has failed.
    pub(super) fn lost_snapshot(&self, name: &str) -> Result<Option<String>> {
        if let Some(error) = &self.search_error {
            return Err(error.clone().with_hint(format!(
                "The search for snapshots of a lost cluster has failed. To start without it, add --start-empty {name}."
            )));
        }
        let lost = self.writers.iter().filter(|writer| writer.name == name && writer.lost_snapshot.is_some());
        Ok(lost.max_by_key(|writer| writer.submitted_at_ms).and_then(|writer| writer.lost_snapshot.clone()))
    }

    /// Returns a script whose turn has come.
    ///
    /// # Errors
    /// If it is blocked or cannot be prepared.
    pub(super) async fn deployment(&self, name: &str) -> Result<Deployment<'a>> {
        if let Some(error) = self.blocked.get(name) {
            return Err(error.clone());
        }
        let unknown = || Error::internal(format!("the script {name} has not been examined"));
        let mut deployment = self.prepared(name)?.clone();
        let is_independent = self.inputs(name).next().is_none() && self.move_of(name).is_none();
        if is_independent || self.finished.contains(name) || self.run.args.plan {
            return Ok(deployment);
        }
        // The earlier steps may have created or changed its inputs, or its job.
        deployment.plan_again().await;
        let facts = ScriptFacts { sinks: deployment.sinks(), ..self.facts.get(name).ok_or_else(unknown)?.clone() };
        let conflict = writers::conflicts(name, &facts, &self.facts, &self.writers, &self.listed).into_iter().next();
        conflict.map_or(Ok(deployment), |conflict| Err(conflict.error))
    }
}

fn invalid_reader(reader: &str, cause: &Error) -> Error {
    let message =
        format!("script {reader} does not fit the materialized tables that this run would leave: {}", cause.message);
    Error { message, ..cause.clone() }
        .with_hint(format!("Edit or remove {reader} in the same commit, or keep what it reads."))
}

fn rejected_reader(reader: &str, cause: Error) -> Error {
    let message = format!("job {reader} could not follow the tables that this run would leave: {}", cause.message);
    let hint =
        format!("Let {reader} write new tables, or keep what it reads. --from-now {reader} accepts partial results.");
    Error { message, ..cause }.with_hint(hint)
}

/// Sorts names so that each follows its inputs, and otherwise alphabetically. The JobManager rejects a cycle later.
fn dependency_order<'a>(inputs: &BTreeMap<&'a str, BTreeSet<&'a str>>) -> Vec<&'a str> {
    in_dependency_order(inputs, inputs.keys().copied().collect())
}

/// Like [`dependency_order`], for some names and their direct and indirect inputs.
fn in_dependency_order<'a>(inputs: &BTreeMap<&'a str, BTreeSet<&'a str>>, names: Vec<&'a str>) -> Vec<&'a str> {
    let mut ordered = Vec::new();
    let mut seen = BTreeSet::new();
    let mut pending: Vec<_> = names.into_iter().rev().map(|name| (name, false)).collect();
    while let Some((name, is_expanded)) = pending.pop() {
        if is_expanded {
            ordered.push(name);
        } else if seen.insert(name) {
            pending.push((name, true));
            pending.extend(inputs.get(name).into_iter().flatten().rev().map(|input| (*input, false)));
        }
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_follows_its_inputs_and_a_cycle_omits_nothing() {
        let inputs =
            [("a", vec!["c", "d"]), ("b", vec![]), ("c", vec!["d"]), ("d", vec![]), ("x", vec!["y"]), ("y", vec!["x"])];
        let inputs = inputs.map(|(name, inputs)| (name, BTreeSet::from_iter(inputs))).into();
        assert_eq!(dependency_order(&inputs), ["d", "c", "a", "b", "y", "x"]);
    }
}
