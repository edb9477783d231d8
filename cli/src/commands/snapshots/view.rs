//! Formats snapshots as tables and text.

use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error};

use super::inputs;
use crate::output::{self, bytes, count};
use crate::time;

/// Returns `checkpoint` or `savepoint`.
pub(crate) fn kind(snapshot: &pb::Snapshot) -> &'static str {
    kind_of(snapshot.savepoint)
}

fn kind_of(savepoint: bool) -> &'static str {
    if savepoint { "savepoint" } else { "checkpoint" }
}

/// Formats snapshots as a table.
pub(crate) fn snapshots_table(snapshots: &[pb::Snapshot]) -> String {
    let rows = snapshots.iter().map(|snapshot| {
        let state = if snapshot.failures > 1 {
            format!("{} ×{}", snapshot.state, snapshot.failures)
        } else if snapshot.queue_position > 0 {
            format!("{} #{}", snapshot.state, snapshot.queue_position)
        } else {
            snapshot.state.clone()
        };
        vec![
            snapshot.id.clone(),
            kind(snapshot).to_owned(),
            snapshot.job_name.clone(),
            dash(&snapshot.owner),
            state,
            time::moment(snapshot.triggered_at_ms),
            time::span(snapshot.triggered_at_ms, snapshot.ended_at_ms),
            bytes(snapshot.bytes),
            bytes(snapshot.exclusive_bytes),
            count(snapshot.rows),
            dash(&remarks(snapshot)),
        ]
    });
    let header =
        ["snapshot", "kind", "job", "owner", "state", "triggered", "took", "size", "exclusive", "rows", "remarks"];
    output::table(&header, &[6, 7, 8, 9], rows)
}

