//! Formats jobs as tables and text.

use std::cmp::Reverse;

use weir_proto::pb::client::v1 as pb;
use weir_service::escape::one_line;
use weir_types::Error;
use weir_types::spelling::plural;

use crate::commands::diagnosis::{findings_text, operators_table, percent};
use crate::commands::snapshots::view::snapshots_table;
use crate::output::{self, bytes, count};
use crate::time;

/// Returns the user-facing name of the job's state.
pub(crate) fn job_state(summary: &pb::JobSummary) -> &'static str {
    summary.state().as_str_name()
}

/// Returns whether `state` is a final state.
pub(crate) fn has_ended(state: pb::JobState) -> bool {
    matches!(
        state,
        pb::JobState::Finished
            | pb::JobState::Stopped
            | pb::JobState::Cancelled
            | pb::JobState::Failed
            | pb::JobState::Suspended
    )
}

/// Formats the job's parallelism, followed by the desired parallelism if that differs.
fn parallelism(job: &pb::JobSummary) -> String {
    match job.parallelism_wanted {
        wanted if wanted == 0 || wanted == job.parallelism => job.parallelism.to_string(),
        wanted => format!("{} of {wanted}", job.parallelism),
    }
}

/// Formats the job's state, with the reason if the job is waiting or unhealthy.
fn standing(job: &pb::JobSummary) -> String {
    let mut text = job_state(job).to_owned();
    if let Some(reason) = job.waiting_for.first() {
        text += &format!(", waits for {reason}");
    }
    if let Some(health) = &job.checkpoints
        && let Some(cause) = &health.cause
    {
        let status = health.status().as_str_name().to_lowercase();
        text += &format!(", unhealthy: checkpoints {status} ({}), {}", cause.code, last_good_checkpoint(health));
    }
    if job.out_of_sync.is_some() {
        text += ", unhealthy: a CDC table needs `weir resync`";
    }
    if let Some(cause) = &job.schedule_failure {
        text += &format!(", unhealthy: scheduled savepoint failed ({})", cause.code);
    }
    let Some(activity) = &job.activity else { return text };
    // These findings mean that results may be incomplete. The others are transient, or are covered by the counts.
    text += match activity.finding.as_ref().map(|finding| finding.kind.as_str()) {
        Some("MALFORMED_RECORDS") => ", malformed records",
        Some("CONNECTOR_WARNING") => ", warnings",
        _ => "",
    };
    let totals = activity.totals.unwrap_or_default();
    text + &counts_text(&[(totals.late_rows, "late")]) + &bad_rows_text(&totals)
}

/// Lists the counts of skipped, nulled and diverted rows that are not zero, each after a comma.
fn bad_rows_text(totals: &pb::RowTotals) -> String {
    let letters = if totals.dead_letters == 1 { "dead letter" } else { "dead letters" };
    counts_text(&[(totals.skipped_rows, "skipped"), (totals.nulled_rows, "nulled"), (totals.dead_letters, letters)])
}

fn counts_text(counts: &[(u64, &str)]) -> String {
    let shown = counts.iter().filter(|(rows, _)| *rows > 0);
    shown.map(|(rows, what)| format!(", {} {what}", count(*rows))).collect::<Vec<_>>().concat()
}

fn last_good_checkpoint(health: &pb::CheckpointHealth) -> String {
    match health.last_completed_age_ms {
        Some(age_ms) => format!("last good one {} ago", time::duration(age_ms)),
        None => "no good one yet".to_owned(),
    }
}

