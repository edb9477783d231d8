//! Builds the message that tells the user which output rows were lost and how to write them again.

use weir_types::Error;
use weir_types::ids::BarrierId;
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::{SnapshotState, SourcePositions};
use weir_types::transaction::IGNORE_LOST_OUTPUT;

use crate::metadata::{JobRecord, SnapshotEntry, State};

/// The number of splits whose offsets an error lists.
const SPLITS_SHOWN: usize = 16;

/// Adds the affected input and the remedy to the error with which a sink has reported lost transactions.
pub(super) fn explain(state: &State, job: &JobRecord, mut error: Error) -> Error {
    let prevention = error.hint.take().map(|hint| format!(" {hint}")).unwrap_or_default();
    if job.output.is_untouched {
        return error.with_hint(format!(
            "The snapshot that the job starts from covers these rows. To write them again, start from an older snapshot. To resume \
             without them, SET '{IGNORE_LOST_OUTPUT}' = 'true'.{prevention}"
        ));
    }
    let first_lost = job.first_unconfirmed_barrier();
    let mut completed = state.snapshots_of(&job.id);
    completed.retain(|entry| entry.state == SnapshotState::Completed);
    let confirmed = completed.iter().rev().find(|entry| entry.barrier < first_lost).copied();
    let decided = job.output.committed.as_ref().map_or(BarrierId(0), |mark| mark.barrier);
    let newest = if decided == END_OF_INPUT { None } else { completed.last().copied() };

    let input = affected_input(job, confirmed, newest);
    let transactions = error.detail.take().unwrap_or_default();
    let origin = confirmed.map(|entry| &entry.directory).or(job.restore.as_ref().map(|restore| &restore.directory));
    let replay = match origin {
        Some(directory) => format!("run the script with `weir run -s {directory} --allow-duplicates`"),
        None => "run the script again from the start of its input".to_owned(),
    };
    let skip = newest.map(|entry| {
        format!(" To resume without them, start from {} with SET '{IGNORE_LOST_OUTPUT}' = 'true'.", entry.directory)
    });
    error.with_detail(format!("{input}; {transactions}")).with_hint(format!(
        "To write the rows again, {replay}; rows of other transactions may then appear twice.{}{prevention}",
        skip.unwrap_or_default()
    ))
}

/// Describes the input between two snapshots. `None` stands for the start of the job, and for the end of its input.
fn affected_input(job: &JobRecord, from: Option<&SnapshotEntry>, to: Option<&SnapshotEntry>) -> String {
    let start = from.map_or_else(|| "the start of the job".to_owned(), |entry| entry.id.to_string());
    let end = to.map_or_else(|| "the end of the input".to_owned(), |entry| entry.id.to_string());
    let mut ranges = Vec::new();
    for source in &job.sources {
        for split in &source.splits {
            let offset_in = |entry: &SnapshotEntry| offset(&entry.sources, &source.uid, &split.split);
            let range = match (from.and_then(offset_in), to.and_then(offset_in)) {
                (Some(first), Some(end)) if first == end => continue,
                (Some(first), Some(end)) => format!("from offset {first} to before {end}"),
                (Some(first), None) => format!("from offset {first}"),
                (None, Some(end)) => format!("before offset {end}"),
                (None, None) => continue,
            };
            ranges.push(format!("{} {} {range}", source.table, split.split));
        }
    }
    let hidden = ranges.len().saturating_sub(SPLITS_SHOWN);
    ranges.truncate(SPLITS_SHOWN);
    if hidden > 0 {
        ranges.push(format!("and {hidden} more"));
    }
    let ranges = if ranges.is_empty() { String::new() } else { format!(" ({})", ranges.join(", ")) };
    format!("the rows were computed between {start} and {end}{ranges}")
}

fn offset(positions: &[SourcePositions], source: &str, split: &str) -> Option<u64> {
    let source = positions.iter().find(|positions| positions.uid == source)?;
    source.splits.iter().find(|position| position.split == split).map(|position| position.offset)
}
