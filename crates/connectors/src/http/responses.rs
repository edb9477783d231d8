//! Turns the responses to lookups into rows of the table.
//!
//! Invariant: a key has no row only if the service has said so, with an empty result or an ignored status. Any other
//! outcome fails the job, or yields a row whose metadata describes the failure.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BooleanArray, Int32Array, ListBuilder, MapBuilder, RecordBatch, StringArray, StringBuilder, UInt32Array,
};
use arrow::compute::kernels::cmp::not_distinct;
use arrow::compute::kernels::zip::zip;
use arrow::compute::{and, cast, concat_batches, filter_record_batch, is_null, take};
use arrow_schema::{ArrowError, Schema, SchemaRef};
use bytes::Bytes;
use http::{HeaderMap, Response};
use serde_json::Value;
use tokio::runtime::Handle;
use weir_connector_kinds::http::options::{CONTINUE_ON_ERROR, RESPONSE_SIZE};
use weir_connector_kinds::http::{ERROR_STRING, HEADERS_MAP, STATUS_CODE};
use weir_dataflow::lookup::LookupContext;
use weir_dataflow::warnings::SourceWarnings;
use weir_net::outbound::Truncated;
use weir_types::dead_letters::ERROR_MODE;
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};

use super::client::ServiceClient;
use super::internal;
use crate::format;
use crate::format::rows::Decoder;
use crate::lookup::matcher::FETCHED_BYTES_MAX;

/// Decoded responses are combined when they reach this number or this size, which frees their spare capacity.
const PART_RESPONSES: usize = 256;
const PART_BYTES: usize = 8 << 20;

/// The way in which the responses of one table are read.
pub(super) struct ResponseFormat {
    scan: SourceSpec,
    /// The scanned columns that come from a response's body. The keys may be absent there.
    body_schema: SchemaRef,
    /// The scanned column of each key that is sent.
    key_columns: Vec<usize>,
    continues_on_error: bool,
    warnings: SourceWarnings,
    io: Handle,
}

/// The rows of some keys.
pub(super) struct Fetched {
    pub(super) rows: RecordBatch,
    /// The keys, as rows of the batch that is being joined.
    pub(super) requested: Vec<u32>,
    /// The keys whose row describes a failure, and must not be cached.
    pub(super) failed: HashSet<u32>,
}

/// The outcome of one lookup.
struct Outcome {
    key: u32,
    /// The rows of the body, or `None` after a failure or an ignored status.
    rows: Option<RecordBatch>,
    /// The value of `http-completion-state`.
    state: &'static str,
    status: Option<u16>,
    headers: Option<HeaderMap>,
    error: Option<Error>,
}

/// Collects the outcomes of one batch.
pub(super) struct Collector<'a> {
    format: &'a ResponseFormat,
    client: &'a ServiceClient,
    keys: Vec<ArrayRef>,
    decoder: Decoder,
    outcomes: Vec<Outcome>,
    outcome_bytes: usize,
    parts: Vec<Fetched>,
    part_bytes: usize,
}

impl ResponseFormat {
    pub(super) fn new(context: &LookupContext, key_columns: Vec<usize>) -> Result<Self> {
        let mut scan = context.spec.table.clone();
        // A response that became a dead letter would look like a missing row.
        scan.connector.options.remove(ERROR_MODE);
        let fields =
            scan.scan_schema.fields().iter().enumerate().filter(|(index, _)| !scan.metadata.contains_key(index));
        let fields = fields.map(|(index, field)| {
            field.as_ref().clone().with_nullable(field.is_nullable() || key_columns.contains(&index))
        });
        Ok(Self {
            body_schema: Arc::new(Schema::new(fields.collect::<Vec<_>>())),
            continues_on_error: scan.connector.boolean(CONTINUE_ON_ERROR, false)?,
            warnings: context.warnings.clone(),
            io: context.io.clone(),
            key_columns,
            scan,
        })
    }

    /// Starts collecting the outcomes for a batch with these keys.
    pub(super) fn collector<'a>(&'a self, client: &'a ServiceClient, keys: Vec<ArrayRef>) -> Result<Collector<'a>> {
        let decoder = format::decoder(&self.scan.connector, Arc::clone(&self.body_schema), &self.io)?;
        Ok(Collector {
            format: self,
            client,
            keys,
            decoder,
            outcomes: Vec::new(),
            outcome_bytes: 0,
            parts: Vec::new(),
            part_bytes: 0,
        })
    }
}

