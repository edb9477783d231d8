//! `weir apply`: makes a namespace match the scripts, quotas and policies in a directory.
//!
//! Invariant: the command has no state of its own. Each step follows from the directory and from what the cluster
//! reports just before the step, so a run may be interrupted, repeated, or overlap with another one.

mod definitions;
mod deployment;
mod directory;
mod forecast;
mod jobs;
mod limits;
mod moves;
mod names;
mod observe;
mod plan;
mod project;
mod prune;
mod report;
mod script;
mod transfer;
mod variables;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use weir_types::quota::or_default;
use weir_types::{Error, Result};

use crate::args::Global;
use crate::args::apply::ApplyArgs;
use crate::identity::Identity;
use crate::output;
use directory::Directory;
use plan::{Pruning, Suspension};
use project::Project;
use report::{Outcome, Report};
use variables::Variables;

/// The parameters that all steps of one run share.
struct ApplyRun<'a> {
    global: &'a Global,
    args: &'a ApplyArgs,
    namespace: String,
    owner: String,
    directory: &'a Directory,
    forecast: forecast::Forecast,
}

impl ApplyRun<'_> {
    fn has_script(&self, name: &str) -> bool {
        self.directory.scripts.contains_key(name)
    }

    fn may_start_empty(&self, name: &str) -> bool {
        self.args.start_empty.iter().any(|job| job == name)
    }

    fn suspension(&self, name: &str) -> Suspension {
        match self.directory.suspended.get(name) {
            Some(true) => Suspension::Wanted,
            Some(false) => Suspension::Unwanted,
            None if self.may_start_empty(name) || self.args.resume.iter().any(|job| job == name) => {
                Suspension::Unwanted
            }
            None => Suspension::Respected,
        }
    }
}

pub(crate) async fn run(global: &Global, args: ApplyArgs) -> Result<()> {
    let identity = Identity::load(global)?;
    let namespace = or_default(identity.namespace(&args.namespace)?.unwrap_or_default());
    let directory = Directory::read(&args.directory, &namespace, &Variables::of(&args)?)?;
    let mut named = args.start_empty.iter().chain(&args.from_now).chain(&args.resume).chain(directory.suspended.keys());
    if let Some(name) = named.find(|name| !directory.scripts.contains_key(*name)) {
        return Err(Error::invalid(format!("{} has no script for a job named {name}", args.directory.display()))
            .with_hint("A job is named by 'pipeline.name' in its script, or else after its file."));
    }
    let skipped =
        |path: &PathBuf| format!("the scripts in {} are not deployed, because it is a subdirectory", path.display());
    output::warn(&directory.skipped.iter().map(skipped).collect::<Vec<_>>());
    if args.prune {
        directory.check_prunable(&args.directory)?;
    }
    let run = ApplyRun {
        global,
        args: &args,
        namespace,
        owner: identity.owner(&args.owner)?,
        directory: &directory,
        forecast: Default::default(),
    };
    let listed = observe::jobs(&run).await?;
    let mut report = Report::new(&run);
    // Quotas and stops come first, because they can make room for the jobs that follow.
    for (level, quota) in &directory.quotas {
        report.add(limits::apply_quota(&run, level, *quota).await)?;
    }
    for (level, policy) in &directory.policies {
        report.add(limits::apply_policy(&run, level, policy).await)?;
    }
    let project = Box::pin(Project::examine(&run)).await?;
    let pruning = match args.prune {
        false => Pruning::Off,
        true if project.has_obstacles() => Pruning::Deferred,
        true => Pruning::On,
    };
    let is_moved = |name: &str| project.moves().iter().any(|moved| moved.job.name == name);
    for job in plan::undeclared(&listed, |name| run.has_script(name) || is_moved(name)) {
        report.add(Box::pin(prune::job(&run, job, pruning)).await)?;
    }
    let started = Box::pin(deploy_all(&run, &project, &mut report)).await?;
    if args.wait {
        for (name, id) in started {
            if let Some(failure) = Box::pin(jobs::await_checkpoint(&run, &name, &id)).await {
                report.add(failure)?;
            }
        }
    }
    report.finish()
}

/// Deploys every script, and returns the ids of the jobs that should now be running, by name.
async fn deploy_all(
    run: &ApplyRun<'_>,
    project: &Project<'_>,
    report: &mut Report<'_>,
) -> Result<BTreeMap<String, String>> {
    let mut started = BTreeMap::new();
    let mut record = |outcome: Outcome| {
        started.extend(outcome.deployed_job().map(|id| (outcome.name().to_owned(), id.to_owned())));
        report.add(outcome)
    };
    // Splits come first, because they were checked against the tables as they are now.
    let mut moved = BTreeSet::new();
    let mut complete = BTreeSet::new();
    for split in project.moves().iter().filter(|moved| !moved.parts.is_empty()) {
        for outcome in Box::pin(transfer::split(run, project, split)).await {
            moved.insert(outcome.name().to_owned());
            if outcome.has_failed() || run.args.plan {
                complete.insert(outcome.name().to_owned());
            }
            record(outcome)?;
        }
    }
    let mut changed = BTreeSet::new();
    let mut deployed = BTreeSet::new();
    for name in project.order().into_iter().filter(|name| !complete.contains(*name)) {
        let changed_input = project.inputs(name).find(|input| changed.contains(input));
        let new_streams: Vec<_> = project.new_streams(name).filter(|(_, creator)| deployed.contains(creator)).collect();
        let outcome = Box::pin(jobs::deploy(run, project, name, changed_input, &new_streams)).await;
        if outcome.deployed_job().is_some() || (run.args.plan && outcome.is_change()) {
            deployed.insert(name);
        }
        changed.extend(outcome.is_change().then_some(name));
        if outcome.is_change() || outcome.has_failed() || !moved.contains(name) {
            record(outcome)?;
        }
    }
    Ok(started)
}

/// The settings that override a script's `SET` statements.
type Settings = BTreeMap<String, String>;
