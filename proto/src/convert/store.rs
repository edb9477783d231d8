//! Converts streams to and from their wire types. Input from peers, such as names and formats, is validated on
//! decoding.

use std::collections::BTreeMap;

use weir_types::ids::{Epoch, PartitionId, PinHolder, ProducerId, StoreId, TransactionNumber};
use weir_types::log_epochs::{LogEpoch, LogEpochs};
use weir_types::store::{
    Appended, Durability, Isolation, PartitionInfo, Pin, PinHold, ProducerStamp, RecordFormat, Retention, StreamInfo,
    StreamOptions, TruncateReport,
};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::{Error, Result};

use crate::pb::store::v1 as pb;

/// Converts a cut to its wire form.
pub fn cut_to_pb(cut: &StreamCut) -> BTreeMap<u32, u64> {
    cut.0.iter().map(|(partition, offset)| (partition.0, offset.0)).collect()
}

/// Converts a cut from its wire form.
pub fn cut_from_pb(offsets: BTreeMap<u32, u64>) -> StreamCut {
    let offsets: BTreeMap<_, _> = offsets.into_iter().map(|(p, offset)| (PartitionId(p), Offset(offset))).collect();
    StreamCut(offsets)
}

/// Returns the error for a missing required field.
pub(super) fn missing(field: &str) -> Error {
    Error::invalid(format!("the message lacks its field {field}"))
}

/// Converts a record format to its wire enum.
pub fn format_to_pb(format: RecordFormat) -> pb::RecordFormat {
    match format {
        RecordFormat::Bytes => pb::RecordFormat::Bytes,
        RecordFormat::Arrow => pb::RecordFormat::Arrow,
    }
}

/// Converts a wire enum value to a record format.
///
/// # Errors
/// `INVALID_ARGUMENT` for a value that this build does not know.
pub fn format_from_pb(format: i32) -> Result<RecordFormat> {
    match pb::RecordFormat::try_from(format) {
        Ok(pb::RecordFormat::Bytes) => Ok(RecordFormat::Bytes),
        Ok(pb::RecordFormat::Arrow) => Ok(RecordFormat::Arrow),
        Err(_) => Err(Error::invalid(format!("record format {format} is unknown to this build"))),
    }
}

/// Converts an isolation level to its wire enum.
pub fn isolation_to_pb(isolation: Isolation) -> pb::Isolation {
    match isolation {
        Isolation::Committed => pb::Isolation::Committed,
        Isolation::Uncommitted => pb::Isolation::Uncommitted,
    }
}

/// Converts a wire enum value to an isolation level.
///
/// # Errors
/// `INVALID_ARGUMENT` for a value that this build does not know.
pub fn isolation_from_pb(isolation: i32) -> Result<Isolation> {
    match pb::Isolation::try_from(isolation) {
        Ok(pb::Isolation::Committed) => Ok(Isolation::Committed),
        Ok(pb::Isolation::Uncommitted) => Ok(Isolation::Uncommitted),
        Err(_) => Err(Error::invalid(format!("isolation {isolation} is unknown to this build"))),
    }
}

impl From<Retention> for pb::Retention {
    fn from(Retention { max_bytes, max_age_ms, compact }: Retention) -> Self {
        Self { max_bytes, max_age_ms, compact }
    }
}

impl From<pb::Retention> for Retention {
    fn from(pb::Retention { max_bytes, max_age_ms, compact }: pb::Retention) -> Self {
        Self { max_bytes, max_age_ms, compact }
    }
}

impl From<&StreamOptions> for pb::StreamOptions {
    fn from(options: &StreamOptions) -> Self {
        let StreamOptions { partitions, format, durability, retention, arrow_schema } = options;
        Self {
            partitions: *partitions,
            format: format_to_pb(*format).into(),
            durability: match durability {
                Durability::Fsync => pb::Durability::Fsync,
                Durability::Os => pb::Durability::Os,
            }
            .into(),
            retention: Some((*retention).into()),
            arrow_schema: arrow_schema.clone().map(Into::into),
        }
    }
}

impl TryFrom<pb::StreamOptions> for StreamOptions {
    type Error = Error;

    fn try_from(options: pb::StreamOptions) -> Result<Self> {
        let pb::StreamOptions { partitions, format, durability, retention, arrow_schema } = options;
        Ok(Self {
            partitions,
            format: format_from_pb(format)?,
            durability: match pb::Durability::try_from(durability) {
                Ok(pb::Durability::Fsync) => Durability::Fsync,
                Ok(pb::Durability::Os) => Durability::Os,
                Err(_) => return Err(Error::invalid(format!("durability {durability} is unknown to this build"))),
            },
            retention: retention.unwrap_or_default().into(),
            arrow_schema: arrow_schema.map(Into::into),
        })
    }
}

