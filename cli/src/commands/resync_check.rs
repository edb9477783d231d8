//! `weir resync --check`: compares the targets of a CDC job with the results of its query, and changes nothing.
//!
//! The tables keep changing while they are read. A row therefore counts only if it differs in the same way in two comparisons,
//! between which the job has had time to write it.

use std::collections::HashMap;
use std::time::Duration;

use serde::Serialize;
use tonic::Streaming;
use weir_inspect::row_hashes::RowHashes;
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::execute_reply::Event;
use weir_types::spelling::{agreeing, plural};
use weir_types::update::CheckedTarget;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::connect::{self, JobManager};
use crate::output;
use crate::sql::rows::Batch;

/// The number of keys that the report lists for each table.
const EXAMPLES_MAX: usize = 10;
/// The codes of the changes that retract a row.
const RETRACTIONS: [u8; 2] = [1, 3];

/// The hash of each row, by the values of its key.
type HashesByKey = HashMap<Vec<String>, u64>;

/// The hashes of the expected and the stored row, for each key at which they differ.
type Differences = HashMap<Vec<String>, (Option<u64>, Option<u64>)>;

/// The result for one target.
#[derive(Default, Serialize)]
struct TargetReport {
    table: String,
    /// The reason why the table was not checked.
    skipped: Option<String>,
    expected_rows: usize,
    missing: usize,
    different: usize,
    /// The rows that are not among the results. Another program may have written them.
    extra: usize,
    examples: Vec<Example>,
}

#[derive(Serialize)]
struct Example {
    key: Vec<String>,
    difference: &'static str,
}

impl TargetReport {
    fn differences(&self) -> usize {
        self.missing + self.different + self.extra
    }

    fn text(&self) -> String {
        let Self { table, expected_rows, missing, different, extra, .. } = self;
        let summary = match &self.skipped {
            Some(reason) => format!("not checked, because {reason}"),
            None if self.differences() == 0 => format!("{}, no differences", plural(expected_rows, "row")),
            None => {
                format!("{}; {missing} missing, {different} different, {extra} extra", plural(expected_rows, "row"))
            }
        };
        let examples =
            self.examples.iter().map(|example| format!("  {}: ({})\n", example.difference, example.key.join(", ")));
        format!("{table}: {summary}\n{}", examples.collect::<String>())
    }
}

struct Checker<'a> {
    global: &'a Global,
    job: String,
    namespace: String,
}

pub(super) async fn run(global: &Global, job: String, namespace: Option<String>, tables: &[String]) -> Result<()> {
    let request = pb::JobRequest { job, namespace, ..pb::JobRequest::default() };
    let describe = |mut jobmanager: JobManager, request| async move { jobmanager.describe_job(request).await };
    let summary = connect::ask(global, request, describe).await?.summary.unwrap_or_default();
    let checker = Checker { global, job: summary.id, namespace: summary.namespace };
    let mut targets = checker.targets().await?;
    let is_named = |target: &CheckedTarget, name: &String| target.table == *name || target.sources.contains(name);
    if let Some(unknown) = tables.iter().find(|name| targets.iter().all(|target| !is_named(target, name))) {
        return Err(Error::invalid(format!("job {} has no table {unknown}", checker.job)));
    }
    targets.retain(|target| tables.is_empty() || tables.iter().any(|name| is_named(target, name)));
    let mut reports = Vec::new();
    for target in &targets {
        let report = checker.check(target).await?;
        if !global.json {
            output::print(&report.text())?;
        }
        reports.push(report);
    }
    if global.json {
        output::print(&format!("{}\n", serde_json::json!({ "targets": reports })))?;
    }
    if reports.iter().all(|report| report.skipped.is_some()) {
        return Err(Error::new(Code::Unsupported, format!("job {} has no target that can be checked", checker.job)));
    }
    match reports.iter().map(TargetReport::differences).sum::<usize>() {
        // The job may lack tables, which then have no report.
        0 => summary.out_of_sync.filter(|_| tables.is_empty()).map_or(Ok(()), |cause| {
            let cause = Error::from(cause);
            let message = format!("the job is out of sync: {}", cause.message);
            Err(Error { code: Code::FailedPrecondition, message, ..cause })
        }),
        rows => Err(Error::new(
            Code::FailedPrecondition,
            format!(
                "{} of the targets {} from the job's results",
                plural(rows, "row"),
                agreeing(rows, "differs", "differ")
            ),
        )
        .with_detail("A job that lags behind its sources has such rows too.")
        .with_hint(format!(
            "`weir resync {}` corrects them. With --prune, it also deletes the extra rows of other writers.",
            checker.job
        ))),
    }
}

