//! Reads the records from which the columns of a topic are inferred.

use weir_connector_kinds::kafka::positions::Topics;
use weir_kafka_client::{Client, OffsetAt, Reader, Topic};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use crate::inference::RecordSample;

/// Returns the oldest records of a table's topics. It commits no offsets.
pub(super) async fn read(client: &Client, table: &ConnectorSpec) -> Result<RecordSample> {
    let wanted = Topics::of(table).map_err(|refusal| *refusal.error)?;
    let names: Option<Vec<&str>> = match &wanted {
        Topics::Named(names) => Some(names.iter().map(String::as_str).collect()),
        Topics::Matching(_) => None,
    };
    let is_wanted = wanted.matcher()?;
    let topics = client.confirmed_topics(names.as_deref(), &is_wanted).await?;
    let partitions: Vec<_> = topics.iter().flat_map(Topic::partitions).collect();
    let ends = client.offsets(&partitions, OffsetAt::HighWatermark).await?;
    let mut starts = Vec::from_iter(client.offsets(&partitions, OffsetAt::Earliest).await?);
    starts.retain(|(partition, start)| ends.get(partition).is_some_and(|end| end > start));
    let mut sample = RecordSample::of(&mut starts);
    for (partition, start) in starts {
        let mut reader = Reader::new(client);
        reader.add(partition, start);
        sample.begin_partition();
        while !sample.is_partition_full() {
            let batch = reader.next().await?;
            sample.extend(batch.records().map(|record| record.value.unwrap_or_default()));
            if batch.next_offset >= batch.ends.readable {
                break;
            }
        }
    }
    Ok(sample)
}
