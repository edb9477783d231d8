//! The schemas that a reader has fetched. Each is fetched before the first record that names it, and resolved when that record is read.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use weir_dataflow::warnings::SourceWarnings;
use weir_net::outbound::Retry;
use weir_types::{Error, Result};

use super::{Registry, SchemaId, SchemaText, SchemaType};
use crate::format::DecodeError;

/// The cache is cleared above this size, which exceeds the number of schemas in any real subject. Corrupt records can
/// refer to arbitrarily many ids.
const SCHEMAS_MAX: usize = 10_000;

/// How long a replica of the registry may lack a schema that a producer has just registered.
const REPLICATION_DELAY_MAX: Duration = Duration::from_secs(3);

/// Schemas by their ids. `T` is the form in which a format uses them.
pub(in crate::format) struct SchemaCache<T> {
    registry: Registry,
    schema_type: SchemaType,
    io: Handle,
    schemas: HashMap<SchemaId, CachedSchema<T>>,
    /// The running request. It is kept here so that cancelling [`Self::prepare`] loses nothing.
    fetching: Option<Task<Result<Vec<FetchedSchema>>>>,
}

enum CachedSchema<T> {
    /// The registry does not have the schema. It is requested again for each batch that names it.
    Missing,
    Unresolved(Vec<SchemaText>),
    Resolved(T),
}

/// The id of a schema, and the schema if the registry has it.
type FetchedSchema = (SchemaId, Option<Vec<SchemaText>>);

/// Whether the registry has reported an id as missing before.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    Repeated,
}

impl<T> SchemaCache<T> {
    /// Creates an empty cache, whose requests run on `io`.
    pub(in crate::format) fn new(registry: Registry, schema_type: SchemaType, io: &Handle) -> Self {
        Self { registry, schema_type, io: io.clone(), schemas: HashMap::new(), fetching: None }
    }

    /// Sets where the cache reports why [`Self::prepare`] has to wait.
    pub(in crate::format) fn report_to(&self, warnings: &SourceWarnings) {
        super::report_outages(&self.registry, warnings);
    }

    /// Fetches the schemas that are not cached yet. Cancel-safe.
    ///
    /// # Errors
    /// As [`Registry::schema`].
    pub(in crate::format) async fn prepare(&mut self, ids: impl Iterator<Item = SchemaId>) -> Result<()> {
        let is_resumed = self.fetching.is_some();
        self.finish_fetching().await?;
        if self.schemas.len() > SCHEMAS_MAX {
            self.schemas.clear();
        }
        let mut wanted = BTreeMap::new();
        let mut previous = None;
        for id in ids.filter(|id| previous.replace(*id) != Some(*id)) {
            match self.schemas.get(&id) {
                None => wanted.insert(id, Attempt::First),
                // When resuming a cancelled call, the registry has only just reported the schema as missing.
                Some(CachedSchema::Missing) if !is_resumed => wanted.insert(id, Attempt::Repeated),
                Some(_) => None,
            };
        }
        if !wanted.is_empty() {
            self.fetching = Some(Task::new(&self.io, fetch(self.registry.clone(), self.schema_type, wanted)));
        }
        self.finish_fetching().await
    }

    /// Returns a prepared schema. `resolve` is called the first time.
    ///
    /// # Errors
    /// If the registry does not have the schema.
    #[inline]
    pub(in crate::format) fn resolve(
        &mut self,
        id: SchemaId,
        resolve: impl FnOnce(&[SchemaText]) -> T,
    ) -> Result<&mut T, DecodeError> {
        let Some(cached) = self.schemas.get_mut(&id) else {
            return Err(DecodeError::of(format!("schema {id} has not been fetched")).of_table());
        };
        if let CachedSchema::Unresolved(texts) = cached {
            *cached = CachedSchema::Resolved(resolve(texts));
        }
        let CachedSchema::Resolved(schema) = cached else {
            return Err(DecodeError::of(format!("the registry has no schema {id}"))
                .with_hint("Check that this is the registry with which the records were written."));
        };
        Ok(schema)
    }

    async fn finish_fetching(&mut self) -> Result<()> {
        let Some(fetching) = &mut self.fetching else { return Ok(()) };
        let fetched = fetching.done().await;
        self.fetching = None;
        for (id, texts) in fetched?? {
            self.schemas.insert(id, texts.map_or(CachedSchema::Missing, CachedSchema::Unresolved));
        }
        Ok(())
    }
}

/// Fetches schemas. An id that is new to the reader is requested again for a short time before it counts as missing.
async fn fetch(
    registry: Registry,
    schema_type: SchemaType,
    ids: BTreeMap<SchemaId, Attempt>,
) -> Result<Vec<FetchedSchema>> {
    let deadline = Instant::now() + REPLICATION_DELAY_MAX;
    let mut fetched = Vec::with_capacity(ids.len());
    for (id, attempt) in ids {
        let mut retry = Retry::default().until(deadline);
        let mut texts = registry.schema(id, schema_type).await?;
        while texts.is_none() && attempt == Attempt::First && !retry.is_expired() {
            tokio::time::sleep(retry.next_delay()).await;
            texts = registry.schema(id, schema_type).await?;
        }
        fetched.push((id, texts));
    }
    Ok(fetched)
}

/// A request that runs on the I/O runtime. Dropping it aborts the request.
pub(in crate::format) struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    pub(in crate::format) fn new(io: &Handle, work: impl Future<Output = T> + Send + 'static) -> Self {
        Self(io.spawn(work))
    }

    pub(in crate::format) async fn done(&mut self) -> Result<T> {
        (&mut self.0).await.map_err(|error| {
            Error::internal("the schema registry request was interrupted").with_detail(error.to_string())
        })
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
