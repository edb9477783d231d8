//! Plans the restore of sources: the position from which each split resumes, and whether that position is still
//! readable.

use std::collections::BTreeMap;

use weir_types::error::Facts;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::OperatorUid;
use weir_types::materialized::TableChangelog;
use weir_types::restore::{SourcePlan, SplitFate, SplitPlan};
use weir_types::snapshot::{OperatorSnapshot, SplitPosition};
use weir_types::spelling::{agreeing, plural};
use weir_types::stream::Offset;
use weir_types::{Code, Error, listing};

use super::Extent;
use crate::metadata::SourceRecord;

/// Applies a snapshot's positions to a source, with the end offsets of the table's current options. Splits that are not
/// in the snapshot start from the beginning. A source that is not in the snapshot starts as in a new job.
pub(super) fn take_positions(
    mut source: SourceRecord,
    held: &[OperatorSnapshot],
    connector: Option<&ConnectorSpec>,
    extents: Option<&BTreeMap<String, Extent>>,
    is_foreign: bool,
) -> (SourceRecord, SourcePlan) {
    let mut positions = positions(held, &source.uid);
    let skips_gaps = connector.is_some_and(|table| table.kind.skips_deleted_records(table));
    let mut splits = Vec::new();
    let mut note = |position: &SplitPosition, fate: SplitFate| {
        splits.push(SplitPlan { split: position.split.clone(), offset: position.offset, fate });
    };
    // A generator's splits are fixed when its original job is created, so take them from the snapshot.
    let generator = connector.and_then(|table| Some((table, table.kind.generator()?)));
    if let Some((table, generator)) = generator.filter(|_| !positions.is_empty()) {
        let resume = |position: SplitPosition| match generator.end(table, &position.split) {
            Ok(end) => position.until(end),
            Err(_) => position,
        };
        source.splits = positions.into_values().map(resume).collect();
        source.splits.iter().for_each(|position| note(position, fate(position, extents, skips_gaps)));
    } else {
        // A source can be in the snapshot without positions, for example if its pattern matched no topic yet.
        let is_restored = held.iter().any(|part| part.uid == source.uid);
        let subscribed = connector.and_then(|table| Some((table, table.kind.subscription()?)));
        let reads_recreated = subscribed.is_some_and(|(table, rules)| rules.reads_recreated_logs(table));
        for split in &mut source.splits {
            match positions.remove(&split.split) {
                // The first attempt rebuilds a changelog that no longer has the position.
                Some(position) if connector.is_some_and(TableChangelog::is_followed) => {
                    let extents = extents.filter(|_| !position.context.is_other_log(&split.context));
                    *split = position.until(split.end);
                    note(split, fate(split, extents, true));
                }
                Some(position)
                    if is_foreign && source.group.is_some() && position.context.log_id != split.context.log_id =>
                {
                    *split = SplitPosition { context: split.context.clone(), ..position.until(split.end) };
                    note(split, fate(split, extents, skips_gaps));
                }
                Some(position) if position.context.is_other_log(&split.context) => {
                    if reads_recreated {
                        join_at_head(split, extents);
                        note(split, SplitFate::Restarted);
                    } else {
                        note(&position, SplitFate::Recreated);
                    }
                }
                Some(position) => {
                    *split = position.until(split.end);
                    note(split, fate(split, extents, skips_gaps));
                }
                None => {
                    if is_restored {
                        join_at_head(split, extents);
                    }
                    note(split, SplitFate::Added);
                }
            }
        }
        for position in positions.into_values() {
            if subscribed.is_some_and(|(table, rules)| rules.may_discard(table, &position.split, &source.splits)) {
                note(&position, SplitFate::Removed);
                continue;
            }
            note(&position, if position.finished { SplitFate::Finished } else { SplitFate::Missing });
            // A finished split need not exist any more. Its position is carried over into every later snapshot.
            if position.finished {
                source.splits.push(position);
            }
        }
    }
    let stream = source.group.as_ref().map(|group| group.stream.to_string());
    let plan = SourcePlan { uid: source.uid.clone(), table: source.table.clone(), stream, splits };
    (source, plan)
}

/// Returns a warning if a source continues at the positions that a foreign snapshot has in another stream of the same name.
pub(super) fn copy_warning(
    source: &SourceRecord,
    held: &[OperatorSnapshot],
    connector: Option<&ConnectorSpec>,
) -> Option<String> {
    let stream = &source.group.as_ref().filter(|_| !connector.is_some_and(TableChangelog::is_followed))?.stream;
    let positions = positions(held, &source.uid);
    let is_copy =
        |split: &SplitPosition| positions.get(&split.split).is_some_and(|old| old.context.is_other_log(&split.context));
    source.splits.iter().any(is_copy).then(|| {
        format!("stream {stream} is not the one that the snapshot has read; it must have the same records at the same offsets")
    })
}

