//! Writes the versions of a table to the only partition of its changelog, each in one transaction.
//!
//! Invariant: a version is committed only if it directly follows the status record that it builds on. Two writers, as
//! after an election, therefore never mix their versions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use weir_store_client::table_records::large_rows::{DividedRow, PendingParts, is_part, part_key, shortened_key};
use weir_store_client::table_records::{ChangelogStatus, STATUS_KEY};
use weir_store_client::{LiveTransaction, Producer, ProducerOptions, Reader, ReaderOptions, Record, StoreClient};
use weir_types::ids::{Epoch, PartitionId, ProducerId, TransactionId};
use weir_types::materialized::RowLayout;
use weir_types::store::{Isolation, Retention, StreamOptions, TransactionSpec};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::held_keys::HeldKeys;

const PARTITION: PartitionId = PartitionId(0);
const LEASE_MS: u64 = 60_000;
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of keys whose hashes are in memory while obsolete keys are searched.
const KEYS_PER_PASS: u64 = 4_000_000;

pub(super) struct ChangelogWriter {
    store: StoreClient,
    stream: StreamName,
    producer_id: ProducerId,
    producer: Producer,
    status: ChangelogStatus,
    /// The value of [`ChangelogStatus::parts`] after the open version.
    parts: BTreeMap<u128, u32>,
    /// The offsets of the records that precede the open version.
    earlier: Range<Offset>,
    /// The transaction of the open version, and the number of its records.
    open: Option<(LiveTransaction, u64)>,
}

impl ChangelogWriter {
    /// Creates the stream if necessary, aborts the versions that other writers have begun, and finds the last status.
    pub(super) async fn open(store: &StoreClient, stream: &StreamName) -> Result<Self> {
        let options =
            StreamOptions { retention: Retention { compact: true, ..Retention::default() }, ..StreamOptions::new(1) };
        match store.create_stream(stream, &options, true).await {
            // A user has changed its retention, which must not delete rows.
            Err(error) if error.code == Code::AlreadyExists => store.set_retention(stream, options.retention).await?,
            created => created?,
        };
        for transaction in store.transactions(stream).await? {
            let id = [transaction.spec.id];
            if !transaction.state.is_decided() {
                store.abort_transactions(stream, &id, "another writer has taken over").await?;
            }
            store.acknowledge_transactions(stream, &id).await?;
        }
        let partitions = store.describe_stream(stream).await?.partitions;
        let partition =
            partitions.first().filter(|partition| partition.stable_end == partition.end).ok_or_else(contested)?;
        let producer_id = ProducerId::new(format!("changelog-{}", uuid::Uuid::new_v4().simple()))?;
        let options = ProducerOptions {
            id: Some(producer_id.clone()),
            give_up_after: Some(STORE_TIMEOUT),
            ..ProducerOptions::default()
        };
        let mut writer = Self {
            store: store.clone(),
            stream: stream.clone(),
            producer: Producer::open(store, stream, options).await?,
            producer_id,
            status: ChangelogStatus::default(),
            parts: BTreeMap::new(),
            earlier: partition.head..partition.end,
            open: None,
        };
        writer.status = writer.last_status().await?;
        writer.parts = writer.status.parts.clone();
        Ok(writer)
    }

    /// Returns the position that the next version can build on. A changelog that a user has truncated has none.
    pub(super) async fn position(&mut self) -> Result<Option<String>> {
        let partitions = self.store.describe_stream(&self.stream).await?.partitions;
        let partition = partitions.first().filter(|partition| partition.stable_end >= self.earlier.end);
        self.earlier.start = partition.ok_or_else(|| Error::unavailable("the changelog has lost records"))?.head;
        let is_whole = self.earlier.start.0 <= self.status.copy_offset;
        Ok(self.status.position.clone().filter(|_| is_whole))
    }

    /// Returns the offset at which the open or next version begins.
    pub(super) fn version_offset(&self) -> u64 {
        self.earlier.end.0
    }

    pub(super) fn status(&self) -> &ChangelogStatus {
        &self.status
    }

    /// Reads ever longer parts of the end, because aborted records can follow the last status.
    async fn last_status(&self) -> Result<ChangelogStatus> {
        let Range { start, end } = self.earlier;
        let mut last = None;
        let mut length = 1;
        loop {
            let from = Offset(end.0.saturating_sub(length)).max(start);
            let mut reader = self.reader(from..end, Isolation::Committed);
            while let Some(block) = reader.next().await? {
                last = block.records()?.last().map(|record| ChangelogStatus::of(&record));
            }
            if last.is_some() || from == start {
                return Ok(last.flatten().unwrap_or_default());
            }
            length = length.saturating_mul(16);
        }
    }

    fn reader(&self, offsets: Range<Offset>, isolation: Isolation) -> Reader {
        let cut = |offset| StreamCut(BTreeMap::from([(PARTITION, offset)]));
        let options = ReaderOptions {
            until: Some(cut(offsets.end)),
            isolation,
            give_up_after: Some(STORE_TIMEOUT),
            ..ReaderOptions::default()
        };
        Reader::open(&self.store, &self.stream, cut(offsets.start), options)
    }