/// Describes why a job is unhealthy; empty if it is healthy.
fn health_text(job: &pb::JobDetail) -> String {
    let Some(health) = job.summary.as_ref().and_then(|summary| summary.checkpoints.as_ref()) else {
        return String::new();
    };
    let Some(cause) = &health.cause else { return String::new() };
    let mut text = match health.consecutive_failures {
        0 => "\nUnhealthy: the next checkpoint is overdue\n".to_owned(),
        1 => "\nUnhealthy: the last checkpoint failed, and the next one is overdue\n".to_owned(),
        failures => format!("\nUnhealthy: the last {failures} checkpoints failed\n"),
    };
    text += &match health.last_completed.as_ref().zip(health.last_completed_age_ms) {
        Some((snapshot, age_ms)) => format!("Last good checkpoint: {snapshot}, {} ago\n", time::duration(age_ms)),
        None => "Last good checkpoint: none\n".to_owned(),
    };
    text += &format!("Cause: {}: {}\n", cause.code, cause.message);
    text.extend(cause.detail.iter().map(|detail| format!("Detail: {}\n", one_line(detail))));
    text.extend(cause.hint.iter().map(|hint| format!("Hint: {hint}\n")));
    text
}

/// Shortens a default name that lists many tables, because it would widen every row. A name that a user has chosen stays whole.
fn listed_name(name: &str) -> String {
    const TABLES_MAX: usize = 5;
    let parts: Vec<&str> = name.split(", ").collect();
    if parts.len() <= TABLES_MAX + 1 || !name.starts_with("insert-into ") {
        return name.to_owned();
    }
    format!("{} and {} more", parts[..TABLES_MAX].join(", "), parts.len() - TABLES_MAX)
}

/// Formats jobs as a table.
pub(crate) fn jobs_table(jobs: &[pb::JobSummary]) -> String {
    let now = time::now_ms();
    let rows = jobs.iter().map(|job| {
        let until = if job.ended_at_ms == 0 { now } else { job.ended_at_ms };
        vec![
            job.id.clone(),
            listed_name(&job.name),
            standing(job),
            parallelism(job),
            job.attempt.to_string(),
            time::moment(job.submitted_at_ms),
            time::span(job.submitted_at_ms, until),
        ]
    });
    output::table(&["job", "name", "state", "parallelism", "attempt", "submitted", "duration"], &[3, 4, 6], rows)
}

/// Formats the recent failures as a table, followed by the detail and hint of the latest one.
fn failures_text(job: &pb::JobDetail) -> String {
    let Some(newest) = job.failures.first() else { return String::new() };
    let rows = job.failures.iter().map(|failure| {
        let subtask =
            failure.chain.map(|chain| format!("{chain}/{} {}", failure.index, chain_name(&failure.chain_name)));
        let followed = failure.restart_after_ms.map(|delay| format!("restart after {delay} ms"));
        let error = failure.error.clone().map(Error::from);
        vec![
            time::moment(failure.at_ms),
            failure.attempt.to_string(),
            subtask.unwrap_or_default(),
            failure.task_manager_id.clone(),
            followed.unwrap_or_else(|| "the job failed".to_owned()),
            error.map(|error| format!("{}: {}", error.code, error.message)).unwrap_or_default(),
        ]
    });
    let header = &["failed at", "attempt", "subtask", "taskmanager", "what followed", "error"];
    let mut text = format!("\nFailures: {}\n", job.failures_total);
    text += &output::table(header, &[1], rows);
    if let Some(detail) = newest.error.as_ref().and_then(|error| error.detail.as_ref()) {
        text += &format!("Detail of the latest failure: {}\n", one_line(detail));
    }
    if let Some(hint) = newest.error.as_ref().and_then(|error| error.hint.as_ref()) {
        text += &format!("Hint: {hint}\n");
    }
    text
}

/// The length in characters above which a chain's name is abbreviated in tables.
const CHAIN_WIDTH: usize = 60;

/// Abbreviates a long chain name to its first and last operators.
pub(super) fn chain_name(name: &str) -> String {
    if name.chars().count() <= CHAIN_WIDTH {
        return name.to_owned();
    }
    let operators: Vec<&str> = name.split(" → ").collect();
    let cut = |text: &str| match text.char_indices().nth(CHAIN_WIDTH / 2) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    };
    match operators.as_slice() {
        [first, .., last] => format!("{} → … → {}", cut(first), cut(last)),
        _ => cut(name),
    }
}