impl Checker<'_> {
    async fn query(&self, table: &str, is_stored: bool) -> Result<Streaming<pb::ExecuteReply>> {
        let request = pb::ExecuteRequest {
            request_id: connect::request_id(),
            namespace: self.namespace.clone(),
            target_query: Some(pb::TargetQuery { job: self.job.clone(), table: table.to_owned(), is_stored }),
            ..pb::ExecuteRequest::default()
        };
        let execute = |mut jobmanager: JobManager, request| async move { jobmanager.execute(request).await };
        connect::ask(self.global, request, execute).await
    }

    async fn targets(&self) -> Result<Vec<CheckedTarget>> {
        let Event::Done(done) = next(&mut self.query("", false).await?).await? else {
            return Err(malformed("no list"));
        };
        done.rows.iter().map(|row| serde_json::from_str(row).map_err(malformed)).collect()
    }

    async fn check(&self, target: &CheckedTarget) -> Result<TargetReport> {
        let mut report =
            TargetReport { table: target.table.clone(), skipped: target.obstacle.clone(), ..TargetReport::default() };
        if report.skipped.is_some() {
            return Ok(report);
        }
        let (expected_rows, mut differences) = self.compare(target).await?;
        report.expected_rows = expected_rows;
        if !differences.is_empty() {
            tokio::time::sleep(Duration::from_millis(target.delay_ms)).await;
            let (_, again) = self.compare(target).await?;
            differences.retain(|key, rows| again.get(key) == Some(rows));
        }
        let mut differences = Vec::from_iter(differences);
        differences.sort_unstable();
        for (key, rows) in differences {
            let (count, difference) = match rows {
                (_, None) => (&mut report.missing, "missing"),
                (None, _) => (&mut report.extra, "extra"),
                _ => (&mut report.different, "different"),
            };
            *count += 1;
            if report.examples.len() < EXAMPLES_MAX {
                report.examples.push(Example { key, difference });
            }
        }
        Ok(report)
    }

    /// Returns the number of expected rows, and the differences.
    async fn compare(&self, target: &CheckedTarget) -> Result<(usize, Differences)> {
        let mut expected = HashesByKey::new();
        let apply = |key, hash, change| {
            _ = if RETRACTIONS.contains(&change) { expected.remove(&key) } else { expected.insert(key, hash) }
        };
        self.each_row(target, false, apply).await?;
        let count = expected.len();
        let mut differences = Differences::new();
        let compare = |key, hash, _| {
            let wanted = expected.remove(&key);
            differences.extend((wanted != Some(hash)).then_some((key, (wanted, Some(hash)))));
        };
        self.each_row(target, true, compare).await?;
        differences.extend(expected.into_iter().map(|(key, hash)| (key, (Some(hash), None))));
        Ok((count, differences))
    }

    /// Passes the key, the hash and the kind of change of each row to `visit`.
    async fn each_row(
        &self,
        target: &CheckedTarget,
        is_stored: bool,
        mut visit: impl FnMut(Vec<String>, u64, u8),
    ) -> Result<()> {
        let mut replies = self.query(&target.table, is_stored).await?;
        loop {
            let batch = match next(&mut replies).await? {
                Event::Job(_) => continue,
                Event::Rows(rows) => Batch::decode(rows)?,
                Event::Done(_) => return Ok(()),
            };
            let hashes = RowHashes::new(&batch.rows)?;
            for row in 0..batch.rows.num_rows() {
                let key = target.key.iter().filter_map(|column| hashes.value(row, *column)).collect();
                visit(key, hashes.hash(row), batch.change(row));
            }
        }
    }
}

async fn next(replies: &mut Streaming<pb::ExecuteReply>) -> Result<Event> {
    let reply = replies.message().await.map_err(|status| from_status(&status))?;
    reply
        .and_then(|reply| reply.event)
        .ok_or_else(|| Error::unavailable("the connection to the JobManager was lost during the check"))
}

fn malformed(cause: impl ToString) -> Error {
    Error::internal("could not read the rows of a check").with_detail(cause.to_string())
}