/// Formats a snapshot's name, labels, pin status, failure reason and input on one line.
fn remarks(snapshot: &pb::Snapshot) -> String {
    let name = Some(snapshot.name.clone()).filter(|name| !name.is_empty());
    let labels = snapshot.labels.iter().map(|(key, value)| format!("{key}={value}"));
    let pinned = snapshot.pinned.then(|| "pinned".to_owned());
    let failure = snapshot.failure.clone().map(|failure| match Error::from(failure) {
        // Show which quota was exceeded. For other errors show only the code, because the message may be long.
        refusal if refusal.code == Code::QuotaExceeded => refusal.to_string(),
        error => error.code.to_string(),
    });
    name.into_iter()
        .chain(labels)
        .chain(pinned)
        .chain(failure)
        .chain(inputs::remark(&snapshot.inputs))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Formats a snapshot's annotations as text.
pub(crate) fn annotations_text(snapshot: &pb::Snapshot) -> String {
    let mut text = format!("{} {}\n", kind(snapshot), snapshot.id);
    let labels: Vec<_> = snapshot.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    text += &format!("Name {}\nLabels {}\n", dash(&snapshot.name), dash(&labels.join(" ")));
    text += &format!("Note {}\nPinned {}\n", dash(&snapshot.note), if snapshot.pinned { "yes" } else { "no" });
    text
}

/// Formats deleted snapshots as a table.
pub(crate) fn deleted_table(snapshots: &[pb::DeletedSnapshot]) -> String {
    let rows = snapshots.iter().map(|snapshot| {
        let deletion = snapshot.deletion.clone().unwrap_or_default();
        vec![
            snapshot.id.clone(),
            kind_of(snapshot.savepoint).to_owned(),
            snapshot.job_name.clone(),
            dash(&snapshot.owner),
            dash(&snapshot.name),
            time::moment(snapshot.triggered_at_ms),
            time::moment(deletion.at_ms),
            deleter(&deletion),
            bytes(snapshot.bytes),
        ]
    });
    let header = ["snapshot", "kind", "job", "owner", "name", "triggered", "deleted", "by", "size"];
    output::table(&header, &[8], rows)
}

fn deleter(deletion: &pb::Deletion) -> String {
    if deletion.who.is_empty() { deletion.by.clone() } else { format!("{} {}", deletion.by, deletion.who) }
}

fn dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

/// Formats the per-subtask timings of a snapshot as a table.
pub(crate) fn timings_table(timings: &[pb::SubtaskTimings]) -> String {
    let rows = timings.iter().map(|timing| {
        vec![
            timing.chain.to_string(),
            timing.index.to_string(),
            time::micros(timing.start_delay_us),
            time::micros(timing.alignment_us),
            time::micros(timing.sync_us),
            time::micros(timing.async_us),
            bytes(timing.bytes),
        ]
    });
    let header = ["chain", "subtask", "start delay", "alignment", "sync", "async", "size"];
    output::table(&header, &[0, 1, 2, 3, 4, 5, 6], rows)
}

/// Formats a snapshot's details as text.
pub(crate) fn snapshot_text(snapshot: &pb::Snapshot) -> String {
    let mut text = snapshots_table(std::slice::from_ref(snapshot));
    text += &format!(
        "\nJob {} ({}), namespace {}, parallelism {}, plan {}\n",
        snapshot.job,
        snapshot.job_name,
        dash(&snapshot.namespace),
        snapshot.parallelism,
        dash(&snapshot.plan_hash),
    );
    text += &format!(
        "Trigger {}, barrier {}, {}/{} subtasks acknowledged\n",
        dash(&snapshot.trigger),
        snapshot.barrier,
        snapshot.subtasks_acknowledged,
        snapshot.subtasks_total,
    );
    text += &format!(
        "Requested {}, started {}, finished {}\n",
        time::moment(snapshot.triggered_at_ms),
        time::moment(snapshot.started_at_ms),
        time::moment(snapshot.ended_at_ms),
    );
    for (what, value) in [
        ("Note", &snapshot.note),
        ("Directory", &snapshot.directory),
        ("The job was restored from", &snapshot.restored_from),
        ("Cannot be restored any more:", &snapshot.unrestorable),
    ] {
        if !value.is_empty() {
            text += &format!("{what} {value}\n");
        }
    }
    if snapshot.verified_at_ms > 0 {
        let at = time::moment(snapshot.verified_at_ms);
        text += &match &snapshot.damage {
            None => format!("Verified {at}: intact\n"),
            Some(damage) => {
                let by = if snapshot.verified_by == "restore" { ", when a job was to be restored from it" } else { "" };
                let more = match snapshot.findings {
                    0 | 1 => String::new(),
                    findings => format!(", and {} more", count(findings - 1)),
                };
                format!("Found damaged {at}{by}: {}{more}\n", Error::from(damage.clone()))
            }
        };
    }
    for evicted in &snapshot.evicted {
        text += &format!("Savepoint {} was deleted to free quota, {}\n", evicted.id, bytes(evicted.bytes));
    }
    if let Some(origin) = &snapshot.origin {
        text += &format!(
            "Imported from {}: {} of cluster {}, taken at {}\n",
            origin.directory,
            origin.snapshot,
            origin.cluster,
            time::moment(origin.taken_at_ms)
        );
    }
    if let Some(claim) = &snapshot.claim {
        text += &format!("Claimed by job {} ({}) at {}\n", claim.job, claim.job_name, time::moment(claim.at_ms));
    }
    for holder in &snapshot.holders {
        text += &format!("Held: {holder}\n");
    }
    if let Some(deletion) = &snapshot.deletion {
        text += &format!("Being deleted since {} by {}\n", time::moment(deletion.at_ms), deleter(deletion));
    }
    if snapshot.failures > 1 {
        text += &format!(
            "Represents {} consecutive failures, the first at {}\n",
            snapshot.failures,
            time::moment(snapshot.first_failed_at_ms)
        );
    }
    if let Some(failure) = &snapshot.failure {
        text += &format!("\n{}", weir_service::report::render(&Error::from(failure.clone())));
    }
    text += &inputs::section(&snapshot.inputs);
    if !snapshot.timings.is_empty() {
        text += &format!("\n{}", timings_table(&snapshot.timings));
    }
    if !snapshot.sources.is_empty() {
        let rows = snapshot.sources.iter().map(|source| {
            let end = if source.finished { "finished" } else { "" };
            vec![source.uid.clone(), source.split.clone(), count(source.offset), end.to_owned()]
        });
        text += &format!("\n{}", output::table(&["source", "split", "offset", ""], &[2], rows));
    }
    text
}
