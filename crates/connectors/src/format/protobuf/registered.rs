//! The payloads of the format `proto-registry`. Each record is decoded with its writer's schema, whose fields are matched to the
//! columns by name.

use std::sync::Arc;

use arrow_schema::{Fields, SchemaRef};
use async_trait::async_trait;
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};
use tokio::runtime::Handle;
use weir_dataflow::element::RowOp;
use weir_formats::protobuf::{find_message, registered_file, select_message, texts_to_register};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::super::registry::frame::Frame;
use super::super::registry::{
    self, FramedEncoder, FramedReader, PayloadEncoder, PayloadReader, Registry, SchemaText, Task, WriterSchemas, unfit,
};
use super::super::rows::{Decoder, Rows};
use super::super::{DecodeError, ignore_option};
use super::read::{Matching, Message};
use super::versions::Versions;
use super::{ProtobufEncoder, confluent, derived, schema};

const CLASS: &str = "message-class-name";

/// The maximum number of plans that are cached per schema.
const PLANS_MAX: usize = 256;

const UNKNOWN_COLUMN: &str = "columns are read as NULL because the Protobuf schema has no fields with their names; check their \
    spelling and letter case";

/// Creates a decoder for a table's records.
///
/// # Errors
/// `INVALID_ARGUMENT` for invalid options.
pub(in super::super) fn decoder(spec: &ConnectorSpec, columns: SchemaRef, io: &Handle) -> Result<Decoder> {
    let options = registry::options(spec)?;
    let own = schema::pool(spec)?;
    let class = full_name(options.text(CLASS), own.as_ref())?;
    let subjects = options.subjects().into_iter().map(str::to_owned).collect();
    let source =
        VersionSource { registry: Registry::new(spec, options.format)?, subjects, columns: columns.fields().clone() };
    let payloads = Payloads {
        class,
        defaults: spec.boolean("proto-registry.read-default-values", false)?,
        source: own.is_none().then_some(source),
        versions: own.map(Versions::of).unwrap_or_default(),
        fetching: None,
        io: io.clone(),
    };
    Decoder::new(spec, Some(&ignore_option(spec)), columns, FramedReader::new(spec, io, payloads)?)
}

/// Creates an encoder for a table's rows.
///
/// # Errors
/// As [`FramedEncoder::new`].
pub(in super::super) fn encoder(spec: &ConnectorSpec, columns: &SchemaRef, io: &Handle) -> Result<FramedEncoder> {
    let pool = schema::pool(spec)?;
    let class = schema::option(spec, CLASS);
    let file = pool.and_then(|pool| pool.files().last());
    let explicit = file.map(|file| select_message(&file, class, &names(columns))).transpose()?;
    let class = explicit.as_ref().map(MessageDescriptor::full_name).or(class).map(str::to_owned);
    FramedEncoder::new(spec, io, ProtobufSchemas { spec: spec.clone(), columns: Arc::clone(columns), explicit, class })
}

fn names(columns: &SchemaRef) -> Vec<&str> {
    columns.fields().iter().map(|column| column.name().as_str()).collect()
}

/// Resolves the name of a Java class, which depends on a file name that a registry does not keep.
fn full_name(class: Option<&str>, own: Option<&DescriptorPool>) -> Result<Option<String>> {
    Ok(match (class, own) {
        (Some(class), Some(pool)) => Some(find_message(pool, class)?.full_name().to_owned()),
        _ => class.map(str::to_owned),
    })
}

struct Payloads {
    /// The only message type that the table reads.
    class: Option<String>,
    defaults: bool,
    versions: Versions,
    /// Present until the request for `versions` starts.
    source: Option<VersionSource>,
    fetching: Option<Task<Versions>>,
    io: Handle,
}

struct VersionSource {
    registry: Registry,
    subjects: Vec<String>,
    columns: Fields,
}

struct WriterSchema {
    file: FileDescriptor,
    /// The plan for each encoded list of message indexes.
    plans: Vec<(Vec<u8>, Result<Message, DecodeError>)>,
}

#[async_trait(?Send)]
impl PayloadReader for Payloads {
    type Schema = WriterSchema;

    async fn prepare(&mut self) -> Result<()> {
        if let Some(VersionSource { registry, subjects, columns }) = self.source.take() {
            self.fetching =
                (!subjects.is_empty()).then(|| Task::new(&self.io, Versions::fetch(registry, subjects, columns)));
        }
        if let Some(fetching) = &mut self.fetching {
            let versions = fetching.done().await;
            self.fetching = None;
            self.versions = versions?;
        }
        Ok(())
    }

    fn resolve(&mut self, texts: &[SchemaText], _rows: &mut Rows) -> Result<WriterSchema, DecodeError> {
        let file = registered_file(texts, None).map_err(|error| {
            DecodeError::of(format!("the schema cannot be compiled: {error}"))
                .with_hint("The writer must register a valid schema, with a reference for each import.")
        })?;
        Ok(WriterSchema { file, plans: Vec::new() })
    }

