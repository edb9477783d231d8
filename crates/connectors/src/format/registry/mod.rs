//! The parts that all formats with a schema registry share: the framing of records, the cache of a source's schemas, and the
//! choice of a sink's schema. A format adds only the decoding and encoding of payloads.

mod cache;
pub(super) mod frame;
#[cfg(test)]
pub(super) mod mock;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub(super) use weir_connector_control::schema_registry::{Registry, SchemaId};
pub(super) use weir_connector_kinds::formats::{RegistryOptions, SchemaType};
use weir_dataflow::warnings::SourceWarnings;
pub(super) use weir_formats::SchemaText;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

pub(super) use self::cache::{SchemaCache, Task};
pub(super) use self::reader::{FramedReader, PayloadReader, unfit};
pub(super) use self::writer::{FramedEncoder, PayloadEncoder, WriterSchemas};

/// Returns the checked options of a table whose format uses a registry.
///
/// # Errors
/// `INVALID_ARGUMENT` for options that contradict each other.
pub(super) fn options(spec: &ConnectorSpec) -> Result<RegistryOptions<'_>> {
    let options = RegistryOptions::of(spec).ok_or_else(|| Error::internal("the format uses no schema registry"))?;
    options.check().map(|()| options)
}

/// Raises a warning for as long as requests to a registry have to be repeated.
fn report_outages(registry: &Registry, warnings: &SourceWarnings) {
    const WARNING: &str = "the schema registry is unavailable, and the job waits for it";
    registry.observe(|| {
        let warnings = warnings.clone();
        Box::new(move |failure| match failure {
            Some(cause) => warnings.raise(WARNING, Error::new(Code::Io, WARNING).with_detail(cause.to_string())),
            None => warnings.clear(WARNING),
        })
    });
}
