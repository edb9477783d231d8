//! Tests the plans of updates without a cluster, as a table of edits, sinks and commands. In a query, `[old|new]` marks an edit.

use std::collections::BTreeMap;

use weir_connector_kinds::cdc::{CopyProgress, TablePosition};
use weir_coordination::metadata::{Command, NewJob, SourceRecord, State};
use weir_coordination::restore::Extent;
use weir_coordination::update::{self, Resync, RollbackSavepoint, UpdateCommand, UpdateDesign, UpdateFacts};
use weir_sql::PlanContext;
use weir_types::connector::TableIdentities;
use weir_types::graph::{JobGraph, Operator};
use weir_types::ids::{ChainId, JobId, Parallelism, SnapshotId};
use weir_types::migration::Tolerance;
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::update::OutputHistory;
use weir_types::{Code, Result};

use crate::tests::version;
use crate::{FilterScope, compare_with_scope, sink_timings, without_secrets};

/// A job whose streams have 100 records each.
pub(crate) struct RunningJob {
    state: State,
    id: JobId,
    output: OutputHistory,
    /// Returns whether the first 50 records of a table are gone.
    has_expired: fn(&str) -> bool,
}

fn position(offset: u64) -> Vec<SplitPosition> {
    vec![SplitPosition::new("p-0".to_owned(), offset, None)]
}

fn captured() -> Vec<SplitPosition> {
    let position = TablePosition {
        log_id: None,
        table_ids: Vec::new(),
        log: Default::default(),
        changes_read: 0,
        copy: CopyProgress::Complete,
        scope: Default::default(),
        audit: Default::default(),
        schema: Default::default(),
    };
    vec![position.to_split().unwrap()]
}

fn sources(graph: &JobGraph) -> Vec<SourceRecord> {
    let record = |source: &Operator| SourceRecord {
        uid: source.uid.clone().unwrap(),
        table: source.spec.table().unwrap().0.to_owned(),
        chain: ChainId(source.id.0),
        parallelism: Parallelism::ONE,
        group: None,
        splits: if source.spec.table().unwrap().1.kind.descriptor().captures_changes {
            captured()
        } else {
            position(0)
        },
        backlog: BTreeMap::new(),
    };
    graph.operators.iter().filter(|operator| operator.spec.inputs() == 0).map(record).collect()
}

impl RunningJob {
    pub(crate) fn new(graph: &JobGraph, has_expired: fn(&str) -> bool) -> Self {
        let id = JobId::new("0123456789abcdef0123456789abcdef").unwrap();
        let job = NewJob {
            request: None,
            id: id.clone(),
            name: "job".to_owned(),
            sql: String::new(),
            owner: String::new(),
            namespace: String::new(),
            graph: graph.clone(),
            plan: String::new(),
            sources: sources(graph),
            store: None,
            restore: None,
            allow_duplicates: false,
        };
        let mut state = State::default();
        state.apply(Millis(1), Command::CreateJob(Box::new(job))).unwrap();
        Self { state, id, output: OutputHistory::default(), has_expired }
    }

    pub(crate) fn plan(&self, graph: &JobGraph, command: &UpdateCommand) -> Result<UpdateDesign> {
        let job = &self.state.jobs[&self.id];
        // A resync compares the job's own graph, because a snapshot does not record which sources are halted.
        let is_resync = matches!(command, UpdateCommand::Resync(_));
        let old = if is_resync { job.graph.clone() } else { without_secrets(&job.graph) };
        let extent = |source: SourceRecord| {
            let head = if (self.has_expired)(&source.table) { 50 } else { 0 };
            (source.uid, [("p-0".to_owned(), Extent { head, end: 100 })].into())
        };
        let facts = UpdateFacts {
            job,
            number: job.versions.history.current.number,
            graph,
            window_changes: Vec::new(),
            fresh_sources: &sources(graph),
            timings: if graph.options.table_group.is_some() { BTreeMap::new() } else { sink_timings(&old, graph)? },
            identities: &TableIdentities::default(),
            output: self.output.clone(),
            histories: update::source_histories(&self.state, job),
            extents: sources(graph).into_iter().chain(job.sources.clone()).map(extent).collect(),
            compactions: BTreeMap::new(),
            time_index: Default::default(),
            stored_rows: Default::default(),
            column_name: |expr| Some(weir_functions::codec::decode_logical(expr).ok()?.try_as_col()?.name.clone()),
            is_volatile: |_| false,
        };
        update::plan(&facts, command, &|strategy| {
            let scope = if strategy.filters_stored_rows { FilterScope::AllRows } else { FilterScope::NewRows };
            compare_with_scope(&old, graph, strategy.tolerance, scope)
        })
    }

