//! The simulated jobs. Each has a source, a hash or forward exchange, and a sink that also keeps a sum per key.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, TimeUnit};
use weir_connector_kinds::stream_store;
use weir_coordination::metadata::{NewJob, ReaderGroup, SourceRecord};
use weir_types::graph::{
    ConnectorSpec, Edge, Exchange, JobGraph, JobOptions, Operator, OperatorSpec, Output, ScalarExpr, SinkSpec,
    SourceSpec, WatermarkSpec,
};
use weir_types::ids::{ChainId, GroupName, JobId, OperatorId, Parallelism, PartitionId, RequestId, SnapshotId};
use weir_types::output::{AT_LEAST_ONCE, DELIVERY_GUARANTEE, EXACTLY_ONCE};
use weir_types::restore::ClaimMode;
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::splits;
use weir_types::stream::{Offset, StreamName};

use super::replication_slots::SLOT_OPTION;
use super::store::Store;

/// The chain of sources.
pub(super) const SOURCE: ChainId = ChainId(0);
/// The chain of sinks.
pub(super) const SINK: ChainId = ChainId(1);

/// A job that a user submits.
#[derive(Clone, Debug)]
pub(super) struct JobSpec {
    pub(super) id: JobId,
    pub(super) stream: StreamName,
    pub(super) parallelism: u32,
    /// The number of partitions at submission, and the time at which the others appear.
    pub(super) partitions: (usize, u64),
    /// Whether each source subtask sends to exactly one sink subtask. A record's key is then its partition.
    pub(super) one_to_one: bool,
    /// Whether the sink commits with snapshots instead of writing immediately.
    pub(super) transactional: bool,
    /// The replication slot through which the stream is read, if any.
    pub(super) slot: Option<String>,
    pub(super) options: JobOptions,
    /// The savepoint to restore from. Such a job is submitted only once, and may be rejected.
    pub(super) restore: Option<RestoreSpec>,
}

/// A user's restore request.
#[derive(Clone, Debug)]
pub(super) struct RestoreSpec {
    pub(super) savepoint: SnapshotId,
    /// The source positions of the savepoint.
    pub(super) cut: Vec<SourcePositions>,
    pub(super) claim: ClaimMode,
    pub(super) allow_duplicates: bool,
    /// The ended job that the new job resumes.
    pub(super) predecessor: Option<JobId>,
}

impl JobSpec {
    /// Builds the job's submission with the partitions that exist at `now`. The rest of the request is always the same.
    pub(super) fn new_job(&self, store: &Store, now: u64) -> NewJob {
        let parallelism = Parallelism::new(self.parallelism).unwrap();
        NewJob {
            request: Some(RequestId::new(format!("submit-{}", self.id)).unwrap()),
            id: self.id.clone(),
            name: self.id.to_string(),
            sql: String::new(),
            owner: "ada".to_owned(),
            namespace: "default".to_owned(),
            graph: self.graph(),
            plan: String::new(),
            sources: vec![SourceRecord {
                uid: "source".to_owned(),
                table: "in".to_owned(),
                chain: SOURCE,
                parallelism,
                group: Some(ReaderGroup {
                    name: GroupName::new(format!("group-{}", self.id)).unwrap(),
                    stream: self.stream.clone(),
                }),
                splits: self.splits(store, now),
                backlog: Default::default(),
            }],
            store: None,
            restore: None,
            allow_duplicates: self.restore.as_ref().is_some_and(|restore| restore.allow_duplicates),
        }
    }

    /// Returns a split at offset 0 for each partition that exists at `now`.
    pub(super) fn splits(&self, store: &Store, now: u64) -> Vec<SplitPosition> {
        let (first, others_come_at) = self.partitions;
        let all = store.streams[&self.stream].len();
        let there = if now < others_come_at { first.min(all) } else { all };
        (0..there).map(|index| splits::stream_partition(PartitionId(index as u32), Offset(0), None)).collect()
    }

    /// Returns the table that the job reads.
    pub(super) fn table(&self) -> ConnectorSpec {
        let options = self.slot.iter().map(|slot| (SLOT_OPTION.to_owned(), slot.clone())).collect();
        ConnectorSpec { kind: stream_store::KIND, options }
    }

    fn graph(&self) -> JobGraph {
        let event_time = Field::new("at", DataType::Timestamp(TimeUnit::Millisecond, None), false);
        let schema = Arc::new(Schema::new(vec![event_time]));
        let operator = |id, uid: &str, spec| Operator {
            id: OperatorId(id),
            uid: Some(uid.to_owned()),
            name: uid.to_owned(),
            spec,
            schema: schema.clone(),
            parallelism_max: None,
        };
        let source = SourceSpec {
            table: "in".to_owned(),
            connector: self.table(),
            scan_schema: schema.clone(),
            metadata: BTreeMap::new(),
            split_filter: None,
            calls: Vec::new(),
            pushed_filters: Vec::new(),
            calc: None,
            // With a watermark, splits that are discovered together wait for each other.
            watermark: Some(WatermarkSpec {
                column: 0,
                expr: ScalarExpr { bytes: Vec::new(), text: String::new() },
                constant_delay_ms: None,
                limits: Default::default(),
            }),
        };
        let guarantee = if self.transactional { EXACTLY_ONCE } else { AT_LEAST_ONCE };
        let options = [("stream", "out/all"), (DELIVERY_GUARANTEE, guarantee)];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let sink = SinkSpec {
            table: "out".to_owned(),
            connector: ConnectorSpec { kind: stream_store::KIND, options: options.into() },
            metadata: BTreeMap::new(),
            primary_key: Vec::new(),
            ignores_update_before: false,
            lineage: Default::default(),
        };
        JobGraph {
            name: self.id.to_string(),
            options: JobOptions {
                parallelism: Parallelism::new(self.parallelism).unwrap(),
                checkpoints_incremental: false,
                ..self.options.clone()
            },
            operators: vec![
                operator(0, "source", OperatorSpec::Source(source)),
                operator(1, "sink", OperatorSpec::Sink(sink)),
            ],
            edges: vec![Edge {
                from: OperatorId(0),
                output: Output::Main,
                to: OperatorId(1),
                input: 0,
                exchange: if self.one_to_one { Exchange::Forward } else { Exchange::Hash { keys: Vec::new() } },
            }]
            .into(),
            expression_version: String::new(),
        }
    }
}