    /// Adds a row or its delete to the open version. `key` has the row's columns if `layout` has no primary key.
    pub(super) async fn write_row(&mut self, layout: &RowLayout, key: &[u8], value: &[u8]) -> Result<()> {
        let record_key = shortened_key(key);
        let Some(divided) = DividedRow::of(layout, key, value) else {
            self.write(&record_key, value).await?;
            return self.set_parts(&record_key, 0).await;
        };
        let hash = xxh3_128(&record_key);
        for (part, number) in divided.parts().zip(0..) {
            self.write(&part_key(hash, number), part).await?;
        }
        self.write(&record_key, divided.last_value()).await?;
        self.set_parts(&record_key, divided.parts().len() as u32).await?;
        if value.is_empty() { self.set_parts(&record_key, 0).await } else { Ok(()) }
    }

    /// Records the number of a row's parts, and deletes the further ones of its previous version.
    async fn set_parts(&mut self, key: &[u8], count: u32) -> Result<()> {
        if count == 0 && self.parts.is_empty() {
            return Ok(());
        }
        let hash = xxh3_128(key);
        let previous = if count == 0 { self.parts.remove(&hash) } else { self.parts.insert(hash, count) };
        for number in count..previous.unwrap_or(0) {
            self.write(&part_key(hash, number), &[]).await?;
        }
        Ok(())
    }

    async fn write(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let (_, records) = match &mut self.open {
            Some(open) => open,
            None => {
                let id = TransactionId::new(format!("{}.{}", self.producer_id, self.earlier.end))?;
                let spec =
                    TransactionSpec { id, producer: self.producer_id.clone(), epoch: Epoch(0), lease_ms: LEASE_MS };
                let transaction = LiveTransaction::begin(&self.store, &self.stream, &spec).await?;
                self.producer.enter_transaction(Some(transaction.number())).await?;
                self.open.insert((transaction, 0))
            }
        };
        *records += 1;
        self.producer.send_to(PARTITION, Some(key), value, None).await
    }

    /// Sends the open version's records, and returns the offset after them.
    async fn flush(&mut self) -> Result<Offset> {
        let Some((_, records)) = &self.open else { return Ok(self.earlier.end) };
        let end = self.producer.flush().await?.get(PARTITION);
        end.filter(|end| *end == self.earlier.end.plus(*records)).ok_or_else(contested)
    }

    /// Deletes the keys of earlier versions and of `held` that the open version has not written. It must have all rows.
    pub(super) async fn delete_unwritten_keys(&mut self, layout: &RowLayout, held: Option<&HeldKeys>) -> Result<()> {
        if self.earlier.is_empty() && held.is_none() {
            return Ok(());
        }
        let written = self.earlier.end..self.flush().await?;
        let passes = (written.end.0 - written.start.0).div_ceil(KEYS_PER_PASS).max(1);
        for pass in 0..passes {
            let hash = |record: &Record<'_>| {
                let key = record.key.filter(|key| *key != STATUS_KEY && !is_part(key) && !record.value.is_empty())?;
                Some(xxh3_64(key)).filter(|hash| hash % passes == pass)
            };
            let mut hashes = Vec::new();
            let mut reader = self.reader(written.clone(), Isolation::Uncommitted);
            while let Some(block) = reader.next().await? {
                hashes.extend(block.records()?.filter_map(|record| hash(&record)));
            }
            let sorted = tokio::task::spawn_blocking(move || {
                hashes.sort_unstable();
                hashes
            });
            let hashes = sorted.await.map_err(|error| Error::internal(error.to_string()))?;
            let mut reader = self.reader(self.earlier.clone(), Isolation::Committed);
            let mut parts = PendingParts::default();
            while let Some(block) = reader.next().await? {
                let is_obsolete =
                    |record: &Record<'_>| hash(record).is_some_and(|hash| hashes.binary_search(&hash).is_err());
                let mut keys = Vec::new();
                for record in block.records()? {
                    keys.extend(parts.push(&record)?.filter(|_| is_obsolete(&record)).map(|[key, _]| key));
                }
                for key in keys {
                    self.write_row(layout, &key, &[]).await?;
                }
            }
            let Some(mut batches) = held.map(|held| held.read(layout)) else { continue };
            while let Some(keys) = batches.recv().await {
                for key in keys? {
                    let hash = xxh3_64(&shortened_key(&key));
                    if hash % passes == pass && hashes.binary_search(&hash).is_err() {
                        self.write_row(layout, &key, &[]).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Commits the open version with its status. It writes nothing if neither the rows nor the status have changed.
    pub(super) async fn end_version(&mut self, status: ChangelogStatus) -> Result<()> {
        let status = ChangelogStatus { parts: self.parts.clone(), ..status };
        if self.open.is_none() && status == self.status {
            return Ok(());
        }
        let value = serde_json::to_vec(&status).map_err(|error| Error::internal(error.to_string()))?;
        self.write(STATUS_KEY, &value).await?;
        let end = self.flush().await?;
        if let Some((transaction, _)) = self.open.take() {
            let id = [transaction.id().clone()];
            self.store.prepare_transaction(&self.stream, &id[0], &StreamCut([(PARTITION, end)].into()), None).await?;
            self.store.commit_transactions(&self.stream, &id).await?;
            self.store.acknowledge_transactions(&self.stream, &id).await?;
        }
        self.earlier.end = end;
        self.status = status;
        Ok(())
    }
}

fn contested() -> Error {
    Error::unavailable("another writer has appended to the changelog")
}
