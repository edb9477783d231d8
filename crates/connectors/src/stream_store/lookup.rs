//! Reads a stream as the table of a lookup join.

use weir_connector_kinds::stream_store::stream;
use weir_dataflow::lookup::{Change, LookupContext};
use weir_net::outbound::Retry;
use weir_store_client::StoreClient;
use weir_types::store::PartitionInfo;
use weir_types::stream::Offset;
use weir_types::{Result, splits};

use crate::lookup::{Reader, Sender, load};

/// Loads a stream up to its current end, and then sends the rows that are appended to it.
pub(super) async fn follow(context: &LookupContext, sender: &Sender) -> Result<()> {
    let name = stream(&context.spec.table.connector)?;
    let client = StoreClient::of(&context.store_address)?;
    let describe = async || Retry::default().run(|| client.describe_stream(&name)).await;
    let split = |from: Offset, info: &PartitionInfo, end| splits::stream_partition(info.partition, from, end);
    let (info, table) = loop {
        let info = describe().await?;
        let until_now = info.partitions.iter().map(|info| split(info.head, info, Some(info.stable_end))).collect();
        let table = load(context, until_now, sender).await?;
        // No pin protects this read, so compaction may have replaced a row by one that lies beyond its end.
        let is_whole = |(old, new): (&PartitionInfo, &PartitionInfo)| new.compacted_before <= old.stable_end;
        if !info.options.retention.compact || info.partitions.iter().zip(&describe().await?.partitions).all(is_whole) {
            break (info, table);
        }
    };
    if sender.send(Ok(Change::Read(Box::new(table)))).await.is_err() {
        return Ok(());
    }
    let from_now = info.partitions.iter().map(|info| split(info.stable_end, info, None)).collect();
    let mut reader = Reader::new(context, from_now)?;
    while let Some(rows) = reader.next().await? {
        if sender.send(Ok(Change::Added(rows))).await.is_err() {
            break;
        }
    }
    Ok(())
}
