//! Resolves the start and end offsets of Kafka sources, checks snapshots against the offsets that topics still have,
//! and commits offsets to consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use weir_connector_kinds::client;
use weir_connector_kinds::kafka::group;
use weir_connector_kinds::kafka::positions::{
    Position, Topics, commits_offsets, end, is_pattern, parse_split, split_name, start,
};
use weir_connector_kinds::kafka::reset::OffsetReset;
use weir_coordination::restore::Extent;
use weir_kafka_client::{Client, OffsetAt, Position as LogPosition, Topic, TopicId, TopicPartition};
use weir_types::error::Facts;
use weir_types::graph::{ConnectorSpec, Operator, OperatorSpec};
use weir_types::input::InputStatus;
use weir_types::snapshot::{OffsetContext, SourcePositions, SplitPosition};
use weir_types::spelling::{agreeing, plural};
use weir_types::stream::Offset;
use weir_types::{Code, Error, Result};

use super::bounds::{self, EndRule};
use super::expiry::ExpiryEstimator;
use crate::{DiscoveredSplits, JobSources, NewSource, Reads};

type Offsets = BTreeMap<TopicPartition, i64>;
type Positions = BTreeMap<TopicPartition, LogPosition>;

/// The current topics of a table.
struct Subscribed {
    /// The partitions, in the order in which they are assigned to subtasks.
    partitions: Vec<TopicPartition>,
    ids: BTreeMap<String, TopicId>,
}

impl Subscribed {
    async fn of(client: &Client, table: &ConnectorSpec) -> Result<Self> {
        let wanted = Topics::of(table).map_err(|refusal| *refusal.error)?;
        let names: Option<Vec<&str>> = match &wanted {
            Topics::Named(names) => Some(names.iter().map(String::as_str).collect()),
            Topics::Matching(_) => None,
        };
        let is_wanted = wanted.matcher()?;
        let topics = client.confirmed_topics(names.as_deref(), &is_wanted).await?;
        Ok(Self {
            partitions: topics.iter().flat_map(Topic::partitions).collect(),
            ids: topics.iter().filter_map(|topic| Some((topic.name.to_string(), topic.id?))).collect(),
        })
    }

    fn context(&self, partition: &TopicPartition) -> OffsetContext {
        OffsetContext { log_id: self.ids.get(&*partition.topic).map(TopicId::to_string), ..OffsetContext::default() }
    }

    fn split(&self, partition: &TopicPartition, from: LogPosition) -> SplitPosition {
        let context = OffsetContext { log_id: self.context(partition).log_id, ..from.context() };
        SplitPosition { context, ..SplitPosition::new(name_of(partition), unsigned(from.offset), None) }
    }
}

/// Returns the splits of a new job's table, with the start and end offsets that the table's options specify.
pub(super) async fn begin(client: &Client, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
    let table = &source.spec.connector;
    let name = &source.spec.table;
    let commits_offsets = commits_offsets(table)?;
    let start = start(table).map_err(|refusal| *refusal.error)?;
    let subscribed = Subscribed::of(client, table).await?;
    let partitions = &subscribed.partitions;
    let from = positions(client, table, name, &start, partitions).await?;
    let from = with_defaults(client, source, from, partitions).await?;
    let split = |partition| subscribed.split(partition, from.get(partition).copied().unwrap_or_default());
    let mut splits: Vec<SplitPosition> = partitions.iter().map(split).collect();
    let mut warnings = bounds::unknown_partitions(name, "startup", &start, partitions);
    let Some(mode) = end(table).map_err(|refusal| *refusal.error)? else {
        return Ok(DiscoveredSplits { splits, group: None, warnings });
    };
    warnings.extend(bounds::unknown_partitions(name, "bounded", &mode, partitions));
    let until = positions(client, table, name, &mode, partitions).await?;
    let rule = EndRule { mode: &mode, commits_offsets, restored: source.restored_splits };
    for (partition, split) in partitions.iter().zip(&mut splits) {
        let found = until.get(partition).map(|end| unsigned(end.offset));
        split.end = Some(rule.end(partition.partition, split, found));
    }
    if source.restored_splits.is_none() {
        let starts = empty_splits(&splits)?;
        warnings.extend(bounds::starts_beyond_log(name, &starts, &log_ends(client, &starts).await?));
    }
    Ok(DiscoveredSplits { splits, group: None, warnings })
}

/// Returns the offsets of the splits that end where they start. These are never fetched, so no broker checks their offsets.
fn empty_splits(splits: &[SplitPosition]) -> Result<Offsets> {
    let empty = splits.iter().filter(|split| split.end == Some(split.offset));
    empty.map(|split| Ok((partition_of(split)?, LogPosition::of(split)?.offset))).collect()
}