    /// Completes an update that has switched at offset 80, and returns its savepoint.
    fn switch(&mut self, design: UpdateDesign) -> RollbackSavepoint {
        let job = self.state.jobs.get_mut(&self.id).unwrap();
        let at_switch = |source: &SourceRecord| SourcePositions { uid: source.uid.clone(), splits: position(80) };
        let sources = job.sources.iter().map(at_switch).collect();
        let replaced = job.current_version();
        job.versions.history.current.number += 1;
        job.versions.history.past.push(replaced);
        let previous = weir_coordination::metadata::PreviousPlan { graph: job.graph.clone(), explain: String::new() };
        job.versions.previous = Some(previous.into());
        job.graph = design.new.graph;
        job.sources = design.new.sources;
        self.output = design.recipe.output;
        let positions = self.output.previous.iter_mut().flat_map(|previous| &mut previous.positions);
        positions.for_each(|source| source.splits = position(80));
        RollbackSavepoint { id: SnapshotId::new("sp-01234567-1").unwrap(), directory: "/savepoint".to_owned(), sources }
    }
}

const TABLES: &str = "
    CREATE TABLE t (k BIGINT, v BIGINT, ts TIMESTAMP_LTZ(3), WATERMARK FOR ts AS ts)
      WITH ('connector' = 'stream-store', 'stream' = 'a/t');
    CREATE TABLE appends (k BIGINT, v BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'a/appends');
    CREATE TABLE second (k BIGINT, v BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'a/second');
    CREATE TABLE upserts (k BIGINT PRIMARY KEY NOT ENFORCED, v BIGINT)
      WITH ('connector' = 'stream-store', 'stream' = 'a/upserts', 'changelog.mode' = 'upsert');
    CREATE TABLE changes (k BIGINT, v BIGINT)
      WITH ('connector' = 'stream-store', 'stream' = 'a/changes', 'format' = 'debezium-json');";
const WINDOWS: &str = "TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL '1' HOUR))";
const REJECTED: &str = "rejected";

fn versions(statements: &str) -> [JobGraph; 2] {
    [0, 1].map(|number| version(&format!("{TABLES} {statements}"), number, &PlanContext::default()))
}

/// Lists the actions for the source, the state and the sinks.
fn actions(design: Result<UpdateDesign>) -> String {
    match design {
        Ok(design) => Vec::from_iter(design.steps.iter().map(|step| step.action.as_str())).join(" "),
        Err(error) if error.code == Code::FailedPrecondition => REJECTED.to_owned(),
        Err(error) => panic!("{error}"),
    }
}

