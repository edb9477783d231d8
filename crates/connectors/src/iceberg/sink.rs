//! Stages the rows of a subtask as files, which the JobManager commits.

use std::task::{Context, Poll};

use arrow::array::BooleanArray;
use async_trait::async_trait;
use weir_connector_control::Handle;
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::sink::{Prepared, Sink, SinkContext};
use weir_iceberg::{Author, TableHandle, TableWriter, WriterId};
use weir_types::ids::{BarrierId, SnapshotId};
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::{Barrier, SnapshotKind};
use weir_types::{Error, Result};

use crate::writer::{Blocking, BlockingOutput, Writer};

pub(super) struct IcebergSink(Writer<Piece>);

enum Piece {
    Rows(Batch),
    /// The next barrier is that of a savepoint.
    Savepoint(SnapshotId),
}

impl IcebergSink {
    pub(super) fn new(context: &SinkContext) -> Self {
        let output = TableOutput { context: context.clone(), writer: None, savepoint: None };
        Self(Writer::new(&context.io, context.debloat, Blocking::new(output)))
    }
}

#[async_trait(?Send)]
impl Sink for IcebergSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        self.0.write(Piece::Rows(batch.clone()), batch.bytes())
    }

    async fn ready(&mut self) -> Result<()> {
        self.0.ready().await
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.0.poll_broken(cx)
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        if barrier.kind == SnapshotKind::Savepoint {
            self.0.write(Piece::Savepoint(barrier.snapshot.clone()), 0)?;
        }
        Ok(Box::pin(self.0.prepare(barrier.id)))
    }

    fn committed(&mut self, barrier: BarrierId) {
        self.0.committed(barrier);
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.0.prepare(END_OF_INPUT).await
    }
}

struct TableOutput {
    context: SinkContext,
    writer: Option<TableWriter>,
    savepoint: Option<SnapshotId>,
}

impl TableOutput {
    fn writer(&mut self) -> Result<&mut TableWriter> {
        self.writer.as_mut().ok_or_else(|| Error::internal("the sink has not started"))
    }
}

impl BlockingOutput for TableOutput {
    type Piece = Piece;

    fn start(&mut self) -> Result<()> {
        let SinkContext { spec, schema, job, uid, attempt, subtask, .. } = &self.context;
        let author = Author { writer: WriterId::new(job, uid), attempt: *attempt, subtask: *subtask };
        let table = TableHandle::new(&spec.connector)?.load()?;
        self.writer = Some(TableWriter::new(table, author, schema, &spec.primary_key)?);
        Ok(())
    }

    fn write(&mut self, piece: Piece) -> Result<()> {
        match piece {
            Piece::Rows(Batch { rows, ops }) => {
                let is_retraction = |op: &u8| [RowOp::Delete as u8, RowOp::UpdateBefore as u8].contains(op);
                let is_deleted = ops.map(|ops| BooleanArray::from(Vec::from_iter(ops.iter().map(is_retraction))));
                self.writer()?.write(rows, is_deleted)
            }
            Piece::Savepoint(id) => {
                self.savepoint = Some(id);
                Ok(())
            }
        }
    }

    fn prepare(&mut self, at: BarrierId) -> Result<Option<String>> {
        let savepoint = self.savepoint.take();
        self.writer()?.prepare(savepoint, at == END_OF_INPUT)?.map(|staged| staged.encode()).transpose()
    }
}
