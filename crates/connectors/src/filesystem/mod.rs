//! The filesystem connector for plain or partitioned directories: a source for all formats, and a sink that writes part
//! files.

mod binary;
mod deferred;
mod due_times;
mod fingerprint;
mod folders;
#[cfg(test)]
mod forms;
mod lister;
mod lookup;
mod merge;
mod metadata;
mod open_file;
mod part_files;
#[cfg(test)]
mod partition_tests;
mod partitions;
mod ranges;
mod renames;
#[cfg(test)]
mod rolling_tests;
mod sink;
mod source;
#[cfg(test)]
mod tests;
mod texts;
mod uploads;

use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_dataflow::lookup::LookupContext;
use weir_dataflow::sink::{Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_formats::lines;
use weir_storage::Location;
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Error, Result};

use self::lines::Framing;
use self::sink::FilesystemSink;
use self::source::FilesystemSource;
use crate::Runtime;
use crate::format;
use crate::format::csv::CsvOptions;
use crate::format::csv::header::HeaderCheck;
use crate::format::layout::Layout;
use crate::former_decoding::RecordDecoders;
use crate::lookup::Sender;

/// The runtime of the `filesystem` connector.
pub(crate) struct Files;

#[async_trait(?Send)]
impl Runtime for Files {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(FilesystemSource::new(context)?))
    }

    fn record_decoders(&self, spec: &SourceSpec, io: &Handle) -> Result<Option<RecordDecoders>> {
        // Parquet has no decoder, and no malformed records.
        let values = format::file_decoder(&spec.connector, Layout::new(&spec.scan_schema, &spec.metadata).physical, io);
        Ok(values.ok().map(|values| RecordDecoders { values, keys: None }))
    }

    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(FilesystemSink::new(context)?))
    }

    async fn look_up(&self, context: &LookupContext, changes: &Sender) -> Result<()> {
        lookup::files(context, changes).await
    }
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal("rows do not match the table's schema").with_detail(error.to_string())
}

fn in_file(path: &Location, error: Error) -> Error {
    Error { message: format!("{path}: {}", error.message), ..error }
}

/// How a table's files are read.
#[derive(Clone, Copy, Debug)]
enum Reading {
    /// Text records. CSV files may have a header.
    Texts(Framing, Option<HeaderCheck>),
    /// Length-prefixed records.
    Delimited,
    /// Avro container files.
    Blocks,
    /// Parquet files.
    RowGroups,
}

impl Reading {
    fn new(spec: &ConnectorSpec, columns: usize) -> Result<Self> {
        Ok(match format::name(spec) {
            "csv" => {
                let options = CsvOptions::new(spec)?;
                // In a single-column file, other tools write NULL as an empty line.
                let framing = Framing::Csv { marks: options.marks, has_empty: columns == 1 };
                Self::Texts(framing, options.header())
            }
            "avro" => Self::Blocks,
            "parquet" => Self::RowGroups,
            // In the `raw` format, an empty line is an empty string.
            name if format::is_text(spec) => Self::Texts(Framing::Lines { has_empty: name == "raw" }, None),
            _ => Self::Delimited,
        })
    }
}

/// Returns the file extension for a table's format.
fn extension(spec: &ConnectorSpec) -> &str {
    match format::name(spec) {
        "raw" => "txt",
        name if name.ends_with("json") => "json",
        "avro" => "avro",
        "csv" => "csv",
        "parquet" => "parquet",
        _ => "bin",
    }
}