impl Collector<'_> {
    /// Adds the response for a key, or the reason why there is none.
    pub(super) fn add(&mut self, key: u32, response: Result<Response<Bytes>>) -> Result<()> {
        let ResponseFormat { scan, continues_on_error, warnings, .. } = self.format;
        let status = response.as_ref().ok().map(|response| response.status().as_u16());
        let (state, rows) = match &response {
            Err(error) => {
                let message = format!("a lookup in table {} failed: {}", scan.table, error.message);
                ("EXCEPTION", Err(Error { message, ..error.clone() }))
            }
            Ok(response) => self.read(response),
        };
        let (rows, error) = match rows {
            Ok(rows) => (rows, None),
            Err(error) if *continues_on_error => {
                let warning = format!("lookups in table {} have failed", scan.table);
                warnings.count(&warning, 1, Error::new(Code::Io, &warning).with_detail(&error.message));
                (None, Some(error))
            }
            Err(error) => return Err(error),
        };
        self.outcome_bytes += rows.as_ref().map_or(0, RecordBatch::get_array_memory_size);
        let has_headers = scan.metadata.values().any(|key| key == HEADERS_MAP);
        let headers = response.ok().filter(|_| has_headers).map(|response| response.into_parts().0.headers);
        self.outcomes.push(Outcome { key, rows, state, status, headers, error });
        if self.outcomes.len() >= PART_RESPONSES || self.outcome_bytes >= PART_BYTES {
            self.combine()?;
        }
        Ok(())
    }

    /// Returns the rows of all keys.
    pub(super) fn finish(mut self) -> Result<Vec<Fetched>> {
        self.combine()?;
        Ok(self.parts)
    }

    /// Returns the completion state and the rows of a response.
    fn read(&mut self, response: &Response<Bytes>) -> (&'static str, Result<Option<RecordBatch>>) {
        let status = response.status().as_u16();
        if self.client.settings.ignored_codes.contains(status) {
            return ("IGNORE_STATUS_CODE", Ok(None));
        }
        if !self.client.is_accepted(status) {
            let error = self.client.status_error(response, false);
            let hint =
                "If this status means that the key has no row, add it to 'http.source.lookup.ignored-response-codes'.";
            return ("HTTP_ERROR_STATUS", Err(if matches!(status, 404 | 410) { error.with_hint(hint) } else { error }));
        }
        match self.decode(response) {
            Ok(rows) => ("SUCCESS", Ok(Some(rows))),
            Err(error) => ("UNABLE_TO_DESERIALIZE_RESPONSE", Err(error)),
        }
    }

    fn decode(&mut self, response: &Response<Bytes>) -> Result<RecordBatch> {
        let table = &self.format.scan.table;
        if response.extensions().get::<Truncated>().is_some() {
            let limit = self.client.settings.response_bytes_max;
            return Err(Error::new(
                Code::ResourceExhausted,
                format!("a response of table {table} exceeds {limit} bytes"),
            )
            .with_hint(format!("Raise '{RESPONSE_SIZE}', or request fewer rows for each key.")));
        }
        let body = response.body().trim_ascii();
        let records = (!matches!(body, b"" | b"null")).then_some(body);
        let appended = self.decoder.append(records.into_iter(), |_| format!("a response of table {table}"));
        let decoded = self.decoder.finish()?;
        if appended.is_ok() && decoded.skipped == 0 {
            decoded.count_losses(table, &self.format.warnings);
            return self.without_null_keys(body, decoded.rows);
        }
        // The decoder's own excerpt of the record is not masked, and its hint offers to skip the record.
        let flaw = appended.err().and_then(|error| Some(error.detail?.split("; the record is ").next()?.to_owned()));
        let excerpt = self.client.excerpt(response).unwrap_or_default();
        Err(Error::new(Code::MalformedRecord, format!("a response of table {table} could not be decoded"))
            .with_detail(format!("{}; the response is {excerpt}", flaw.as_deref().unwrap_or("it is malformed")))
            .with_hint(format!("Correct the table's columns, or set '{CONTINUE_ON_ERROR}' = 'true'.")))
    }

    /// Removes the rows that have `null` for a key. They match nothing, whereas a row that omits a key has the requested one.
    fn without_null_keys(&self, body: &[u8], rows: RecordBatch) -> Result<RecordBatch> {
        let ResponseFormat { scan, key_columns, .. } = self.format;
        let keys = key_columns.iter().map(|column| scan.scan_schema.field(*column).name());
        let may_have_nulls = keys.clone().filter_map(|key| rows.column_by_name(key)).any(|key| key.null_count() > 0)
            && body.windows(4).any(|word| word == b"null");
        let objects = match may_have_nulls.then(|| serde_json::from_slice(body)) {
            Some(Ok(Value::Array(objects))) => objects,
            Some(Ok(object)) => vec![object],
            Some(Err(_)) | None => return Ok(rows),
        };
        let has_keys = |object: &Value| keys.clone().all(|key| object.get(key) != Some(&Value::Null));
        let is_kept = BooleanArray::from(Vec::from_iter(objects.iter().filter(|it| it.is_object()).map(has_keys)));
        if is_kept.len() == rows.num_rows() { filter_record_batch(&rows, &is_kept).map_err(internal) } else { Ok(rows) }
    }

    /// Turns the collected outcomes into one batch.
    fn combine(&mut self) -> Result<()> {
        let outcomes = std::mem::take(&mut self.outcomes);
        self.outcome_bytes = 0;
        let rows = self.rows(&outcomes).map_err(internal)?;
        self.part_bytes += rows.get_array_memory_size();
        if self.part_bytes > FETCHED_BYTES_MAX {
            let table = &self.format.scan.table;
            let message =
                format!("the keys of one batch match more than {} MiB of table {table}", FETCHED_BYTES_MAX >> 20);
            return Err(Error::new(Code::ResourceExhausted, message)
                .with_hint("Select fewer columns, or join on a more selective key."));
        }
        let failed = outcomes.iter().filter(|outcome| outcome.error.is_some()).map(|outcome| outcome.key).collect();
        self.parts.push(Fetched { rows, requested: outcomes.iter().map(|outcome| outcome.key).collect(), failed });
        Ok(())
    }

    /// Adds the keys and the metadata to the rows of the bodies.
    fn rows(&self, outcomes: &[Outcome]) -> Result<RecordBatch, ArrowError> {
        let ResponseFormat { scan, body_schema, key_columns, warnings, .. } = self.format;
        let bodies = concat_batches(body_schema, outcomes.iter().filter_map(|outcome| outcome.rows.as_ref()))?;
        let mut body_rows = 0..;
        let mut owners: Vec<&Outcome> = Vec::new();
        let mut indexes: Vec<Option<u32>> = Vec::new();
        for outcome in outcomes {
            match &outcome.rows {
                Some(rows) => indexes.extend(body_rows.by_ref().take(rows.num_rows()).map(Some)),
                None if outcome.error.is_some() || !scan.metadata.is_empty() => indexes.push(None),
                None => {}
            }
            owners.resize(indexes.len(), outcome);
        }
        let indexes = UInt32Array::from(indexes);
        let key_rows: UInt32Array = owners.iter().map(|outcome| outcome.key).collect();
        let mut has_own_key = BooleanArray::from(vec![true; owners.len()]);
        let mut body_columns = bodies.columns().iter();
        let mut columns = Vec::new();
        for (index, field) in scan.scan_schema.fields().iter().enumerate() {
            if let Some(key) = scan.metadata.get(&index) {
                columns.push(cast(&metadata(key, &owners)?, field.data_type())?);
            } else if let Some(values) = body_columns.next() {
                let mut values = take(values, &indexes, None)?;
                if let Some(key) = key_columns.iter().position(|column| *column == index) {
                    let requested = take(&self.keys[key], &key_rows, None)?;
                    values = zip(&is_null(&values)?, &requested, &values)?;
                    has_own_key = and(&has_own_key, &not_distinct(&values, &requested)?)?;
                }
                columns.push(values);
            }
        }
        if has_own_key.false_count() > 0 {
            let message = format!("responses of table {} have rows with other keys, which do not match", scan.table);
            let hint = "If the service changes the key, give the key column a name that the response does not have.";
            warnings.count(&message, has_own_key.false_count() as u64, Error::new(Code::Io, &message).with_hint(hint));
        }
        filter_record_batch(&RecordBatch::try_new(Arc::clone(&scan.scan_schema), columns)?, &has_own_key)
    }
}