#[track_caller]
fn check<const N: usize>(cases: &[(&str, [&str; N])], plans: impl Fn(&str) -> [String; N]) {
    let found = cases.iter().map(|(statements, expected)| (statements, plans(statements), expected));
    let wrong: Vec<_> = found.filter(|(_, found, expected)| found != *expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn an_edit_is_exact_or_partial_or_rejected() {
    let windows = format!(
        "INSERT INTO appends SELECT k, SUM(v) FROM {WINDOWS} WHERE v > [0|1] GROUP BY k, window_start, window_end"
    );
    let pattern = |definition: &str| {
        format!(
            "INSERT INTO appends SELECT k, v FROM t MATCH_RECOGNIZE (PARTITION BY k ORDER BY ts MEASURES B.v AS v
               PATTERN (A B) DEFINE {definition})"
        )
    };
    let join = |kind: &str| {
        format!(
            "INSERT INTO appends SELECT x.k, y.v FROM t x {kind} JOIN t y
               ON x.k = y.v AND y.ts BETWEEN x.ts AND x.ts + INTERVAL '[1|2]' HOUR"
        )
    };
    // The columns are an update with all input, one with expired input, and the latter with --from-now.
    let cases = [
        ("INSERT INTO appends SELECT k, v FROM t", ["kept kept"; 3]),
        ("INSERT INTO appends SELECT k, v FROM t WHERE v > [0|1]", ["kept continued"; 3]),
        ("INSERT INTO upserts SELECT k, SUM(v) * [1|2] FROM t GROUP BY k", ["kept kept corrected"; 3]),
        ("INSERT INTO changes SELECT k, SUM(v) * [1|2] FROM t GROUP BY k", ["kept kept corrected"; 3]),
        ("INSERT INTO upserts SELECT k, SUM(v) FROM t [|WHERE k > 0] GROUP BY k", ["kept migrated corrected"; 3]),
        (
            "INSERT INTO upserts SELECT k, SUM(v) FROM t [|WHERE v > 0] GROUP BY k",
            ["replayed rebuilt corrected", REJECTED, "kept partial kept"],
        ),
        (
            "INSERT INTO changes SELECT [k|v], COUNT(*) FROM t GROUP BY [k|v]",
            ["replayed rebuilt corrected removed", REJECTED, REJECTED],
        ),
        ("INSERT INTO [upserts|changes] SELECT k, SUM(v) FROM t GROUP BY k", ["kept kept filled removed"; 3]),
        (
            "INSERT INTO appends SELECT k, v FROM t; [|INSERT INTO second SELECT k, v FROM t]",
            ["replayed kept filled", REJECTED, "kept kept partial"],
        ),
        (
            "SET 'table.exec.state.ttl' = '[1|2] h'; INSERT INTO upserts SELECT k, SUM(v) FROM t GROUP BY k",
            ["kept partial kept"; 3],
        ),
        (
            "CREATE MATERIALIZED TABLE m AS SELECT k, SUM(v) * [1|2] AS s FROM t GROUP BY k",
            ["kept kept rebuilt replaced"; 3],
        ),
        (&windows, ["replayed rebuilt continued", REJECTED, "kept partial kept"]),
        (&pattern("B AS B.v > [1|2]"), [REJECTED, REJECTED, "kept partial partial"]),
        (&pattern("B AS B.v > A.v + [1|2]"), [REJECTED, REJECTED, "kept partial partial"]),
        // The stored rows lack the value of a condition that the old version has not had.
        (&pattern("[|A AS A.v > 0,] B AS B.v > 1"), [REJECTED; 3]),
        (&join("LEFT"), [REJECTED, REJECTED, "kept partial partial"]),
        (&join("FULL"), [REJECTED, REJECTED, "kept partial partial"]),
        (&join("INNER"), ["replayed rebuilt continued", REJECTED, "kept partial continued"]),
    ];
    check(&cases, |statements| {
        let [old, new] = versions(statements);
        let complete = RunningJob::new(&old, |_| false);
        let expired = RunningJob::new(&old, |_| true);
        [(&complete, Tolerance::Exact), (&expired, Tolerance::Exact), (&expired, Tolerance::FromNow)]
            .map(|(job, tolerance)| actions(job.plan(&new, &UpdateCommand::Edit(tolerance))))
    });
}

#[test]
fn a_rollback_needs_only_the_input_since_the_update() {
    let copy = "INSERT INTO appends SELECT k, v FROM t;";
    let [stateless, upserts, changes] = [
        "second SELECT k, v FROM t",
        "upserts SELECT k, SUM(v) FROM t GROUP BY k",
        "changes SELECT k, SUM(v) FROM t GROUP BY k",
    ]
    .map(|removed| format!("{copy} [INSERT INTO {removed}|]"));
    // The input before the update has expired. The columns are an update to the old script, a rollback without the savepoint,
    // and one with it.
    let cases = [
        ("INSERT INTO upserts SELECT k, SUM(v) * [1|2] FROM t GROUP BY k", ["kept kept corrected"; 3]),
        (
            "INSERT INTO upserts SELECT k, SUM(v) FROM t [|WHERE v > 0] GROUP BY k",
            [REJECTED, REJECTED, "replayed rebuilt corrected"],
        ),
        (&stateless, [REJECTED, "replayed kept filled", "replayed kept filled"]),
        (&upserts, [REJECTED, REJECTED, "replayed kept rebuilt filled"]),
        (&changes, [REJECTED; 3]),
    ];
    check(&cases, |statements| {
        let [old, new] = versions(statements);
        let mut job = RunningJob::new(&old, |_| false);
        let savepoint = job.switch(job.plan(&new, &UpdateCommand::Edit(Tolerance::Exact)).unwrap());
        job.has_expired = |_| true;
        let rollback = |savepoint| UpdateCommand::Rollback(Tolerance::Exact, savepoint);
        [UpdateCommand::Edit(Tolerance::Exact), rollback(None), rollback(Some(savepoint))]
            .map(|command| actions(job.plan(&old, &command)))
    });
}

#[test]
fn a_resync_rebuilds_the_state_after_its_table_and_repairs_the_sinks() {
    let captured = "CREATE TABLE c (k BIGINT PRIMARY KEY NOT ENFORCED, v BIGINT) WITH ('connector' = 'postgres-cdc',
        'hostname' = '127.0.0.1', 'username' = 'u', 'password' = 'p', 'database-name' = 'd', 'table-name' = 'c', 'slot.name' = 's');
      CREATE TABLE stored (k BIGINT PRIMARY KEY NOT ENFORCED, v BIGINT)
        WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1/d', 'table-name' = 'stored');";
    let cases = [
        ("INSERT INTO upserts SELECT k, v FROM c", [REJECTED]),
        ("INSERT INTO stored SELECT k, v FROM c", ["replayed corrected"]),
        ("INSERT INTO upserts SELECT v, COUNT(*) FROM c GROUP BY v", ["replayed rebuilt corrected"]),
        ("INSERT INTO changes SELECT v, COUNT(*) FROM c GROUP BY v", ["replayed rebuilt corrected"]),
        ("INSERT INTO changes SELECT k, v FROM c", [REJECTED]),
        (
            "INSERT INTO upserts SELECT v, COUNT(*) FROM c GROUP BY v; INSERT INTO appends SELECT k, v FROM t",
            ["replayed rebuilt corrected kept kept"],
        ),
    ];
    check(&cases, |statements| {
        let [mut halted, graph] = versions(&format!("{captured} {statements}"));
        Resync::default().halt_sources(&mut halted, &[]).unwrap();
        [actions(RunningJob::new(&halted, |_| false).plan(&graph, &UpdateCommand::Resync(Resync::default())))]
    });
}