async fn log_ends(client: &Client, of: &Offsets) -> Result<Offsets> {
    client.offsets(&of.keys().cloned().collect::<Vec<_>>(), OffsetAt::HighWatermark).await
}

/// Returns a split for each current partition. Those that the source does not have yet start at the earliest offset.
pub(super) async fn new_ones(client: &Client, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
    let subscribed = Subscribed::of(client, source.table).await?;
    let known: BTreeSet<&str> = source.source.splits.iter().map(|split| split.split.as_str()).collect();
    let mut new = subscribed.partitions.clone();
    new.retain(|partition| !known.contains(name_of(partition).as_str()));
    let from = look_up(client, &new, OffsetAt::Earliest).await?;
    let split = |partition| subscribed.split(partition, from.get(partition).copied().unwrap_or_default());
    Ok(subscribed.partitions.iter().map(split).collect())
}

fn unsigned(offset: i64) -> u64 {
    u64::try_from(offset).unwrap_or(0)
}

fn partition_of(split: &SplitPosition) -> Result<TopicPartition> {
    parse_split(&split.split).map(|(topic, partition)| TopicPartition::new(topic, partition))
}

fn name_of(partition: &TopicPartition) -> String {
    split_name(&partition.topic, partition.partition)
}

/// Resolves a configured position to offsets. Partitions that have no such offset are omitted.
async fn positions(
    client: &Client,
    table: &ConnectorSpec,
    name: &str,
    at: &Position,
    partitions: &[TopicPartition],
) -> Result<Positions> {
    match at {
        Position::Earliest => look_up(client, partitions, OffsetAt::Earliest).await,
        Position::Latest => look_up(client, partitions, OffsetAt::HighWatermark).await,
        Position::Time(time) => look_up(client, partitions, OffsetAt::Timestamp(*time)).await,
        Position::Group => client.committed_positions(&group(table, name), partitions).await,
        Position::Offsets(offsets) => {
            let named = |partition: &TopicPartition| {
                Some((partition.clone(), LogPosition::at(*offsets.get(&partition.partition)?)))
            };
            let mut found: Positions = partitions.iter().filter_map(named).collect();
            let unnamed: Vec<_> =
                partitions.iter().filter(|partition| !found.contains_key(partition)).cloned().collect();
            if !unnamed.is_empty() {
                found.extend(client.committed_positions(&group(table, name), &unnamed).await?);
            }
            Ok(found)
        }
    }
}

async fn look_up(client: &Client, partitions: &[TopicPartition], at: OffsetAt) -> Result<Positions> {
    let offsets = client.offsets(partitions, at).await?;
    Ok(offsets.into_iter().map(|(partition, offset)| (partition, LogPosition::at(offset))).collect())
}

/// Adds start offsets for the partitions missing from `from`, such as those without a committed group offset.
async fn with_defaults(
    client: &Client,
    source: &NewSource<'_>,
    mut from: Positions,
    partitions: &[TopicPartition],
) -> Result<Positions> {
    let table = &source.spec.connector;
    let name = &source.spec.table;
    let missing: Vec<TopicPartition> =
        partitions.iter().filter(|partition| !from.contains_key(partition)).cloned().collect();
    let Some(first) = missing.first() else { return Ok(from) };
    let is_named = matches!(start(table), Ok(Position::Offsets(_)));
    let at = match OffsetReset::of(table)? {
        Some(OffsetReset::Latest) => OffsetAt::HighWatermark,
        Some(OffsetReset::Earliest) => OffsetAt::Earliest,
        Some(OffsetReset::ByDuration(age)) => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            OffsetAt::Timestamp(now.saturating_sub(age).as_millis() as i64)
        }
        // A partition that is not in the snapshot was created after it, so it is read from the start.
        _ if is_named || source.is_restored => OffsetAt::Earliest,
        _ => {
            let group = group(table, name);
            return Err(Error::not_found(format!("consumer group '{group}' has no offset in partition {first}"))
                .with_hint(
                    "Set 'scan.startup.mode' = 'earliest-offset' or 'latest-offset', or set \
                 'properties.auto.offset.reset' for partitions without a committed offset.",
                ));
        }
    };
    from.extend(look_up(client, &missing, at).await?);
    Ok(from)
}

