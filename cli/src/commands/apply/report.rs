//! Prints the outcome for each job, quota and policy, and derives the command's result from them.

use serde::{Serialize, Serializer};
use serde_json::json;
use weir_api_json::jobs::UpdateStep;
use weir_proto::pb::client::v1 as pb;
use weir_service::escape::one_line;
use weir_types::{Error, Result};

use super::ApplyRun;
use crate::output;

/// What is done to a job, a quota or a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    /// No action could be chosen. The outcome has an error.
    Blocked,
    Unchanged,
    Keep,
    Wait,
    Submit,
    Update,
    Resume,
    Rename,
    Split,
    Stop,
    Suspend,
    Set,
    Remove,
}

/// The result for one job, quota or policy. It is also the JSON representation.
#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    kind: &'static str,
    name: String,
    action: Action,
    detail: String,
    pub(super) job_id: Option<String>,
    pub(super) changed_lines: Vec<String>,
    #[serde(serialize_with = "serialize_steps")]
    pub(super) steps: Vec<pb::UpdateStep>,
    pub(super) warnings: Vec<String>,
    error: Option<Error>,
}

impl Outcome {
    pub(super) fn new(kind: &'static str, name: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            action: Action::Blocked,
            detail: String::new(),
            job_id: None,
            changed_lines: Vec::new(),
            steps: Vec::new(),
            warnings: Vec::new(),
            error: None,
        }
    }

    pub(super) fn set(&mut self, action: Action, detail: impl Into<String>) {
        self.action = action;
        self.detail = detail.into();
    }

    pub(super) fn ended(self, result: Result<()>) -> Self {
        Self { error: result.err(), ..self }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    /// Returns whether the run has changed something, or would.
    pub(super) fn is_change(&self) -> bool {
        self.error.is_none() && !matches!(self.action, Action::Unchanged | Action::Keep)
    }

    /// Returns the id of the job if it should now be running, or have finished.
    pub(super) fn deployed_job(&self) -> Option<&str> {
        use Action::{Rename, Resume, Split, Submit, Unchanged, Update};
        let is_deployed = matches!(self.action, Unchanged | Submit | Update | Resume | Rename | Split);
        if is_deployed && self.error.is_none() { self.job_id.as_deref() } else { None }
    }

    fn text(&self) -> String {
        let action = format!("{:?}", self.action).to_lowercase();
        let mut text = format!("{} {}: {action}", self.kind, one_line(&self.name));
        if !self.detail.is_empty() {
            text += &format!(" ({})", self.detail);
        }
        text.push('\n');
        let steps = self.steps.iter().map(|step| format!("{}: {}", step.operator, step.action));
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        let error = self.error.iter().map(weir_service::report::render);
        for part in self.changed_lines.iter().cloned().chain(steps).chain(warnings).chain(error) {
            text.extend(part.lines().map(|line| format!("  {line}\n")));
        }
        text
    }
}

fn serialize_steps<S: Serializer>(steps: &[pb::UpdateStep], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(steps.iter().map(UpdateStep::from))
}

/// The outcomes of one run.
pub(super) struct Report<'a> {
    run: &'a ApplyRun<'a>,
    outcomes: Vec<Outcome>,
}

impl<'a> Report<'a> {
    pub(super) fn new(run: &'a ApplyRun<'a>) -> Self {
        Self { run, outcomes: Vec::new() }
    }

    /// Records an outcome. Text is printed at once, so that an interrupted run shows what it has done.
    pub(super) fn add(&mut self, outcome: Outcome) -> Result<()> {
        if !self.run.global.json {
            output::print(&outcome.text())?;
        }
        self.outcomes.push(outcome);
        Ok(())
    }

    /// Prints the summary.
    ///
    /// # Errors
    /// An error with the code of the first failure, if there is any.
    pub(super) fn finish(self) -> Result<()> {
        let ApplyRun { global, args, namespace, .. } = self.run;
        let failed: Vec<_> = self.outcomes.iter().filter_map(|it| Some((it, it.error.as_ref()?))).collect();
        let changes = self.outcomes.iter().filter(|outcome| outcome.is_change()).count();
        if global.json {
            output::print_json(&json!({
                "namespace": namespace,
                "plan": args.plan,
                "changes": changes,
                "failures": failed.len(),
                "resources": self.outcomes,
            }))?;
        } else {
            let noun = if changes == 1 { "change" } else { "changes" };
            let verb = if args.plan { "planned" } else { "made" };
            output::print(&format!("{changes} {noun} {verb} in namespace {namespace}.\n"))?;
        }
        let Some((_, first)) = failed.first() else { return Ok(()) };
        let names: Vec<_> = failed.iter().map(|(it, _)| format!("{} {}", it.kind, it.name)).collect();
        Err(Error::new(first.code, format!("could not apply {}", names.join(", ")))
            .with_hint("Standard output has each error. Correct their causes, and run the command again."))
    }
}
