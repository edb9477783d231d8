//! `weir test`: runs a script on fixture files in a temporary cluster, and compares its sinks with expected rows.
//!
//! The planner replaces the tables; see [`weir_sql::Fixtures`].

mod case;
mod rows;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Serialize;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::common::v1 as common;
use weir_service::report;
use weir_sql::Fixtures;
use weir_types::{Code, Error, Result};

use super::run::{check_finished, follow, planned_jobs, request};
use crate::args::{Global, PlanArgs, TestArgs};
use crate::connect::{self, JobManager, Once};
use crate::output;
use crate::sql::temporary::TemporaryCluster;

use case::Case;
use rows::Difference;

/// The options that make a run repeatable, and report a failure at once.
const OPTIONS: [(&str, &str); 4] = [
    ("parallelism.default", "1"),
    ("parallelism.min", "1"),
    ("restart-strategy", "none"),
    ("restart-strategy.type", "none"),
];

/// The extension of the directory that has the cases of a script.
const CASES_EXTENSION: &str = "test";

/// The result of one case.
#[derive(Default, Serialize)]
struct Outcome {
    case: PathBuf,
    passed: bool,
    /// The tables whose rows differ from the expected ones.
    differences: BTreeMap<String, Difference>,
    /// The tables that have rows but no expected rows.
    unchecked: Vec<String>,
    /// The files that `--update` has written.
    updated: Vec<PathBuf>,
    error: Option<weir_api_json::ErrorInfo>,
}

/// Runs every case, also after a failure.
///
/// # Errors
/// `FAILED_PRECONDITION` if a case fails.
pub(crate) async fn run(global: &Global, args: TestArgs) -> Result<()> {
    if args.script == Path::new("-") {
        return Err(Error::invalid("`weir test` needs the script as a file"));
    }
    let cases =
        if args.script.is_dir() { cases_of_directory(&args)? } else { cases_of_script(&args.script, &args.cases)? };
    if let Some(case) = cases.iter().find(|case| case.fixtures.expected.is_empty() && !args.update) {
        return Err(Error::invalid(format!("{} has no expected rows", case.directory.display()))
            .with_hint("Add a file TABLE.expected.jsonl for a sink, or let --update write it."));
    }
    let cluster = TemporaryCluster::start(1).await?;
    let options = cluster.options(global);
    cluster.serve(run_cases(&options, &args, cases), global.json).await
}

/// Returns the cases in `directories`, or else those beside the script.
fn cases_of_script(script: &Path, directories: &[PathBuf]) -> Result<Vec<Case>> {
    super::run::read_script(script)?;
    let default = [script.with_extension(CASES_EXTENSION)];
    case::find(script, if directories.is_empty() { &default } else { directories })
}

/// Returns the cases of the scripts in a directory, as `weir apply` takes it.
fn cases_of_directory(args: &TestArgs) -> Result<Vec<Case>> {
    let directory = args.script.display();
    if !args.cases.is_empty() {
        return Err(Error::invalid(format!("{directory} is a directory, so no cases can follow it"))
            .with_hint("Name one script before its cases."));
    }
    let is_tested = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("sql"))
            && path.with_extension(CASES_EXTENSION).is_dir()
    };
    let mut cases = Vec::new();
    for script in case::entries(&args.script)?.into_values().filter(is_tested) {
        cases.extend(cases_of_script(&script, &[])?);
    }
    if cases.is_empty() {
        return Err(Error::not_found(format!("no script in {directory} has cases"))
            .with_hint("Put the cases of NAME.sql in the directory NAME.test beside it."));
    }
    Ok(cases)
}

async fn run_cases(global: &Global, args: &TestArgs, cases: Vec<Case>) -> Result<()> {
    let mut outcomes = Vec::new();
    for case in cases {
        let directory = case.directory.clone();
        let (outcome, error) = match Box::pin(run_case(global, args, case)).await {
            Ok(outcome) => (outcome, None),
            Err(error) => (
                Outcome { case: directory, error: Some((&common::Error::from(&error)).into()), ..Outcome::default() },
                Some(error),
            ),
        };
        if !global.json {
            output::print(&outcome.text(error.as_ref()))?;
        }
        outcomes.push(outcome);
    }
    if global.json {
        output::print_view(&outcomes)?;
    }
    match outcomes.iter().filter(|outcome| !outcome.passed).count() {
        0 => Ok(()),
        failed => Err(Error::new(Code::FailedPrecondition, format!("{failed} of {} cases failed", outcomes.len()))),
    }
}

async fn run_case(global: &Global, args: &TestArgs, mut case: Case) -> Result<Outcome> {
    let written = tempfile::Builder::new().prefix("weir-test-").tempdir();
    let written = written.map_err(|error| Error::io("could not create a temporary directory", &error))?;
    case.fixtures.output = written.path().display().to_string();
    let mut request = request(global, &case.script, &PlanArgs { set: args.set.clone(), ..PlanArgs::default() }).await?;
    request.options.extend(OPTIONS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    request.options.insert(Fixtures::OPTION.to_owned(), case.fixtures.to_option());
    let jobs = planned_jobs(global, &request).await?;
    for index in 0..jobs {
        let once = Once::new(None);
        let job_index = (jobs > 1).then_some(index);
        let request = pb::SubmitRequest { request_id: once.id.clone(), job_index, ..request.clone() };
        let submit = |mut jobmanager: JobManager, request| async move { jobmanager.submit(request).await };
        let job = connect::ask_once(global, &once, request, submit).await?;
        check_finished(&follow(global, &job.job_id, true, |_| false).await?)?;
        case.write_final_rows()?;
    }
    let mut outcome = Outcome { case: case.directory.clone(), ..Outcome::default() };
    for (name, table) in case.results(args.update)? {
        if table.expected.is_none() && !args.update {
            outcome.unchecked.push(name);
            continue;
        }
        let difference = table.actual.difference(table.expected.as_ref());
        if difference.is_empty() && !table.is_outdated {
            continue;
        }
        if args.update {
            outcome.updated.push(case.write_expected(&name, &table.actual)?);
        } else {
            outcome.differences.insert(name, difference);
        }
    }
    outcome.passed = outcome.differences.is_empty();
    Ok(outcome)
}

impl Outcome {
    fn text(&self, error: Option<&Error>) -> String {
        let mut lines = vec![format!("{} {}", if self.passed { "PASS" } else { "FAIL" }, self.case.display())];
        lines.extend(error.map(report::render).iter().flat_map(|text| text.lines()).map(|line| format!("  {line}")));
        for (table, Difference { missing, unexpected }) in &self.differences {
            lines.push(format!("  table {table}: {} missing (-), {} unexpected (+)", missing.len(), unexpected.len()));
            lines.extend(missing.iter().map(|row| format!("  - {row}")));
            lines.extend(unexpected.iter().map(|row| format!("  + {row}")));
        }
        lines.extend(
            self.unchecked
                .iter()
                .map(|table| format!("  table {table} was not compared: it has no file of expected rows")),
        );
        lines.extend(self.updated.iter().map(|path| format!("  wrote {}", path.display())));
        lines.join("\n") + "\n"
    }
}
