//! The Nexmark suite: its statements with all variables substituted, and the expected result of each query.
//!
//! DataFusion computes the expected results in batch mode over the same events, with its own parser, planner, functions
//! and operators. The only code under test that takes part is the generator, which just produces the input.
//!
//! Event times are at least one millisecond apart, so ordering by time has no ties.

mod expected;

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StructArray};
use arrow::compute::{cast, concat_batches, filter_record_batch, kernels::cmp::eq};
use arrow::datatypes::Int32Type;
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use datafusion::prelude::{SessionConfig, SessionContext};
use weir_connector_kinds::nexmark;
use weir_connectors::Connectors;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::read_schedule::ReadSchedule;
use weir_dataflow::source::{SourceContext, SourceEvent};
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Error, Result};

pub use expected::{Expected, QUERIES, Query, Times};

use crate::rows::{cast_to, failed};

/// The statements that declare the tables.
pub const TABLES: &str = include_str!("../../benches/nexmark/tables.sql");

/// The generator's default start time: 2015-07-15.
pub const BASE_TIME_MS: u64 = 1_436_918_400_000;

/// The values for the variables in the Nexmark statements.
#[derive(Clone, Debug)]
pub struct Variables {
    /// The number of events.
    pub events: u64,
    /// The number of events per second of event time.
    pub rate: u64,
    /// The time of the first event, in ms since the epoch.
    pub base_time_ms: u64,
    /// The number of subtasks and of generator splits.
    pub parallelism: u32,
    /// Whether filters and projections are pushed down into the generator.
    pub push_down: bool,
    /// The output directory of `q10`.
    pub output: String,
    /// The lookup file of `q13`.
    pub side_input: String,
}

impl Variables {
    /// Substitutes all variables in a script.
    pub fn fill(&self, script: &str) -> String {
        let Self { events, rate, base_time_ms, parallelism, push_down, output, side_input } = self;
        [
            ("EVENTS", events.to_string()),
            ("RATE", rate.to_string()),
            ("BASE_TIME", base_time_ms.to_string()),
            ("PARALLELISM", parallelism.to_string()),
            ("PUSH_DOWN", push_down.to_string()),
            ("OUTPUT", output.clone()),
            ("SIDE_INPUT", side_input.clone()),
        ]
        .iter()
        .fold(script.to_owned(), |script, (name, value)| script.replace(&format!("${{{name}}}"), value))
    }
}

/// Returns the contents of the lookup file for `q13`: a value for each key from 0 to 9999 that is not a multiple of
/// seven.
pub fn side_input() -> String {
    (0..10_000).filter(|key| key % 7 != 0).map(|key| format!("{key},side {key}\n")).collect()
}

/// The events that a script with these variables reads, as tables of DataFusion: `person`, `auction` and `bid`, with the
/// time in milliseconds as `ms`.
pub struct Events(SessionContext);

impl Events {
    /// Generates the events.
    ///
    /// # Errors
    /// `INTERNAL` if the generator fails.
    pub async fn generate(variables: &Variables) -> Result<Self> {
        let all = generate(variables).await?;
        let mut config = SessionConfig::new().with_target_partitions(1);
        // Names keep their case, as in Flink.
        config.options_mut().sql_parser.enable_ident_normalization = false;
        let context = SessionContext::new_with_config(config);
        for (kind, name) in (0_i32..).zip(["person", "auction", "bid"]) {
            context.register_batch(name, events_of(&all, kind, name)?).map_err(failed)?;
        }
        Ok(Self(context))
    }

    /// Runs a query over the events, and returns its number of rows.
    ///
    /// # Errors
    /// `INTERNAL` with DataFusion's error.
    pub async fn count(&self, sql: &str) -> Result<usize> {
        self.0.sql(sql).await.map_err(failed)?.count().await.map_err(failed)
    }

    /// Runs a query over the events, and casts the result to `schema`.
    ///
    /// # Errors
    /// `INTERNAL` with DataFusion's error.
    pub async fn query(&self, sql: &str, schema: &SchemaRef) -> Result<RecordBatch> {
        let batches = self.0.sql(sql).await.map_err(failed)?.collect().await.map_err(failed)?;
        let batches = batches.iter().map(|batch| cast_to(schema, batch)).collect::<Result<Vec<_>>>()?;
        concat_batches(schema, &batches).map_err(failed)
    }
}

/// Returns a single split that covers all events.
fn generated(table: &ConnectorSpec) -> Result<Vec<SplitPosition>> {
    let generator = table.kind.generator().ok_or_else(|| Error::internal("nexmark makes no splits"))?;
    generator.splits(table, Parallelism::ONE, Millis(0))
}

async fn generate(variables: &Variables) -> Result<RecordBatch> {
    let options = [
        ("events.num", variables.events.to_string()),
        ("first-event.rate", variables.rate.to_string()),
        ("base-time", variables.base_time_ms.to_string()),
    ];
    let options = options.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    let connector = ConnectorSpec { kind: nexmark::KIND, options };
    let schema = weir_connectors::nexmark::schema();
    let mut source = Connectors.source(SourceContext {
        splits: generated(&connector)?,
        spec: SourceSpec {
            table: "nexmark".to_owned(),
            connector,
            scan_schema: Arc::clone(&schema),
            metadata: Default::default(),
            split_filter: None,
            calls: Vec::new(),
            pushed_filters: Vec::new(),
            calc: None,
            watermark: None,
        },
        batch_size: BatchSize::fixed(8192),
        schedule: ReadSchedule::default(),
        needs: Default::default(),
        io: tokio::runtime::Handle::current(),
        store_address: Default::default(),
        name: "events".to_owned(),
    })?;
    let mut batches = Vec::new();
    loop {
        match source.next().await? {
            SourceEvent::Rows { rows, .. } => batches.push(rows),
            SourceEvent::Backlog { .. } | SourceEvent::Sample { .. } | SourceEvent::SplitFinished { .. } => {}
            SourceEvent::End => return concat_batches(&schema, &batches).map_err(failed),
        }
    }
}

/// The events of one kind, their fields as columns.
fn events_of(all: &RecordBatch, kind: i32, name: &str) -> Result<RecordBatch> {
    let kinds = all["event_type"].as_primitive::<Int32Type>();
    let wanted = eq(kinds, &arrow::array::Int32Array::new_scalar(kind)).map_err(failed)?;
    let events = filter_record_batch(all, &wanted).map_err(failed)?;
    let events: &StructArray = events[name].as_struct();
    let mut fields: Vec<Field> = events.fields().iter().map(|field| field.as_ref().clone()).collect();
    let mut columns: Vec<ArrayRef> = events.columns().to_vec();
    let times = events.column_by_name("dateTime").ok_or_else(|| failed("events without a time"))?;
    let ms: Int64Array = cast(times, &DataType::Int64).map_err(failed)?.as_primitive().clone();
    fields.push(Field::new("ms", DataType::Int64, true));
    columns.push(Arc::new(ms));
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(failed)
}