/// Returns a metadata column. `owners` has the outcome of each row.
fn metadata(key: &str, owners: &[&Outcome]) -> Result<ArrayRef, ArrowError> {
    let describe = |error: &Error| match &error.detail {
        Some(detail) => format!("{}: {detail}", error.message),
        None => error.message.clone(),
    };
    Ok(match key {
        ERROR_STRING => {
            Arc::new(owners.iter().map(|outcome| outcome.error.as_ref().map(describe)).collect::<StringArray>())
        }
        STATUS_CODE => Arc::new(owners.iter().map(|outcome| outcome.status.map(i32::from)).collect::<Int32Array>()),
        HEADERS_MAP => {
            let mut maps = MapBuilder::new(None, StringBuilder::new(), ListBuilder::new(StringBuilder::new()));
            for headers in owners.iter().map(|outcome| outcome.headers.as_ref()) {
                for (headers, name) in
                    headers.iter().flat_map(|headers| headers.keys().map(move |name| (headers, name)))
                {
                    maps.keys().append_value(name);
                    maps.values().append_value(
                        headers.get_all(name).iter().map(|value| Some(String::from_utf8_lossy(value.as_bytes()))),
                    );
                }
                maps.append(headers.is_some())?;
            }
            Arc::new(maps.finish())
        }
        _ => Arc::new(owners.iter().map(|outcome| Some(outcome.state)).collect::<StringArray>()),
    })
}