/// Formats the problems that sources report. An outage matters only while its subtask runs, but lost rows remain lost.
fn warnings_text(chains: &[pb::Chain]) -> String {
    let mut text = String::new();
    for subtask in chains.iter().flat_map(|chain| &chain.subtasks) {
        let is_outage = |code: &str| weir_types::Code::parse(code).is_some_and(weir_types::Code::is_retryable);
        for warning in subtask.warnings.iter().filter(|warning| subtask.state == "RUNNING" || !is_outage(&warning.code))
        {
            text += &format!("\nWarning from subtask {}: {}: {}\n", subtask.index, warning.code, warning.message);
            text.extend(warning.detail.iter().map(|detail| format!("Detail: {}\n", one_line(detail))));
            text.extend(warning.hint.iter().map(|hint| format!("Hint: {hint}\n")));
        }
    }
    text
}

/// The maximum number of rows in the table of splits.
const SPLITS_MAX: usize = 20;

/// Formats the table of splits. Silent splits, which hold back the watermark, come first, followed by those with the
/// highest lag.
fn splits_text(chains: &[pb::Chain]) -> String {
    let subtasks = chains.iter().flat_map(|chain| chain.subtasks.iter().map(move |subtask| (chain, subtask)));
    // The last report of a subtask that has ended is stale.
    let running = subtasks.filter(|(_, subtask)| subtask.state == "RUNNING");
    let mut splits: Vec<_> =
        running.flat_map(|(chain, subtask)| subtask.splits.iter().map(move |split| (chain, subtask, split))).collect();
    splits.sort_by_key(|(.., split)| (split.silent_ms.is_none(), Reverse(split.lag.unwrap_or(0)), split.watermark_ms));
    if splits.is_empty() {
        return String::new();
    }
    let rows = splits.iter().take(SPLITS_MAX).map(|(chain, subtask, split)| {
        vec![
            chain.name.split(" → ").next().unwrap_or_default().to_owned(),
            subtask.index.to_string(),
            split.split.clone(),
            split.lag.map(count).unwrap_or_default(),
            time::watermark(split.watermark_ms),
            split.silent_ms.map(|ms| format!("{} s", ms / 1000)).unwrap_or_default(),
        ]
    });
    let header = &["source", "subtask", "partition", "lag", "watermark", "silent for"];
    let mut text = format!("\n{}", output::table(header, &[1, 3, 5], rows));
    if splits.len() > SPLITS_MAX {
        text += "… and more; use --json to see all.\n";
    }
    text
}

