//! The `iceberg` connector. The `weir-iceberg` crate reads and writes the tables.

mod sink;
mod source;

use weir_dataflow::sink::{Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_types::Result;

use crate::Runtime;

pub(crate) struct Iceberg;

impl Runtime for Iceberg {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(source::IcebergSource::new(context)?))
    }

    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(sink::IcebergSink::new(context)))
    }

    /// A transaction has only the last change of each key.
    fn defers_deletes(&self) -> bool {
        true
    }
}
