//! The client side of a SQL session, which holds the session state, executes statements and displays their results.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tonic::Streaming;
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::execute_reply::Event;
use weir_service::report;
use weir_types::error::Facts;
use weir_types::options::parse_boolean;
use weir_types::{Error, Result};

use super::rows::{Batch, Shown, View, screen};
use super::stall::StallWatch;
use super::statements::{Statement, words};
use super::table::FinalTable;
use crate::args::Global;
use crate::args::sql::Format;
use crate::artifacts::Uploader;
use crate::commands::run::{self, DML_SYNC};
use crate::connect::{self, JobManager};
use crate::output;

/// Buffered rows are flushed after this much idle time.
const PAUSE: Duration = Duration::from_millis(20);
/// The flush interval while rows keep arriving.
const LATE: Duration = Duration::from_millis(250);
/// The setting that selects whether the shell shows changes (`changelog`, `tableau`) or the materialised result
/// (`table`).
const RESULT_MODE: &str = "sql-client.execution.result-mode";
const UNSORTED_CHANGES: &str = "ORDER BY does not sort a changelog: changes are shown as they arrive";

/// Whether to continue with the next statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    On,
    /// The user interrupted the statement or closed stdout.
    Stop,
}

/// The state and display options of a SQL session.
pub(crate) struct Session {
    pub(super) global: Global,
    /// Options from the command line, which override `SET`.
    pub(super) options: BTreeMap<String, String>,
    pub(super) owner: String,
    pub(super) namespace: String,
    /// The session state. It is sent with every request, because the JobManager does not keep it.
    pub(super) said: pb::Session,
    pub(super) format: Format,
    pub(super) changelog: bool,
    pub(super) limit: Option<u64>,
    /// Whether the session is interactive.
    pub(super) is_prompt: bool,
    /// Whether a result has been printed, so that the next table needs a separator.
    pub(super) has_shown: bool,
    /// The number of rows shown by the last statement, if it was a query.
    pub(super) rows: Option<u64>,
}

impl Session {
    /// Executes a statement and displays its result.
    ///
    /// # Errors
    /// Fails if the JobManager rejects the statement or the query fails.
    pub(crate) async fn execute(&mut self, statement: &Statement<'_>) -> Result<Next> {
        self.rows = None;
        if words(statement.text, 2) == ["SET"] && !statement.text.contains('=') {
            return self.show_settings().map(|()| Next::On);
        }
        let mut text = statement.text.to_owned();
        let uploader = Uploader { global: &self.global, owner: &self.owner, namespace: &self.namespace };
        uploader.upload_all(&mut text, &mut self.options).await?;
        let request = self.request(&text);
        let execute = |mut jobmanager: JobManager, request| async move { jobmanager.execute(request).await };
        let replies = connect::ask(&self.global, request, execute);
        let replies = tokio::select! {
            replies = replies => replies.map_err(|error| placed(error, statement))?,
            _ = tokio::signal::ctrl_c() => return Ok(Next::Stop),
        };
        self.follow(replies).await
    }

    /// Executes a metadata statement, such as `SHOW TABLES`, and returns its output.
    ///
    /// # Errors
    /// Fails if the JobManager rejects the statement.
    pub(super) async fn ask(&self, statement: &str) -> Result<String> {
        let execute = |mut jobmanager: JobManager, request| async move { jobmanager.execute(request).await };
        let mut replies = connect::ask(&self.global, self.request(statement), execute).await?;
        match replies.message().await.map_err(|status| from_status(&status))?.and_then(|reply| reply.event) {
            Some(Event::Done(done)) => Ok(done.text),
            _ => Err(lost()),
        }
    }

    fn request(&self, statement: &str) -> pb::ExecuteRequest {
        pb::ExecuteRequest {
            request_id: connect::request_id(),
            statement: statement.to_owned(),
            session: Some(self.said.clone()),
            options: self.options.clone(),
            owner: self.owner.clone(),
            namespace: self.namespace.clone(),
            ..Default::default()
        }
    }

