//! Reads the records from which the columns of a stream are inferred.

use weir_store_client::{Reader, ReaderOptions, StoreClient};
use weir_types::Result;
use weir_types::store::Isolation;
use weir_types::stream::{StreamCut, StreamName};

use crate::inference::RecordSample;

/// Returns the oldest committed records of a stream. An Arrow stream has none.
pub(super) async fn read(store: &StoreClient, stream: &StreamName) -> Result<RecordSample> {
    let info = store.describe_stream(stream).await?;
    let ends = info.readable_ends(Isolation::default());
    let ranges =
        info.partitions.iter().filter_map(|known| Some((known.partition, known.head, ends.get(known.partition)?)));
    let mut ranges: Vec<_> =
        ranges.filter(|(_, head, end)| head < end && info.options.arrow_schema.is_none()).collect();
    let mut sample = RecordSample::of(&mut ranges);
    for (partition, head, end) in ranges {
        let cut = |offset| StreamCut([(partition, offset)].into());
        let options = ReaderOptions { until: Some(cut(end)), ..ReaderOptions::default() };
        let mut reader = Reader::open(store, stream, cut(head), options);
        sample.begin_partition();
        while !sample.is_partition_full()
            && let Some(block) = reader.next().await?
        {
            sample.extend(block.records()?.map(|record| record.value));
        }
    }
    Ok(sample)
}
