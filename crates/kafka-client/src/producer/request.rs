//! Encodes the body of a Produce request around its record batches. The encoder of `kafka-protocol` would copy them.

use std::collections::BTreeMap;
use std::num::TryFromIntError;

use bytes::{BufMut, Bytes, BytesMut};

/// The first version with varint lengths and tagged fields.
const FLEXIBLE_VERSION: i16 = 9;

/// The fields of a Produce request in versions 3 to 12.
pub(super) struct ProduceBody<'a> {
    pub(super) transactional_id: Option<&'a str>,
    pub(super) acks: i16,
    pub(super) timeout_ms: i32,
    /// The partition number and the parts of each batch, by topic.
    pub(super) topics: BTreeMap<&'a str, Vec<(i32, Vec<Bytes>)>>,
}

impl ProduceBody<'_> {
    /// Returns the consecutive parts of the body.
    pub(super) fn encode(self, version: i16) -> Result<Vec<Bytes>, TryFromIntError> {
        let mut parts = Vec::new();
        let mut out = FieldWriter { bytes: BytesMut::with_capacity(256), is_flexible: version >= FLEXIBLE_VERSION };
        out.text(self.transactional_id)?;
        out.bytes.put_i16(self.acks);
        out.bytes.put_i32(self.timeout_ms);
        out.length(self.topics.len())?;
        for (topic, batches) in self.topics {
            out.text(Some(topic))?;
            out.length(batches.len())?;
            for (partition, batch) in batches {
                out.bytes.put_i32(partition);
                out.length(batch.iter().map(Bytes::len).sum())?;
                parts.push(out.bytes.split().freeze());
                parts.extend(batch);
                out.end_structure();
            }
            out.end_structure();
        }
        out.end_structure();
        parts.push(out.bytes.freeze());
        Ok(parts)
    }
}

struct FieldWriter {
    bytes: BytesMut,
    is_flexible: bool,
}

impl FieldWriter {
    fn text(&mut self, text: Option<&str>) -> Result<(), TryFromIntError> {
        match (text, self.is_flexible) {
            (None, true) => self.bytes.put_u8(0),
            (None, false) => self.bytes.put_i16(-1),
            (Some(text), true) => self.length(text.len())?,
            (Some(text), false) => self.bytes.put_i16(text.len().try_into()?),
        }
        self.bytes.put_slice(text.unwrap_or_default().as_bytes());
        Ok(())
    }

    /// Writes the length of an array or a byte array.
    fn length(&mut self, length: usize) -> Result<(), TryFromIntError> {
        if self.is_flexible {
            let mut rest = u32::try_from(length + 1)?;
            while rest >= 0x80 {
                self.bytes.put_u8(rest as u8 | 0x80);
                rest >>= 7;
            }
            self.bytes.put_u8(rest as u8);
        } else {
            self.bytes.put_i32(length.try_into()?);
        }
        Ok(())
    }

    /// Writes an empty list of tagged fields.
    fn end_structure(&mut self) {
        if self.is_flexible {
            self.bytes.put_u8(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ProduceRequest;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::cluster::topic_name;
    use crate::transactions::transactional;

    #[test]
    fn every_version_matches_the_generated_encoder() {
        let batch = vec![Bytes::from_static(b"header"), Bytes::from(vec![7; 20_000])];
        let partition =
            |index| PartitionProduceData::default().with_index(index).with_records(Some(batch.concat().into()));
        let topic = |name| {
            TopicProduceData::default()
                .with_name(topic_name(name))
                .with_partition_data(vec![partition(0), partition(3)])
        };
        for version in 3..=12 {
            for transactional_id in [None, Some("id")] {
                let request = ProduceRequest::default()
                    .with_transactional_id(transactional_id.map(transactional))
                    .with_acks(-1)
                    .with_timeout_ms(500)
                    .with_topic_data(vec![topic("a"), topic("b")]);
                let mut expected = BytesMut::new();
                request.encode(&mut expected, version).unwrap();
                let topics = ["a", "b"].map(|name| (name, vec![(0, batch.clone()), (3, batch.clone())])).into();
                let body = ProduceBody { transactional_id, acks: -1, timeout_ms: 500, topics };
                assert_eq!(body.encode(version).unwrap().concat(), expected.to_vec(), "version {version}");
            }
        }
    }
}