/// Formats a job's details as text.
pub(crate) fn job_detail_text(job: &pb::JobDetail) -> String {
    let mut text = jobs_table(job.summary.as_slice());
    text.extend(job.diagnosis.as_ref().map(findings_text));
    text += &health_text(job);
    if let Some(cause) = job.summary.as_ref().and_then(|summary| summary.out_of_sync.as_ref()) {
        text += &format!("\nOut of sync: {}\n", one_line(&cause.message));
        text.extend(cause.hint.iter().map(|hint| format!("Hint: {hint}\n")));
    }
    if let Some(cause) = job.summary.as_ref().and_then(|summary| summary.schedule_failure.as_ref()) {
        text += &format!("\nThe scheduled savepoint has failed: {}\n", one_line(&cause.message));
        text.extend(cause.hint.iter().map(|hint| format!("Hint: {hint}\n")));
    }
    text += &failures_text(job);
    if let Some(error) = job.output_error.clone().map(weir_types::Error::from) {
        text += &format!("\nIts output is blocked: {}\n", error.message);
        text.extend(error.detail.map(|detail| format!("Detail: {detail}\n")));
        text.extend(error.hint.map(|hint| format!("Hint: {hint}\n")));
    }
    text.extend(job.remedy.iter().map(|remedy| format!("\n{remedy}\n")));
    text += &warnings_text(&job.chains);
    if let Some(pb::Fallback { at_ms, attempt, to, passed_over }) = &job.fallback {
        text += &format!("\nAttempt {attempt} fell back to {to} at {}:\n", time::moment(*at_ms));
        for pb::PassedOver { snapshot, reason } in passed_over {
            text += &format!("  {snapshot} was skipped: {reason}\n");
        }
    }
    for reason in &job.waiting_for {
        text += &format!("\nWaiting: {reason}\n");
    }
    if let Some(pb::ParallelismRecommendation { parallelism, message, automatic, .. }) = &job.recommendation {
        let mode = if *automatic { ", applied automatically" } else { "" };
        text += &format!("\nRecommended parallelism: {parallelism}{mode}. {}\n", one_line(message));
    }
    // Servers of earlier releases report only the counters of the current attempt.
    let totals = job.diagnosis.as_ref().and_then(|diagnosis| diagnosis.totals).unwrap_or_default();
    text += &format!(
        "\nRead {}, wrote {}, late {}{}.\n\n",
        plural(count(totals.rows_in.max(job.rows_in)), "row"),
        count(totals.rows_out.max(job.rows_out)),
        count(totals.late_rows.max(job.late_rows)),
        bad_rows_text(&totals)
    );
    text.extend(job.diagnosis.as_ref().map(operators_table));
    let rows = job.chains.iter().flat_map(|chain| {
        chain.subtasks.iter().map(|subtask| {
            vec![
                chain_name(&chain.name),
                subtask.index.to_string(),
                subtask.task_manager_id.clone(),
                subtask.state.clone(),
                count(subtask.rows_in),
                count(subtask.rows_out),
                count(subtask.late_rows),
                subtask.lag.map(count).unwrap_or_default(),
                time::watermark(subtask.watermark_ms),
                bytes(subtask.state_bytes),
                subtask.measurements.map(|current| percent(current.busy)).unwrap_or_default(),
                subtask.measurements.map(|current| percent(current.backpressured)).unwrap_or_default(),
            ]
        })
    });
    text += &output::table(
        &[
            "chain",
            "subtask",
            "taskmanager",
            "state",
            "rows in",
            "rows out",
            "late",
            "lag",
            "watermark",
            "memory",
            "busy",
            "backpressured",
        ],
        &[1, 4, 5, 6, 7, 9, 10, 11],
        rows,
    );
    text += &spill_text(&job.chains);
    text += &splits_text(&job.chains);
    if !job.recent_snapshots.is_empty() {
        text.push('\n');
        text += &snapshots_table(&job.recent_snapshots);
    }
    if !job.plan.is_empty() {
        text += &format!("\n{}\n", job.plan.trim_end());
    }
    text
}