    async fn follow(&mut self, mut replies: Streaming<pb::ExecuteReply>) -> Result<Next> {
        let mut shown: Option<Shown> = None;
        let mut flushed = Instant::now();
        let mut unread = std::pin::pin!(output::closed());
        let mut stall: Option<StallWatch> = None;
        // The job id of an INSERT.
        let mut inserting = None;
        let mut warned = Vec::new();
        loop {
            let reply = tokio::select! {
                biased;
                reply = replies.message() => reply,
                _ = tokio::signal::ctrl_c() => {
                    shown.map(Shown::finish).transpose()?;
                    return Ok(Next::Stop);
                }
                // A closed stdout cancels only a query. Other statements run to completion.
                () = unread.as_mut(), if shown.is_some() => return Ok(Next::Stop),
                () = tokio::time::sleep(PAUSE), if shown.as_ref().is_some_and(Shown::is_waiting) => {
                    shown.as_mut().map(Shown::flush).transpose()?;
                    flushed = Instant::now();
                    continue;
                }
                Some(hint) = async { Some(stall.as_mut()?.next_hint(&self.global).await) } => {
                    shown.as_mut().map(|shown| shown.say(&hint)).transpose()?;
                    continue;
                }
            };
            let reply = match reply {
                // A status without details comes from a broken connection, not from a JobManager.
                Err(status) if status.details().is_empty() => return Err(lost()),
                reply => reply.map_err(|status| from_status(&status))?,
            };
            match reply.and_then(|reply| reply.event) {
                Some(Event::Job(job)) if job.is_query => {
                    self.separate()?;
                    // A query over materialized tables has no job.
                    stall = (!job.job_id.is_empty())
                        .then(|| StallWatch::new(job.job_id.clone(), std::io::stderr().is_terminal()));
                    let view = self.view(&job);
                    // For an unbounded query, the JobManager issues the ORDER BY warning.
                    if matches!(view, View::Changes) && !job.is_endless && !job.order.is_empty() {
                        output::warn(&[UNSORTED_CHANGES.to_owned()]);
                    }
                    let rows = Shown::new(view, self.format, self.limit_of(&job), screen());
                    shown = Some(rows.hiding(job.hidden_columns));
                    output::warn(&job.warnings);
                    warned = job.warnings;
                }
                Some(Event::Job(job)) => {
                    report::say(&format!("Job {} ({}) submitted\n", job.job_id, job.name));
                    // The job of a materialized table never finishes.
                    inserting = (!job.is_endless).then_some(job.job_id);
                    output::warn(&job.warnings);
                    warned = job.warnings;
                }
                Some(Event::Rows(rows)) => {
                    output::warn(&rows.warnings);
                    let batch = Batch::decode(rows)?;
                    if !shown.as_mut().map_or(Ok(true), |shown| shown.add(&batch))? {
                        // Dropping the call cancels the query.
                        self.rows = shown.map(Shown::finish).transpose()?;
                        return Ok(Next::On);
                    }
                    if flushed.elapsed() > LATE {
                        shown.as_mut().map(Shown::flush).transpose()?;
                        flushed = Instant::now();
                    }
                }
                Some(Event::Done(mut done)) => {
                    self.rows = shown.map(Shown::finish).transpose()?;
                    done.warnings.retain(|warning| !warned.contains(warning));
                    self.on_done(done)?;
                    return match inserting {
                        Some(job) if self.is_dml_sync() => self.wait_for(&job).await,
                        _ => Ok(Next::On),
                    };
                }
                None => return Err(lost()),
            }
        }
    }

    /// Returns the number of rows after which to end the query. An unbounded query reaches its `LIMIT` without its job
    /// finishing, so the client ends it.
    fn limit_of(&self, job: &pb::StatementJob) -> Option<u64> {
        let own = if job.is_endless && !job.has_changes { job.limit } else { None };
        own.into_iter().chain(self.limit).min()
    }

    fn is_dml_sync(&self) -> bool {
        let value = self.options.get(DML_SYNC).or_else(|| self.said.settings.get(DML_SYNC));
        value.and_then(|value| parse_boolean(value)).unwrap_or(false)
    }

    /// Waits until the job of an INSERT has finished, so that the next statement reads its rows.
    async fn wait_for(&self, job: &str) -> Result<Next> {
        tokio::select! {
            ended = run::follow(&self.global, job, true, |_| false) => run::check_finished(&ended?).map(|()| Next::On),
            _ = tokio::signal::ctrl_c() => {
                report::say(&format!("Job {job} keeps running; stop it with `weir stop {job}`\n"));
                Ok(Next::Stop)
            }
        }
    }

    fn on_done(&mut self, done: pb::StatementDone) -> Result<()> {
        let pb::StatementDone { session, text, warnings, rows } = done;
        self.said = session.unwrap_or_default();
        output::warn(&warnings);
        if text.is_empty() {
            return Ok(());
        }
        self.separate()?;
        match self.format {
            Format::Json => output::print(&format!("{}\n", said(&text, &rows))),
            Format::Table | Format::Csv | Format::Spreadsheet if is_definition(&rows) => {
                output::print_bytes(format!("{}\n", text.trim_end()).as_bytes())
            }
            Format::Table | Format::Csv | Format::Spreadsheet => output::print(&format!("{}\n", text.trim_end())),
        }
    }

    /// Chooses the display mode. Outside the live table, retracted rows can be omitted only if the query is bounded.
    fn view(&self, job: &pb::StatementJob) -> View {
        let mode = self.said.settings.get(RESULT_MODE).map(|mode| mode.to_lowercase());
        let is_live = self.is_prompt && self.format == Format::Table && screen().is_some();
        if is_live
            && job.is_endless
            && job.has_changes
            && matches!(mode.as_deref(), None | Some("table"))
            && !self.changelog
        {
            return View::Live(Box::new(FinalTable::stable(job)));
        }
        if wants_changes(job, self.changelog, mode.as_deref()) || (job.is_endless && job.has_changes) {
            return View::Changes;
        }
        if job.is_endless || (!job.has_changes && job.order.is_empty()) {
            return View::Rows;
        }
        View::Final(Box::new(FinalTable::new(job)))
    }