impl From<&StreamInfo> for pb::StreamInfo {
    fn from(info: &StreamInfo) -> Self {
        let StreamInfo { name, options, created_at_ms, partitions } = info;
        Self {
            name: name.to_string(),
            options: Some(options.into()),
            created_at_ms: *created_at_ms,
            partitions: partitions.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<pb::StreamInfo> for StreamInfo {
    type Error = Error;

    fn try_from(info: pb::StreamInfo) -> Result<Self> {
        let pb::StreamInfo { name, options, created_at_ms, partitions } = info;
        Ok(Self {
            name: name.parse()?,
            options: options.ok_or_else(|| missing("options"))?.try_into()?,
            created_at_ms,
            partitions: partitions.into_iter().map(Into::into).collect(),
        })
    }
}

/// Builds the reply that lists a store's streams together with the store's id.
pub fn list_to_pb(streams: &BTreeMap<StreamName, Result<StreamInfo>>, store: Option<&StoreId>) -> pb::ListStreamsReply {
    let mut reply = pb::ListStreamsReply { store: store.map(ToString::to_string), ..Default::default() };
    for (name, found) in streams {
        match found {
            Ok(info) => reply.streams.push(info.into()),
            Err(error) => reply.unopened.push(pb::UnopenedStream { name: name.to_string(), error: Some(error.into()) }),
        }
    }
    reply
}

/// Decodes a list of streams. A stream that the store could not open maps to its error.
///
/// # Errors
/// `INVALID_ARGUMENT` if an entry is invalid.
pub fn list_from_pb(reply: pb::ListStreamsReply) -> Result<BTreeMap<StreamName, Result<StreamInfo>>> {
    let pb::ListStreamsReply { streams, store: _, unopened } = reply;
    let mut listed = BTreeMap::new();
    for info in streams {
        let info = StreamInfo::try_from(info)?;
        listed.insert(info.name.clone(), Ok(info));
    }
    for pb::UnopenedStream { name, error } in unopened {
        listed.insert(name.parse()?, Err(error.ok_or_else(|| missing("error"))?.into()));
    }
    Ok(listed)
}

/// Encodes the epochs of a partition.
pub fn epochs_to_pb(epochs: &LogEpochs) -> Vec<pb::LogEpoch> {
    epochs.iter().map(|epoch| pb::LogEpoch { id: epoch.id, start: epoch.start.0 }).collect()
}

/// Decodes the epochs of a partition. An older store sends none, so its log has only the first epoch.
pub fn epochs_from_pb(epochs: &[pb::LogEpoch]) -> LogEpochs {
    Vec::from_iter(epochs.iter().map(|epoch| LogEpoch { id: epoch.id, start: Offset(epoch.start) })).into()
}

impl From<&PartitionInfo> for pb::PartitionInfo {
    fn from(info: &PartitionInfo) -> Self {
        let PartitionInfo {
            partition,
            head,
            end,
            stable_end,
            compacted_before,
            bytes,
            segments,
            max_event_time_ms,
            fault,
            epochs,
        } = info;
        Self {
            partition: partition.0,
            head: head.0,
            end: end.0,
            stable_end: stable_end.0,
            compacted_before: compacted_before.0,
            epochs: epochs_to_pb(epochs),
            bytes: *bytes,
            segments: *segments,
            max_event_time_ms: *max_event_time_ms,
            fault: fault.clone(),
        }
    }
}

impl From<pb::PartitionInfo> for PartitionInfo {
    fn from(info: pb::PartitionInfo) -> Self {
        let pb::PartitionInfo {
            partition,
            head,
            end,
            bytes,
            segments,
            max_event_time_ms,
            fault,
            stable_end,
            compacted_before,
            epochs,
        } = info;
        Self {
            partition: PartitionId(partition),
            head: Offset(head),
            end: Offset(end),
            stable_end: Offset(stable_end),
            compacted_before: Offset(compacted_before),
            epochs: epochs_from_pb(&epochs),
            bytes,
            segments,
            max_event_time_ms,
            fault,
        }
    }
}

impl From<&Pin> for pb::Pin {
    fn from(pin: &Pin) -> Self {
        let Pin { holder, cut, created_at_ms, broken_at_ms, origin } = pin;
        Self {
            holder: holder.to_string(),
            cut: cut_to_pb(cut),
            created_at_ms: *created_at_ms,
            broken_at_ms: *broken_at_ms,
            origin: origin.clone(),
        }
    }
}

impl From<PinHold> for pb::PinHold {
    fn from(hold: PinHold) -> Self {
        let PinHold { records, bytes } = hold;
        Self { records, bytes }
    }
}

impl From<pb::PinHold> for PinHold {
    fn from(hold: pb::PinHold) -> Self {
        let pb::PinHold { records, bytes } = hold;
        Self { records, bytes }
    }
}

impl TryFrom<pb::Pin> for Pin {
    type Error = Error;

    fn try_from(pin: pb::Pin) -> Result<Self> {
        let pb::Pin { holder, cut, created_at_ms, broken_at_ms, origin } = pin;
        Ok(Self { holder: PinHolder::new(holder)?, cut: cut_from_pb(cut), created_at_ms, broken_at_ms, origin })
    }
}

impl From<&TruncateReport> for pb::TruncateReport {
    fn from(report: &TruncateReport) -> Self {
        let TruncateReport { heads, overrun } = report;
        Self { heads: cut_to_pb(heads), overrun: overrun.iter().map(Into::into).collect() }
    }
}

impl TryFrom<pb::TruncateReport> for TruncateReport {
    type Error = Error;

    fn try_from(report: pb::TruncateReport) -> Result<Self> {
        let pb::TruncateReport { heads, overrun } = report;
        let overrun = overrun.into_iter().map(Pin::try_from).collect::<Result<_>>()?;
        Ok(Self { heads: cut_from_pb(heads), overrun })
    }
}

impl From<&ProducerStamp> for pb::ProducerStamp {
    fn from(stamp: &ProducerStamp) -> Self {
        let ProducerStamp { producer, epoch, sequence, transaction } = stamp;
        let transaction = transaction.map(|number| number.0);
        Self { producer: producer.to_string(), epoch: epoch.0, sequence: *sequence, transaction }
    }
}

impl TryFrom<pb::ProducerStamp> for ProducerStamp {
    type Error = Error;

    fn try_from(stamp: pb::ProducerStamp) -> Result<Self> {
        let pb::ProducerStamp { producer, epoch, sequence, transaction } = stamp;
        let transaction = transaction.map(TransactionNumber);
        Ok(Self { producer: ProducerId::new(producer)?, epoch: Epoch(epoch), sequence, transaction })
    }
}

impl From<Appended> for pb::AppendDone {
    fn from(appended: Appended) -> Self {
        let Appended { base_offset, duplicate } = appended;
        Self { base_offset: base_offset.0, duplicate }
    }
}

impl From<pb::AppendDone> for Appended {
    fn from(done: pb::AppendDone) -> Self {
        let pb::AppendDone { base_offset, duplicate } = done;
        Self { base_offset: Offset(base_offset), duplicate }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::Code;

    use super::*;

    #[test]
    fn streams_survive_the_wire() {
        let options = StreamOptions {
            durability: Durability::Os,
            format: RecordFormat::Arrow,
            retention: Retention { max_bytes: Some(7), max_age_ms: None, compact: true },
            arrow_schema: Some(vec![1, 2]),
            ..StreamOptions::new(3)
        };
        let partition = PartitionInfo {
            compacted_before: Offset(2),
            epochs: vec![LogEpoch { id: 7, start: Offset(1) }].into(),
            partition: PartitionId(1),
            head: Offset(2),
            end: Offset(9),
            stable_end: Offset(8),
            bytes: 77,
            segments: 2,
            max_event_time_ms: Some(-5),
            fault: Some("damaged".to_owned()),
        };
        let info = StreamInfo { name: "a/b".parse().unwrap(), options, created_at_ms: 12, partitions: vec![partition] };
        assert_eq!(StreamInfo::try_from(pb::StreamInfo::from(&info)).unwrap(), info);

        let damaged = Error::new(Code::Corrupt, "stream.json is damaged").with_hint("restore it");
        let listed = BTreeMap::from([("a/a".parse().unwrap(), Err(damaged)), (info.name.clone(), Ok(info))]);
        assert_eq!(list_from_pb(list_to_pb(&listed, None)).unwrap(), listed);

        let cut = StreamCut(BTreeMap::from([(PartitionId(0), Offset(4)), (PartitionId(1), Offset(6))]));
        let pin = Pin {
            holder: PinHolder::new("sp-1").unwrap(),
            cut: cut.clone(),
            created_at_ms: 3,
            broken_at_ms: Some(4),
            origin: "owner ada".into(),
        };
        let report = TruncateReport { heads: cut, overrun: vec![pin] };
        assert_eq!(TruncateReport::try_from(pb::TruncateReport::from(&report)).unwrap(), report);
    }

    #[test]
    fn invalid_wire_values_are_rejected() {
        let stamp = pb::ProducerStamp { producer: "../x".to_owned(), epoch: 0, sequence: 0, transaction: None };
        assert_eq!(ProducerStamp::try_from(stamp).unwrap_err().code, Code::InvalidArgument);
        assert!(format_from_pb(17).is_err());
        let options = pb::StreamOptions { durability: 9, ..Default::default() };
        assert!(StreamOptions::try_from(options).is_err());
    }
}
