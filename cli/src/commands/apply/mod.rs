//! `weir apply`: makes a namespace match the scripts, quotas and policies in a directory.
//!
//! Invariant: the command has no state of its own. Each step follows from the directory and from what the cluster
//! reports just before the step, so a run may be interrupted, repeated, or overlap with another one.

mod deployment;
mod directory;
mod forecast;
mod jobs;
mod limits;
mod moves;
mod observe;
mod plan;
mod prune;
mod report;
mod script;

use std::collections::BTreeMap;

use weir_types::quota::or_default;
use weir_types::{Error, Result};

use crate::args::Global;
use crate::args::apply::ApplyArgs;
use crate::identity::Identity;
use directory::Directory;
use plan::Pruning;
use report::{Outcome, Report};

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
}

pub(crate) async fn run(global: &Global, args: ApplyArgs) -> Result<()> {
    let identity = Identity::load(global)?;
    let namespace = or_default(identity.namespace(&args.namespace)?.unwrap_or_default());
    let directory = Directory::read(&args.directory, &namespace)?;
    if let Some(name) =
        args.start_empty.iter().chain(&args.from_now).find(|name| !directory.scripts.contains_key(*name))
    {
        return Err(Error::invalid(format!("{} has no script for a job named {name}", args.directory.display()))
            .with_hint("A job is named by 'pipeline.name' in its script, or else after its file."));
    }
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
    let undeclared = plan::undeclared(&listed, |name| run.has_script(name));
    let mut blocked = Box::pin(moves::blocked_jobs(&run, &listed)).await;
    let pruning = match args.prune {
        false => Pruning::Off,
        true if !blocked.is_empty() => Pruning::Deferred,
        true if undeclared.is_empty() || Box::pin(jobs::can_start_new_jobs(&run, &listed)).await => Pruning::On,
        true => Pruning::Deferred,
    };
    for job in undeclared {
        report.add(Box::pin(prune::job(&run, job, pruning)).await)?;
    }
    let mut lost_jobs = observe::LostJobs::default();
    for (name, text) in &directory.scripts {
        report.add(match blocked.remove(name) {
            Some(error) => Outcome::new("job", name).ended(Err(error)),
            None => Box::pin(jobs::deploy(&run, name, text, &mut lost_jobs)).await,
        })?;
    }
    report.finish()
}

/// The settings that override a script's `SET` statements.
type Settings = BTreeMap<String, String>;