    /// Prints a blank line between consecutive tables.
    fn separate(&mut self) -> Result<()> {
        let is_second = std::mem::replace(&mut self.has_shown, true);
        if is_second && !self.is_prompt && self.format == Format::Table { output::print("\n") } else { Ok(()) }
    }

    fn show_settings(&mut self) -> Result<()> {
        let settings = self.said.settings.iter();
        let text: String = settings.map(|(key, value)| format!("'{key}' = '{value}'\n")).collect();
        output::print(&text)
    }
}

/// Returns whether the user requested the changelog. The `tableau` mode shows the final rows instead if they can be
/// sorted.
fn wants_changes(job: &pb::StatementJob, has_changelog_flag: bool, result_mode: Option<&str>) -> bool {
    match result_mode {
        Some("changelog") => true,
        Some("tableau") => has_changelog_flag || job.is_endless || job.order.is_empty(),
        _ => has_changelog_flag,
    }
}

/// Returns a statement's output as JSON. Only metadata statements have `rows`.
fn said(text: &str, rows: &[String]) -> Value {
    let rows: Vec<Value> = rows.iter().filter_map(|row| serde_json::from_str(row).ok()).collect();
    if rows.is_empty() { json!({ "text": text }) } else { json!({ "rows": rows, "text": text }) }
}

/// Returns whether `rows` are the result of `SHOW CREATE`, which must reach a pipe or file unchanged to be run again.
fn is_definition(rows: &[String]) -> bool {
    matches!(rows, [row] if serde_json::from_str::<Value>(row).is_ok_and(|row| row["result"].is_string()))
}

fn lost() -> Error {
    Error::unavailable("the connection to the JobManager was lost before the statement finished")
        .with_hint("Run it again: an interrupted query leaves nothing behind.")
}

/// Makes an error's position relative to the whole script instead of the statement, and adds a source excerpt.
fn placed(mut error: Error, statement: &Statement<'_>) -> Error {
    let Some(Facts::Position { line, column }) = error.facts.as_deref_mut() else { return error };
    let said = format!("line {line}, column {column}: ");
    let (lines, characters) = statement.before;
    if *line == 1 {
        *column += characters;
    }
    *line += lines;
    let at = (*line, *column);
    let own = *column - if *line == lines + 1 { characters } else { 0 };
    if let Some(message) = error.message.strip_prefix(&said) {
        error.message = format!("line {}, column {}: {message}", at.0, at.1);
    }
    if let Some(excerpt) = excerpt(statement.text, at.0 - lines, own) {
        error.detail = Some(error.detail.map_or_else(|| excerpt.clone(), |detail| format!("{excerpt}\n{detail}")));
    }
    error
}

/// Returns the source line of an error, with a caret under the error's column.
fn excerpt(text: &str, line: u32, column: u32) -> Option<String> {
    let line: Vec<char> = text.lines().nth(line.checked_sub(1)? as usize)?.chars().map(blank).collect();
    let place = (column.checked_sub(1)? as usize).min(line.len());
    let from = place.saturating_sub(EXCERPT / 2);
    let to = (place + EXCERPT / 2).min(line.len());
    let shown: String = line[from..to].iter().collect();
    Some(format!("{shown}\n{}^", " ".repeat(place - from)))
}

/// The maximum length of an excerpt, in characters.
const EXCERPT: usize = 100;

fn blank(character: char) -> char {
    if character.is_control() { ' ' } else { character }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;

    use super::super::statements::split;
    use super::*;

    #[test]
    fn the_tableau_mode_sorts_a_bounded_result() {
        let sorted = pb::StatementJob { order: vec![pb::SortColumn::default()], ..pb::StatementJob::default() };
        assert!(!wants_changes(&sorted, false, Some("tableau")));
        assert!(wants_changes(&sorted, true, Some("tableau")));
        assert!(wants_changes(&sorted, false, Some("changelog")));
        assert!(wants_changes(&pb::StatementJob { is_endless: true, ..sorted }, false, Some("tableau")));
        assert!(wants_changes(&pb::StatementJob::default(), false, Some("tableau")));
    }

    #[test]
    fn errors_are_at_their_place_in_the_script() {
        let script = "SELECT 1;\n  SELECT x\nFROM y;";
        let statements = split(script);
        let at = |line, column| {
            let error = Error::new(Code::InvalidSql, format!("line {line}, column {column}: no"));
            let error = placed(error.with_facts(Facts::Position { line, column }), &statements[1]);
            (error.message, error.detail.unwrap())
        };
        assert_eq!(at(1, 8), ("line 2, column 10: no".to_owned(), "SELECT x\n       ^".to_owned()));
        assert_eq!(at(2, 6), ("line 3, column 6: no".to_owned(), "FROM y\n     ^".to_owned()));
    }
}