/// Starts a split at its oldest record, regardless of 'scan.startup.mode', because the job has already begun to read
/// its table.
fn join_at_head(split: &mut SplitPosition, extents: Option<&BTreeMap<String, Extent>>) {
    if let Some(extent) = extents.and_then(|extents| extents.get(&split.split)) {
        split.offset = extent.head;
        split.context.epoch = None;
        split.context.state = Default::default();
    }
    *split = split.clone().until(split.end).joining();
}

fn positions(held: &[OperatorSnapshot], uid: &OperatorUid) -> BTreeMap<String, SplitPosition> {
    let parts = held.iter().filter(|part| part.uid == *uid);
    let positions = listing::combine(parts.flat_map(|part| &part.splits));
    positions.into_iter().map(|position| (position.split.clone(), position)).collect()
}

fn fate(position: &SplitPosition, extents: Option<&BTreeMap<String, Extent>>, skips_gaps: bool) -> SplitFate {
    if position.finished {
        return SplitFate::Finished;
    }
    let Some(Extent { head, end }) = extents.and_then(|extents| extents.get(&position.split)).copied() else {
        return SplitFate::Continues { behind: None };
    };
    if position.offset < head && !skips_gaps {
        SplitFate::Truncated { head, lost: head - position.offset }
    } else if position.offset > end && !skips_gaps {
        SplitFate::TooShort { end }
    } else {
        let end = position.end.map_or(end, |its_end| its_end.min(end));
        SplitFate::Continues { behind: Some(end.saturating_sub(position.offset.max(head))) }
    }
}

/// Returns the reason why a source cannot resume, if there is one.
pub(super) fn refusal(source: &SourcePlan) -> Option<Error> {
    let table = &source.table;
    let place = source.stream.as_deref().unwrap_or(table);
    let of = |wanted: &dyn Fn(&SplitFate) -> bool| source.splits.iter().find(|split| wanted(&split.fate));
    if let Some(recreated) = of(&|fate| *fate == SplitFate::Recreated) {
        let message = format!("partition {} of table {table} was deleted and created again", recreated.split);
        return Some(
            Error::new(Code::FailedPrecondition, message)
                .with_detail(format!("The snapshot's offset {} belongs to the deleted partition.", recreated.offset))
                .with_hint(if source.stream.is_some() {
                    "Start without the snapshot. If the new stream has the same records at the same offsets, give the \
                     table the option 'scan.check-stream-identity' = 'false'."
                } else {
                    "Start without the snapshot, or read the new partition from its beginning with \
                    'properties.auto.offset.reset' = 'earliest'."
                }),
        );
    }
    if let Some(missing) = of(&|fate| *fate == SplitFate::Missing) {
        let message =
            format!("table {table} no longer has split {}, but the snapshot has read part of it", missing.split);
        return Some(
            Error::new(Code::FailedPrecondition, message)
                .with_hint("Put the original file or stream back, or restore another snapshot."),
        );
    }
    let truncated: Vec<(&SplitPlan, u64, u64)> = source
        .splits
        .iter()
        .filter_map(|split| match split.fate {
            SplitFate::Truncated { head, lost } => Some((split, head, lost)),
            _ => None,
        })
        .collect();
    if let Some((_, head, _)) = truncated.first() {
        let detail = truncated.iter().map(|(split, head, lost)| {
            let partition = partition(&split.split);
            format!(
                "partition {partition} begins at {head}, the snapshot is at {}: {} {} gone",
                split.offset,
                plural(lost, "record"),
                agreeing(lost, "is", "are")
            )
        });
        return Some(
            Error::new(Code::OffsetTruncated, format!("unread records of stream {place} have been truncated"))
                .with_detail(detail.collect::<Vec<_>>().join("; "))
                .with_hint(if source.stream.is_some() {
                    "Restore a newer snapshot, or start without one."
                } else {
                    "Restore a newer snapshot. To keep the state and skip the missing records, give the table the \
                     option 'properties.auto.offset.reset' = 'earliest'."
                })
                .with_facts(Facts::OffsetTruncated { head: Offset(*head) }),
        );
    }
    let short = of(&|fate| matches!(fate, SplitFate::TooShort { .. }))?;
    let SplitFate::TooShort { end } = short.fate else { return None };
    Some(
        Error::new(Code::FailedPrecondition, format!("stream {place} ends before the snapshot's offset"))
            .with_detail(format!(
                "partition {} ends at {end}, the snapshot is at {}",
                partition(&short.split),
                short.offset
            ))
            .with_hint("It was probably deleted and re-created: the snapshot belongs to another stream."),
    )
}

fn partition(split: &str) -> &str {
    split.strip_prefix("p-").unwrap_or(split)
}
