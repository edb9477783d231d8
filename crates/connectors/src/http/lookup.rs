//! Sends one request for each distinct key of a lookup join that is not cached.
//!
//! The requests of a batch run concurrently on the I/O runtime. Batches start theirs in order, so that the first batch,
//! for which all output waits, has the whole capacity.

use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use weir_connector_kinds::http::RequestTemplate;
use weir_connector_kinds::http::options::REQUEST_FORMAT_PREFIX;
use weir_connector_kinds::jdbc::pushdown::Pushdown;
use weir_dataflow::lookup::{LookupClient, LookupContext};
use weir_dataflow::write_lease::WriteLease;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::client::ServiceClient;
use super::request::{JsonValues, Request, Target};
use super::responses::{Fetched, ResponseFormat};
use super::{internal, refused};
use crate::lookup::matcher::Matcher;

pub(super) struct HttpLookup {
    io: Handle,
    service: Arc<Service>,
    matcher: Rc<Matcher>,
    /// The options with which keys are encoded.
    key_format: ConnectorSpec,
}

/// The state that the batches of one subtask share.
struct Service {
    client: ServiceClient,
    template: RequestTemplate,
    format: ResponseFormat,
    /// Held by the batch that is starting its requests.
    turn: Mutex<()>,
    /// A request keeps its permit while it waits for a retry, so an outage does not multiply the requests.
    permits: Arc<Semaphore>,
}

impl HttpLookup {
    pub(super) fn new(context: LookupContext) -> Result<Self> {
        let scan = &context.spec.table;
        let join_keys = Pushdown::of(&scan.connector).lookup_keys;
        let names: Vec<&str> = join_keys.iter().map(|(_, name)| name.as_str()).collect();
        let template = RequestTemplate::of(&scan.connector, &names).map_err(refused)?;
        // The join itself compares the keys that are not sent.
        let sent_key = |column: &String| {
            let key = join_keys.iter().find(|(key, name)| name == column && *key < context.spec.keys.len())?;
            Some((key.0, scan.scan_schema.index_of(column).ok()?))
        };
        let keys: Option<Vec<_>> = template.columns.iter().map(sent_key).collect();
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
            Error::invalid(format!("the requests of table {} contain no key of the lookup join", scan.table))
                .with_hint("Add a placeholder such as {{column}} to the URL or the body template.")
        })?;
        let client = ServiceClient::new(
            &scan.table,
            &scan.connector,
            &template,
            context.warnings.clone(),
            WriteLease::default(),
        )?;
        let options = scan.connector.options.iter();
        let options = options
            .filter_map(|(key, value)| Some((key.strip_prefix(REQUEST_FORMAT_PREFIX)?.to_owned(), value.clone())));
        let service = Service {
            format: ResponseFormat::new(&context, keys.iter().map(|(_, column)| *column).collect())?,
            turn: Mutex::new(()),
            permits: Arc::new(Semaphore::new(client.settings.concurrency)),
            client,
            template,
        };
        Ok(Self {
            service: Arc::new(service),
            matcher: Rc::new(Matcher::new(scan, keys)?),
            key_format: ConnectorSpec { options: options.collect(), ..scan.connector.clone() },
            io: context.io,
        })
    }
}

impl LookupClient for HttpLookup {
    fn fetch(&mut self, keys: &[ArrayRef]) -> Result<LocalBoxFuture<'static, Result<RecordBatch>>> {
        let matcher = Rc::clone(&self.matcher);
        let mut search = matcher.search(keys)?;
        let mut requests = None;
        if !search.missing.is_empty() {
            let values = JsonValues::encode(&self.key_format, search.columns.iter())?;
            let fetching =
                Arc::clone(&self.service).fetch(search.columns.clone(), values, std::mem::take(&mut search.missing));
            requests = Some(AbortOnDropHandle::new(self.io.spawn(fetching)));
        }
        Ok(Box::pin(async move {
            if let Some(requests) = requests {
                for Fetched { rows, requested, failed } in requests.await.map_err(internal)?? {
                    matcher.assign(&mut search, &rows, &requested, |key| !failed.contains(&key))?;
                }
            }
            matcher.finish(&search)
        }))
    }

    /// The second half keeps the requests going while the first batch waits for its slowest response.
    fn concurrent_keys(&self) -> usize {
        2 * self.service.client.settings.concurrency
    }

    fn memory_bytes(&self) -> u64 {
        self.matcher.memory_bytes()
    }
}

impl Service {
    /// Looks up the keys in the rows `missing` of `keys`, whose JSON values are `values`.
    async fn fetch(
        self: Arc<Self>,
        keys: Vec<ArrayRef>,
        values: JsonValues,
        missing: Vec<u32>,
    ) -> Result<Vec<Fetched>> {
        let turn = self.turn.lock().await;
        self.client.start().await?;
        let mut results = self.format.collector(&self.client, keys)?;
        let mut requests = JoinSet::new();
        for key in missing {
            let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(internal)?;
            while let Some(ended) = requests.try_join_next() {
                let (key, outcome) = ended.map_err(internal)?;
                results.add(key, outcome)?;
            }
            let request = self.request(&values.row(key as usize).collect::<Vec<_>>());
            let service = Arc::clone(&self);
            requests.spawn(async move {
                let outcome = service.send(request).await;
                drop(permit);
                (key, outcome)
            });
        }
        drop(turn);
        while let Some(ended) = requests.join_next().await {
            let (key, outcome) = ended.map_err(internal)?;
            results.add(key, outcome)?;
        }
        results.finish()
    }

    async fn send(&self, request: Result<Request>) -> Result<Response<Bytes>> {
        self.client.send(&request?).await
    }

    fn request(&self, values: &[&str]) -> Result<Request> {
        let mut target = Target::of(&self.template, values)?;
        let Some(body) = &self.template.body else { return Ok(Request { target, body: Bytes::new() }) };
        target.headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
        Ok(Request { target, body: body.render(values)?.into() })
    }
}