    fn read(&mut self, schema: &mut WriterSchema, frame: &Frame<'_>, rows: &mut Rows) -> Result<(), DecodeError> {
        let place = schema.plans.iter().position(|(indexes, _)| indexes == frame.indexes.0).unwrap_or_else(|| {
            schema.plans.truncate(PLANS_MAX - 1);
            schema.plans.push((frame.indexes.0.to_vec(), self.plan(&schema.file, frame, rows)));
            schema.plans.len() - 1
        });
        let plan = schema.plans[place].1.as_ref().map_err(Clone::clone)?;
        let at = rows.len();
        plan.read(frame.payload, &mut rows.columns.all, at, &mut rows.misfits)?;
        rows.end(RowOp::Insert)
    }
}

impl Payloads {
    #[cold]
    fn plan(&self, file: &FileDescriptor, frame: &Frame<'_>, rows: &mut Rows) -> Result<Message, DecodeError> {
        let id = frame.id;
        let candidates = confluent::messages_at(file, frame.indexes);
        let Some(writer) = candidates.first() else {
            let indexes = Vec::from_iter(frame.indexes.iter());
            return Err(DecodeError::of(format!("schema {id} of the registry has no message {indexes:?}")));
        };
        if let Some(class) = &self.class
            && !find_message(file.parent_pool(), class).is_ok_and(|wanted| candidates.contains(&wanted))
        {
            return Err(DecodeError::of(format!(
                "the record is a {} of schema {id}, not a {class}",
                writer.full_name()
            ))
            .with_hint("To skip the records of other types, set 'proto-registry.ignore-parse-errors' = 'true'."));
        }
        if let [one, other] = &candidates[..] {
            let reason = format!(
                "the record is a {} or a {}, depending on whether its serializer counts map entries",
                one.full_name(),
                other.full_name()
            );
            let hint = "Read it with 'format' = 'protobuf', and list its indexes in 'protobuf.confluent.schema-ids'.";
            return Err(unfit(DecodeError::of(reason).with_hint(hint), id));
        }
        let plan = Message::new(
            writer,
            &rows.columns.all,
            Matching { defaults: self.defaults, versions: Some(&self.versions) },
        );
        if self.versions.has_unknown_column.take() {
            rows.warn_once(UNKNOWN_COLUMN);
        }
        plan.map_err(|flaw| unfit(flaw, id))
    }
}

struct ProtobufSchemas {
    spec: ConnectorSpec,
    columns: SchemaRef,
    /// The message in the table's options.
    explicit: Option<MessageDescriptor>,
    class: Option<String>,
}

impl ProtobufSchemas {
    /// Returns the message of a registered schema as which rows are written.
    fn message(&self, texts: &[SchemaText]) -> Result<MessageDescriptor> {
        let own = self.explicit.as_ref().map(MessageDescriptor::parent_pool);
        let file = registered_file(texts, own)
            .map_err(|error| Error::invalid("a schema of the registry cannot be compiled").with_detail(error))?;
        let message = select_message(&file, self.class.as_deref(), &names(&self.columns))?;
        if message.parent_file() != file {
            return Err(Error::invalid(format!("the schema only imports message {}", message.full_name())));
        }
        Ok(message)
    }

    /// Returns the latest schema with the columns that it lacks. If it has them all, the result is empty: there is nothing to
    /// register, so the sink writes with the latest schema.
    fn evolve(&self, latest: &[SchemaText]) -> Result<Vec<SchemaText>> {
        let mut message = self.message(latest)?;
        let mut texts = Vec::new();
        if let Some((main, imports)) = latest.split_last()
            && let Some(text) = derived::evolved(&main.text, &message, self.columns.fields())?
        {
            texts = [imports, &[SchemaText { text, ..main.clone() }]].concat();
            let file = registered_file(&texts, None).map_err(derived::cannot_evolve)?;
            message = find_message(file.parent_pool(), message.full_name())?;
        }
        // This check precedes the registration, so that a table which cannot be written leaves no version behind.
        ProtobufEncoder::of(&self.spec, &message, &self.columns).map_err(|error| {
            error.with_hint(
                "A sink does not change the fields of the subject's latest schema. Declare columns that fit them, or give a \
                 new version in 'proto-registry.schema'.",
            )
        })?;
        Ok(texts)
    }
}

impl WriterSchemas for ProtobufSchemas {
    fn evolves_latest(&self) -> bool {
        self.explicit.is_none()
    }

    fn own(&self, latest: Option<&[SchemaText]>) -> Result<Vec<SchemaText>> {
        let file = match (&self.explicit, latest) {
            (Some(message), _) => message.parent_file(),
            (None, Some(latest)) => return self.evolve(latest),
            (None, None) => derived::file(self.columns.fields(), self.class.as_deref())?,
        };
        texts_to_register(&file).map_err(|reason| {
            Error::new(Code::Unsupported, "the Protobuf schema cannot be registered")
                .with_detail(reason)
                .with_hint("Register it with another tool, and set 'proto-registry.use.latest.version' = 'true'.")
        })
    }

    fn encoder(&self, texts: &[SchemaText]) -> Result<PayloadEncoder> {
        let message = self.message(texts)?;
        let encoder = ProtobufEncoder::of(&self.spec, &message, &self.columns)?;
        Ok(PayloadEncoder { encoder: Box::new(encoder), indexes: confluent::indexes_of(&message) })
    }
}
