//! Converts the records of which jobs have written which sinks.

use weir_coordination::metadata::{SinkWriter, Writers, WrittenSinks};
use weir_proto::pb::client::v1 as client;
use weir_types::Result;
use weir_types::ids::JobId;
use weir_types::time::Millis;

use super::required;
use crate::pb;

/// Returns the wire form of a job's sinks.
pub fn sinks_to_pb(sinks: WrittenSinks) -> Vec<client::WrittenSink> {
    sinks
        .into_iter()
        .map(|(dataset, sources)| client::WrittenSink { dataset, sources: Vec::from_iter(sources) })
        .collect()
}

/// Returns the wire form of the record for a job name.
pub fn writer_to_pb(name: String, writer: SinkWriter) -> client::SinkWriter {
    let SinkWriter { job, submitted_at, sinks, is_applied, finished_digest } = writer;
    client::SinkWriter {
        name,
        job_id: job.to_string(),
        submitted_at_ms: submitted_at.0,
        sinks: sinks_to_pb(sinks),
        is_applied,
        finished_digest,
        ..client::SinkWriter::default()
    }
}

pub(super) fn writers_to_pb(writers: &Writers) -> Vec<pb::SinkWriter> {
    let mut stored = Vec::new();
    for (namespace, names) in writers {
        let records = names.iter().map(|(name, writer)| writer_to_pb(name.clone(), writer.clone()));
        stored.extend(records.map(|writer| pb::SinkWriter { namespace: namespace.clone(), writer: Some(writer) }));
    }
    stored
}

pub(super) fn writers_from_pb(stored: Vec<pb::SinkWriter>) -> Result<Writers> {
    let mut writers = Writers::new();
    for pb::SinkWriter { namespace, writer } in stored {
        let writer = required("writer", writer)?;
        let record = SinkWriter {
            job: JobId::new(writer.job_id)?,
            submitted_at: Millis(writer.submitted_at_ms),
            sinks: writer.sinks.into_iter().map(|sink| (sink.dataset, sink.sources.into_iter().collect())).collect(),
            is_applied: writer.is_applied,
            finished_digest: writer.finished_digest,
        };
        writers.entry(namespace).or_default().insert(writer.name, record);
    }
    Ok(writers)
}

#[cfg(test)]
mod tests {
    use weir_coordination::metadata::State;

    use super::*;
    use crate::state::{decode_state, encode_state};

    #[test]
    fn writers_survive_a_snapshot_of_the_log() {
        let writer = SinkWriter {
            job: JobId::new("1").unwrap(),
            submitted_at: Millis(7),
            sinks: [("topic out".to_owned(), ["topic in".to_owned()].into())].into(),
            is_applied: true,
            finished_digest: Some("digest".to_owned()),
        };
        let writers = [("shop".to_owned(), [("backfill".to_owned(), writer)].into())].into();
        let state = State { writers, ..State::default() };
        assert_eq!(decode_state(&encode_state(&state)).unwrap(), state);
    }
}
