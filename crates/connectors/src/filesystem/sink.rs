//! The filesystem sink, which writes part files to a directory or to its partition directories.
//!
//! A subtask writes hidden files. At a barrier, it syncs them, renames them to hidden names that include the barrier,
//! and starts new files. The JobManager makes files visible once a snapshot that covers them completes. It deletes
//! files that were never prepared, or that were prepared after the snapshot that the job resumes from
//! ([`weir_connector_control::filesystem::parts`]). Every row appears exactly once, and no partial line is ever
//! visible.
//!
//! With a partition-commit policy, a subtask also records each partition's due time and, at every barrier, its own
//! clock. The JobManager writes the success files as part of the same commit
//! ([`weir_connector_control::filesystem::staged`]).

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{SystemTime, UNIX_EPOCH};

use arrow_schema::SchemaRef;
use async_trait::async_trait;
use weir_dataflow::element::{Batch, Watermark};
use weir_dataflow::sink::{Prepared, Sink, SinkContext};
use weir_types::ids::BarrierId;
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::{Barrier, BarrierPurpose};
use weir_types::{Error, Result};

use super::due_times::DueTimes;
use super::part_files::{Boundary, PartFiles, Piece};
use super::partitions::{Partition, Partitions};
use crate::changes::ChangeEncoding;
use crate::format::{self, Encode, Records};
use crate::writer::{Blocking, Writer};

/// Writes rows to part files.
pub(super) struct FilesystemSink {
    table: String,
    written: ChangeEncoding,
    partitions: Partitions,
    /// The indices of the columns that are stored in the files.
    stored: Vec<usize>,
    encoder: Box<dyn Encode>,
    watermark: Watermark,
    /// The reading of the partition-commit clock at the previous barrier.
    last_clock_ms: Option<i64>,
    due_times: DueTimes,
    writer: Writer<Piece>,
}

impl FilesystemSink {
    pub(super) fn new(context: &SinkContext) -> Result<Self> {
        let partitions = Partitions::of(&context.spec)?;
        let is_stored = |column: &usize| !context.spec.metadata.contains_key(column);
        let stored: Vec<usize> = (0..context.schema.fields().len()).filter(is_stored).collect();
        let schema: SchemaRef = Arc::new(context.schema.project(&stored).map_err(super::failed)?);
        let mark = partitions.completion().map(|completion| completion.mark.clone());
        let (encoder, framing) = format::file_encoder(&context.spec.connector, &schema, &context.io)?;
        let files = PartFiles::new(context, super::extension(&context.spec.connector), mark, framing)?;
        Ok(Self {
            table: context.spec.table.clone(),
            written: ChangeEncoding::of(&context.spec.connector),
            last_clock_ms: None,
            due_times: DueTimes::new(now_ms(), partitions.completion().map_or(0, |completion| completion.delay_ms)),
            partitions,
            stored,
            encoder,
            watermark: Watermark::MIN,
            writer: Writer::new(&context.io, context.debloat, Blocking::new(files)),
        })
    }

    /// Sends the properties of a barrier to the file writer. Called before files are prepared.
    fn announce_barrier(&mut self, rolls_all: bool) -> Result<()> {
        let (clock_ms, may_complete) = match self.partitions.completion() {
            None => (None, false),
            // At the end of all input every partition is complete.
            Some(_) if self.watermark == Watermark::MAX => (Some(i64::MAX), true),
            Some(completion) if completion.is_by_event_time() => {
                let clock_ms = (self.watermark > Watermark::MIN).then_some(self.watermark.0);
                (clock_ms, clock_ms != self.last_clock_ms)
            }
            Some(_) => {
                let now_ms = now_ms();
                (Some(now_ms), self.due_times.is_due(now_ms))
            }
        };
        self.last_clock_ms = clock_ms;
        self.writer.write(Piece::Boundary(Boundary { clock_ms, may_complete, rolls_all }), 0)
    }
}

fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    i64::try_from(now).unwrap_or(i64::MAX)
}

#[async_trait(?Send)]
impl Sink for FilesystemSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let by_clock = self.partitions.completion().is_some_and(|completion| !completion.is_by_event_time());
        let mut texts: Vec<(Arc<Partition>, Records)> = Vec::new();
        for (partition, batch) in self.partitions.divide(batch)? {
            let stored = batch.rows.project(&self.stored).map_err(super::failed)?;
            let rows = self.written.rows(&self.table, &batch, stored)?;
            let known = texts.iter().position(|(known, _)| Arc::ptr_eq(known, &partition));
            let place = known.unwrap_or_else(|| {
                texts.push((partition, Records::default()));
                texts.len() - 1
            });
            self.encoder.encode(&rows, &mut texts[place].1)?;
        }
        for (partition, records) in texts {
            let bytes = records.size();
            let due_ms = partition.due_ms.map(|due_ms| if by_clock { now_ms().saturating_add(due_ms) } else { due_ms });
            due_ms.filter(|_| by_clock).into_iter().for_each(|due_ms| self.due_times.add(due_ms));
            self.writer.write(Piece::Records { partition, due_ms, records }, bytes)?;
        }
        Ok(())
    }

    async fn ready(&mut self) -> Result<()> {
        self.encoder.ready().await?;
        self.writer.ready().await
    }

    fn advance(&mut self, watermark: Watermark) {
        self.watermark = watermark;
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.writer.poll_broken(cx)
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        // Another job or another version of this one may continue from a savepoint or a stop.
        self.announce_barrier(barrier.purpose() != BarrierPurpose::Checkpoint)?;
        Ok(Box::pin(self.writer.prepare(barrier.id)))
    }

    fn committed(&mut self, barrier: BarrierId) {
        self.writer.committed(barrier);
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.announce_barrier(true)?;
        self.writer.prepare(END_OF_INPUT).await
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}