/// Formats the spill statistics of the subtasks. Returns an empty string if none has spilled.
fn spill_text(chains: &[pb::Chain]) -> String {
    let subtasks = chains.iter().flat_map(|chain| chain.subtasks.iter().map(move |subtask| (chain, subtask)));
    let row = |(chain, subtask): (&pb::Chain, &pb::Subtask)| {
        let spill = subtask.spill.filter(|spill| spill.disk_bytes > 0 || spill.lookups > 0)?;
        let hits = spill.lookups.saturating_sub(spill.misses) as f64 / spill.lookups as f64;
        Some(vec![
            chain_name(&chain.name),
            subtask.index.to_string(),
            bytes(spill.disk_bytes),
            if spill.lookups == 0 { String::new() } else { format!("{:.1} %", 100.0 * hits) },
            count(spill.misses),
            bytes(spill.read_bytes),
        ])
    };
    let rows: Vec<_> = subtasks.filter_map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    let table = output::table(&["chain", "subtask", "disk", "hits", "misses", "read"], &[1, 2, 3, 4, 5], rows);
    format!("\nState beyond memory:\n{table}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_default_name_is_shortened() {
        assert_eq!(listed_name("insert-into a, b, c, d, e, f, g"), "insert-into a, b, c, d, e and 2 more");
        for name in ["insert-into a, b, c, d, e, f", "a, b, c, d, e, f, g"] {
            assert_eq!(listed_name(name), name);
        }
    }

    #[test]
    fn silent_partitions_are_listed_before_lagging_ones() {
        let shown = |state: &str, splits: &[(&str, u64, Option<u64>)]| {
            let split =
                |(split, lag, silent_ms): &(&str, u64, Option<u64>)| weir_proto::pb::common::v1::SplitProgress {
                    split: (*split).to_owned(),
                    lag: Some(*lag),
                    watermark_ms: i64::MIN,
                    silent_ms: *silent_ms,
                };
            let splits = splits.iter().map(split).collect();
            let subtasks = vec![pb::Subtask { state: state.to_owned(), splits, ..pb::Subtask::default() }];
            let chain = pb::Chain { name: "Source(a) → Sink(b)".to_owned(), subtasks, ..pb::Chain::default() };
            let text = splits_text(&[chain]);
            text.lines().skip(2).map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect::<Vec<_>>()
        };
        let splits = [("t-0", 5, None), ("t-1", 70, None), ("t-2", 0, Some(12_345))];
        assert_eq!(shown("RUNNING", &splits[..2]), ["Source(a) 0 t-1 70 -", "Source(a) 0 t-0 5 -"]);
        let all = shown("RUNNING", &splits);
        assert_eq!(all[0], "Source(a) 0 t-2 0 - 12 s");
        assert!(shown("CANCELLED", &splits).is_empty());
    }

    #[test]
    fn a_warning_of_lost_rows_is_shown_after_its_subtask_has_ended() {
        let warnings = vec![(&Error::new(weir_types::Code::MalformedRecord, "records were skipped")).into()];
        let subtasks = vec![pb::Subtask { state: "FINISHED".to_owned(), warnings, ..pb::Subtask::default() }];
        assert_eq!(
            warnings_text(&[pb::Chain { subtasks, ..pb::Chain::default() }]),
            "\nWarning from subtask 0: MALFORMED_RECORD: records were skipped\n"
        );
    }

    #[test]
    fn an_outage_is_shown_while_its_subtask_runs() {
        let shown = |state: &str| {
            let warning = Error::unavailable("table t cannot fetch t-0").with_detail("no route");
            let warnings = vec![(&warning).into()];
            let subtasks = vec![pb::Subtask { state: state.to_owned(), warnings, ..pb::Subtask::default() }];
            warnings_text(&[pb::Chain { subtasks, ..pb::Chain::default() }])
        };
        assert_eq!(
            shown("RUNNING"),
            "\nWarning from subtask 0: UNAVAILABLE: table t cannot fetch t-0\nDetail: no route\n"
        );
        assert_eq!(shown("CANCELLED"), "");
    }

    #[test]
    fn an_unhealthy_job_is_shown_with_the_cause_and_the_age_of_its_last_good_checkpoint() {
        let cause = Error::unavailable("no room").with_hint("Make room.");
        let health = pb::CheckpointHealth {
            status: pb::checkpoint_health::Status::Failing.into(),
            cause: Some((&cause).into()),
            consecutive_failures: 4,
            last_completed: Some("chk-a-7".to_owned()),
            last_completed_age_ms: Some(125_000),
        };
        let job = |health| pb::JobSummary {
            state: pb::JobState::Running.into(),
            checkpoints: Some(health),
            ..pb::JobSummary::default()
        };
        assert_eq!(standing(&job(pb::CheckpointHealth::default())), "RUNNING");
        let job = job(health);
        assert_eq!(
            standing(&job),
            "RUNNING, unhealthy: checkpoints failing (UNAVAILABLE), last good one 2 min 5 s ago"
        );
        assert_eq!(
            health_text(&pb::JobDetail { summary: Some(job), ..pb::JobDetail::default() }),
            "\nUnhealthy: the last 4 checkpoints failed\nLast good checkpoint: chk-a-7, 2 min 5 s ago\n\
             Cause: UNAVAILABLE: no room\nHint: Make room.\n"
        );
    }

    #[test]
    fn tables_have_the_ends_of_long_chains() {
        assert_eq!(chain_name("Source(a) → Sink(b)"), "Source(a) → Sink(b)");
        let long = format!("Source(a) → {}Sink(b)", "Calc(x) → ".repeat(20));
        assert_eq!(chain_name(&long), "Source(a) → … → Sink(b)");
        let [first, last] = ["a".repeat(90), "ä".repeat(90)];
        assert_eq!(chain_name(&format!("{first} → {last}")).chars().count(), 2 * 31 + 7);
    }
}