/// Returns the earliest offset and the high watermark of each partition of a source.
pub(super) async fn extents(client: &Client, source: &Reads<'_>) -> Result<BTreeMap<String, Extent>> {
    let partitions = source.source.splits.iter().map(partition_of).collect::<Result<Vec<_>>>()?;
    extents_of(client, &partitions).await
}

async fn extents_of(client: &Client, partitions: &[TopicPartition]) -> Result<BTreeMap<String, Extent>> {
    let first = client.offsets(partitions, OffsetAt::Earliest).await?;
    let last = client.offsets(partitions, OffsetAt::HighWatermark).await?;
    let extent = |(partition, head): (TopicPartition, i64)| {
        let end = last.get(&partition).copied().unwrap_or(head);
        (name_of(&partition), Extent { head: unsigned(head), end: unsigned(end) })
    };
    Ok(first.into_iter().map(extent).collect())
}

/// See [`crate::RetentionInspector::lost`].
pub(super) async fn lost(sources: &[Reads<'_>], positions: &[SourcePositions]) -> Result<Option<Error>> {
    let mut gaps = Gaps::default();
    for source in sources.iter().filter(|source| !source.table.kind.skips_deleted_records(source.table)) {
        let splits = source.unfinished_splits(positions);
        if splits.is_empty() {
            continue;
        }
        let client = super::client(source.table)?;
        let topics = TopicExtents::read(&client, source.table, std::slice::from_ref(&splits)).await;
        gaps.find(&client, source.table, &topics, &splits)?;
    }
    if gaps.descriptions.is_empty() {
        return Ok(None);
    }
    let error = Error::new(Code::OffsetTruncated, "the snapshot's offsets are no longer in the topics");
    let facts = Facts::OffsetTruncated { head: Offset(gaps.highest_head) };
    Ok(Some(error.with_detail(gaps.descriptions.join("; ")).with_facts(facts)))
}

/// See [`crate::RetentionInspector::statuses`].
pub(super) async fn statuses(
    client: &Client,
    table: &ConnectorSpec,
    snapshots: &[Vec<SplitPosition>],
) -> Result<Vec<InputStatus>> {
    let topics = TopicExtents::read(client, table, snapshots).await;
    let mut estimator = ExpiryEstimator::new(client);
    let mut statuses = Vec::new();
    for splits in snapshots {
        let mut gaps = Gaps::default();
        gaps.find(client, table, &topics, splits)?;
        let mut status = InputStatus::default();
        if !gaps.descriptions.is_empty() {
            let reason = gaps.descriptions.join("; ");
            if table.kind.skips_deleted_records(table) {
                status.warning = Some(format!("{reason}; the table's options let a restore skip them"));
            } else {
                status.lost = Some(reason);
            }
        } else if let Ok(topics) = &topics {
            status.expires_at = estimator.estimate(topics.unread(splits)?).await;
        }
        statuses.push(status);
    }
    Ok(statuses)
}

/// The current topics of a table, and the extents of the partitions that some snapshots refer to.
struct TopicExtents {
    subscribed: Subscribed,
    extents: BTreeMap<String, Extent>,
}

impl TopicExtents {
    async fn read(client: &Client, table: &ConnectorSpec, snapshots: &[Vec<SplitPosition>]) -> Result<Self> {
        let mut subscribed = Subscribed::of(client, table).await?;
        let wanted: BTreeSet<&String> = snapshots.iter().flatten().map(|split| &split.split).collect();
        subscribed.partitions.retain(|partition| wanted.contains(&name_of(partition)));
        let extents = extents_of(client, &subscribed.partitions).await?;
        Ok(Self { subscribed, extents })
    }

    /// Returns the extent of a split's partition, or `None` if the partition was deleted or re-created.
    fn get(&self, split: &SplitPosition) -> Result<Option<&Extent>> {
        let is_recreated = self.subscribed.context(&partition_of(split)?).is_other_log(&split.context);
        Ok(if is_recreated { None } else { self.extents.get(&split.split) })
    }

    /// Returns the offsets of the splits that have unread records.
    fn unread(&self, splits: &[SplitPosition]) -> Result<Offsets> {
        let mut unread = Offsets::new();
        for split in splits {
            if self.get(split)?.is_some_and(|extent| split.offset < extent.end) {
                unread.insert(partition_of(split)?, LogPosition::of(split)?.offset);
            }
        }
        Ok(unread)
    }
}

/// The positions of a snapshot that no longer exist.
#[derive(Default)]
struct Gaps {
    descriptions: Vec<String>,
    highest_head: u64,
}

impl Gaps {
    fn find(
        &mut self,
        client: &Client,
        table: &ConnectorSpec,
        topics: &Result<TopicExtents>,
        splits: &[SplitPosition],
    ) -> Result<()> {
        let topics = match topics {
            Ok(topics) => topics,
            // A topic of a pattern was deleted between two requests, and the next check skips it.
            Err(error) if error.code == Code::NotFound && is_pattern(table) => {
                return Err(Error { code: Code::Unavailable, ..error.clone() });
            }
            Err(error) if error.code == Code::NotFound => {
                self.descriptions.push(error.message.clone());
                return Ok(());
            }
            Err(error) => return Err(error.clone()),
        };
        for split in splits {
            if topics.get(split)?.is_none() && !is_pattern(table) {
                self.descriptions.push(format!("topic '{}' was deleted and created again", partition_of(split)?.topic));
            }
        }
        self.descriptions.dedup();
        for position @ SplitPosition { split, offset, .. } in splits {
            let Some(Extent { head, end }) = topics.get(position)? else { continue };
            if offset < head {
                let gone = head - offset;
                self.descriptions.push(format!(
                    "partition {split} begins at {head}, the snapshot is at {offset}: {} {} gone",
                    plural(gone, "record"),
                    agreeing(gone, "is", "are")
                ));
                self.highest_head = self.highest_head.max(*head);
            } else if offset > end {
                check_leader_is_current(client, position)?;
                self.descriptions.push(format!(
                    "partition {split} is not the one that was read: it ends at {end}, the snapshot is at {offset}"
                ));
            }
        }
        Ok(())
    }
}

/// Fails with a retryable error if the broker that answered has missed an election which the snapshot has seen (KIP-320). Its log
/// may be shorter than the real one, so it is no evidence against the snapshot.
fn check_leader_is_current(client: &Client, split: &SplitPosition) -> Result<()> {
    let position = LogPosition::of(split)?;
    // Without a topic id, a lower epoch may also belong to a re-created topic.
    let seen = position.topic_id.and(position.leader_epoch);
    match client.leader_epoch(&partition_of(split)?).zip(seen) {
        Some((reported, seen)) if reported < seen => {
            Err(Error::unavailable(format!("the brokers report an outdated leader of partition {}", split.split))
                .with_detail(format!("its leader epoch is {reported}, and the snapshot has records of epoch {seen}")))
        }
        _ => Ok(()),
    }
}

/// Commits the positions of a completed snapshot to the source's consumer group. The job itself never reads them back.
pub(super) async fn commit(client: &Client, source: &Reads<'_>, positions: &[SourcePositions]) -> Result<()> {
    if !commits_offsets(source.table)? {
        return Ok(());
    }
    let splits = positions.iter().filter(|of| of.uid == source.source.uid).flat_map(|of| &of.splits);
    let mut committed = Positions::new();
    for split in splits {
        committed.insert(partition_of(split)?, LogPosition::of(split)?);
    }
    // An offset beyond the end of the log would make the group skip records that are written later.
    let unchecked = empty_splits(&source.source.splits)?;
    let log_ends = log_ends(client, &unchecked).await.unwrap_or_default();
    committed.retain(|partition, position| {
        !unchecked.contains_key(partition) || log_ends.get(partition).is_some_and(|end| position.offset <= *end)
    });
    let group = group(source.table, &source.source.table);
    if let Err(error) = client.commit_positions(&group, &committed).await {
        tracing::warn!(group, code = %error.code, %error, "could not commit offsets to the consumer group");
    }
    Ok(())
}

/// Commits the end offsets of a job that has finished, since no snapshot covers its last records.
///
/// An interactive query commits nothing, so that running it again returns the same rows.
pub(super) async fn commit_ends(sources: &JobSources<'_>) {
    let is_query_result =
        |operator: &Operator| matches!(&operator.spec, OperatorSpec::Sink(sink) if sink.connector.kind == client::KIND);
    if sources.job.graph.operators.iter().any(is_query_result) {
        return;
    }
    for source in &sources.reads {
        let at_end = |split: &SplitPosition| {
            // The epoch belongs to the start offset. With the end offset, it would look like a truncation.
            let context = OffsetContext { log_id: split.context.log_id.clone(), ..OffsetContext::default() };
            Some(SplitPosition { offset: split.end?, context, ..split.clone() })
        };
        let splits = source.source.splits.iter().filter_map(at_end).collect();
        let ends = [SourcePositions { uid: source.source.uid.clone(), splits }];
        let committed = async { commit(&super::client(source.table)?, source, &ends).await };
        if let Err(error) = committed.await {
            tracing::warn!(table = source.source.table, %error, "could not commit offsets to the consumer group");
        }
    }
}
