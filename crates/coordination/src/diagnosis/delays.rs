//! Decides whether the materialized tables of a job are far behind their input, and describes the progress of new ones.
//!
//! The age of a table's snapshot does not tell this. An idle job takes few checkpoints although its tables are current, and
//! a job with a backlog completes many that lack the recent input.

use std::collections::BTreeMap;

use weir_types::graph::JobGraph;
use weir_types::ids::{OperatorId, OperatorUid};
use weir_types::materialized::MaterializedTable;
use weir_types::refresh::Delay;
use weir_types::spelling::plural;
use weir_types::time::Millis;

use super::speed::is_lagging;
use super::{Diagnosis, FindingKind, OperatorDiagnosis, OperatorKind};
use crate::metadata::{JobRecord, State, with_dependants};

/// How long a job must be behind before its tables count as stale. Shorter delays are normal after a burst or a restart.
const DELAY_MS_MIN: u64 = 10_000;

/// Follows the diagnoses of one job, and remembers when each of its delays began.
#[derive(Debug, Default)]
pub struct DelayTracker {
    beginnings: BTreeMap<Subject, Millis>,
    delays: Vec<Delay>,
}

/// The part of a job that is delayed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Job,
    Definitions,
    Source(OperatorUid),
}

impl DelayTracker {
    /// Records the diagnosis of a job whose newest snapshot was triggered at `refreshed_at`. The inputs of the
    /// `outdated` tables have been redefined since the job was planned.
    pub fn observe(
        &mut self,
        graph: &JobGraph,
        diagnosis: &Diagnosis,
        outdated: &[String],
        refreshed_at: Option<Millis>,
        now: Millis,
    ) {
        let earlier = std::mem::take(&mut self.beginnings);
        let mut since = |subject: Subject| {
            let since = earlier.get(&subject).copied().unwrap_or(now);
            self.beginnings.insert(subject, since);
            (now.since(since) >= DELAY_MS_MIN).then_some(since)
        };
        let mut delays = Vec::new();
        if let Some(cause) = job_cause(diagnosis)
            && let Some(since) = since(Subject::Job)
        {
            delays.push(Delay { since: refreshed_at.unwrap_or(since), cause, tables: Vec::new() });
        }
        if let Some(first) = outdated.first()
            && let Some(since) = since(Subject::Definitions)
        {
            let tables = MaterializedTable::all(graph).into_iter().filter(|table| outdated.contains(&table.name));
            let tables = tables.flat_map(|table| with_dependants(graph, &table)).collect();
            let cause = format!("uses earlier definitions of its inputs until ALTER MATERIALIZED TABLE {first} RESUME");
            delays.push(Delay { since, cause, tables });
        }
        for source in diagnosis.operators.iter().filter(|operator| operator.node.kind == OperatorKind::Source) {
            if let Some((uid, table)) = source_table(graph, source.node.id)
                && let Some(cause) =
                    copy_cause(graph, source.node.id).or_else(|| source_cause(diagnosis, source, table))
                && let Some(since) = since(Subject::Source(uid.clone()))
            {
                // The sources of a rebuild feed no table yet.
                let tables = MaterializedTable::computed_from(graph, source.node.id);
                delays.extend((!tables.is_empty()).then_some(Delay { since, cause, tables }));
            }
        }
        self.delays = delays;
    }

    /// Returns the delays that have lasted long enough, most important first.
    pub fn delays(&self) -> &[Delay] {
        &self.delays
    }
}

fn source_table(graph: &JobGraph, id: OperatorId) -> Option<(&OperatorUid, &str)> {
    let operator = graph.operator(id)?;
    Some((operator.uid.as_ref()?, operator.spec.table()?.0))
}

fn job_cause(diagnosis: &Diagnosis) -> Option<String> {
    let has_checkpoint_problem =
        diagnosis.findings.iter().any(|finding| finding.kind == FindingKind::CheckpointsFailing);
    waiting(diagnosis).or_else(|| has_checkpoint_problem.then(|| "does not complete its checkpoints".to_owned()))
}

fn waiting(diagnosis: &Diagnosis) -> Option<String> {
    (!diagnosis.waiting_for.is_empty()).then(|| format!("is waiting for {}", diagnosis.waiting_for.join("; ")))
}

fn copy_cause(graph: &JobGraph, source: OperatorId) -> Option<String> {
    let (table, connector) = graph.operator(source)?.spec.table()?;
    connector.is_halted().then(|| format!("is copying table {table} again"))
}

fn source_cause(diagnosis: &Diagnosis, source: &OperatorDiagnosis, table: &str) -> Option<String> {
    if diagnosis.unreachable_sources.contains(&source.node.id) {
        return Some(format!("cannot reach table {table}"));
    }
    let lag = source.measurements.lag.filter(|_| is_lagging(&source.measurements))?;
    Some(format!("has a backlog of about {} in table {table}", plural(lag, "record")))
}

/// Describes how far a job has come with the tables that are not readable yet.
pub fn build_progress(state: &State, job: &JobRecord, diagnosis: &Diagnosis) -> String {
    let unreachable = diagnosis.unreachable_sources.iter().find_map(|id| source_table(&job.graph, *id));
    let unreachable = unreachable.map(|(_, table)| format!("cannot reach table {table}"));
    if let Some(obstacle) = waiting(diagnosis).or(unreachable) {
        return format!("its job {obstacle}");
    }
    let (read, left) = match crate::update::progress(state, job) {
        (_, 0) if job.update_state().is_some() => (None, diagnosis.measurements.lag),
        (_, 0) => (Some(diagnosis.totals.rows_in), diagnosis.measurements.lag),
        (read, total) => (Some(read), Some(total.saturating_sub(read))),
    };
    match (read, left.filter(|left| *left > 0)) {
        (Some(read), Some(left)) => format!("{} read, about {left} left", plural(read, "row")),
        (Some(read), None) => format!("{} read", plural(read, "row")),
        (None, Some(left)) => format!("about {} left to read", plural(left, "row")),
        (None, None) => "its rows are being computed".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weir_types::graph::{
        ConnectorSpec, Edge, Exchange, JobOptions, Operator, OperatorSpec, Output, SinkSpec, SourceSpec,
    };

    use super::*;
    use crate::diagnosis::{Measurements, OperatorNode, RowTotals};

    /// Returns a job in which the tables `totals` and `pages` each read a source of their own.
    fn graph() -> JobGraph {
        let schema = Arc::new(arrow_schema::Schema::empty());
        let source = |table: &str| {
            OperatorSpec::Source(SourceSpec {
                table: table.to_owned(),
                connector: ConnectorSpec { kind: weir_connector_kinds::stream_store::KIND, options: BTreeMap::new() },
                scan_schema: Arc::clone(&schema),
                metadata: BTreeMap::new(),
                split_filter: None,
                calls: Vec::new(),
                pushed_filters: Vec::new(),
                calc: None,
                watermark: None,
            })
        };
        let sink = |table: &str| {
            OperatorSpec::Sink(SinkSpec {
                table: table.to_owned(),
                connector: weir_connector_kinds::materialized_table(),
                metadata: BTreeMap::new(),
                primary_key: Vec::new(),
                ignores_update_before: false,
                lineage: Default::default(),
            })
        };
        let operator = |(id, spec): (u32, OperatorSpec)| Operator {
            id: OperatorId(id),
            uid: Some(id.to_string()),
            name: id.to_string(),
            spec,
            schema: Arc::clone(&schema),
            parallelism_max: None,
        };
        let edge = |from: u32| Edge {
            from: OperatorId(from),
            output: Output::Main,
            to: OperatorId(from + 1),
            input: 0,
            exchange: Exchange::Chained,
        };
        JobGraph {
            name: "tables".to_owned(),
            options: JobOptions::default(),
            operators: (0..)
                .zip([source("orders"), sink("totals"), source("visits"), sink("pages")])
                .map(operator)
                .collect(),
            edges: vec![edge(0), edge(2)].into(),
            expression_version: String::new(),
        }
    }

    /// Returns a diagnosis in which the source of `totals` has this lag and rate.
    fn reading(lag: u64, rows_in_per_second: f64) -> Diagnosis {
        let operator = |node: OperatorNode| {
            let lag = Some(if node.id == OperatorId(0) { lag } else { 0 });
            let measurements = Measurements { lag, rows_in_per_second, ..Measurements::default() };
            OperatorDiagnosis { node, measurements, totals: RowTotals::default() }
        };
        Diagnosis { operators: OperatorNode::all(&graph()).into_iter().map(operator).collect(), ..Diagnosis::default() }
    }

    /// Returns the delays after diagnoses that are five seconds apart.
    fn delays(diagnoses: &[&Diagnosis]) -> Vec<String> {
        let mut tracker = DelayTracker::default();
        for (seconds, diagnosis) in (100..).step_by(5).zip(diagnoses) {
            tracker.observe(&graph(), diagnosis, &[], Some(Millis(7_000)), Millis(seconds * 1_000));
        }
        tracker
            .delays()
            .iter()
            .map(|Delay { since, cause, tables }| format!("{tables:?} {} {cause}", since.0))
            .collect()
    }

    #[test]
    fn only_a_lasting_backlog_delays_the_tables_of_its_source() {
        let behind = reading(9_000, 100.0);
        assert_eq!(delays(&[&behind; 3]), [r#"["totals"] 100000 has a backlog of about 9000 records in table orders"#]);
        assert_eq!(delays(&[&behind; 2]), [""; 0]);
        assert_eq!(delays(&[&behind, &behind, &reading(0, 100.0), &behind, &behind]), [""; 0]);
        assert_eq!(delays(&[&reading(9_000, 50_000.0); 9]), [""; 0]);
    }

    #[test]
    fn an_idle_job_has_no_delay_however_old_its_snapshot_is() {
        assert_eq!(delays(&[&reading(0, 0.0); 9]), [""; 0]);
    }

    #[test]
    fn an_outage_delays_the_tables_of_its_source_and_a_wait_delays_all() {
        let outage = Diagnosis { unreachable_sources: [OperatorId(2)].into(), ..reading(0, 0.0) };
        assert_eq!(delays(&[&outage; 3]), [r#"["pages"] 100000 cannot reach table visits"#]);
        let waiting = Diagnosis { waiting_for: vec!["1 slot".to_owned()], ..reading(0, 0.0) };
        assert_eq!(delays(&[&waiting; 3]), ["[] 7000 is waiting for 1 slot"]);
    }
}
