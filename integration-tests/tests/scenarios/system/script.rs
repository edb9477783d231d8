//! Assembles the SQL script of a job from its settings, its tables and its query.

use super::sinks::{Destination, RESULT_COLUMNS};
use super::sources::{Origin, primary_key};
use crate::model::data::WATERMARK_DELAY;
use crate::model::job::Job;
use crate::model::query::{Dialect, views};
use crate::model::setup::{
    Aggregates, Aggregation, BadInput, Barriers, Checkpoints, Function, Input, Interval, Materialized, MiniBatches,
    Restarts, Setup, SinkMode, Ttl, Watermarks,
};

/// The stream that receives dead letters.
pub(super) const DEAD_LETTERS: &str = "test/errors";

pub(super) const MATERIALIZED_TABLE: &str = "live";
/// The table of a second job, which reads [`MATERIALIZED_TABLE`].
pub(super) const DERIVED_TABLE: &str = "derived";

const FUNCTION: &str = "CREATE TEMPORARY FUNCTION scaled AS $$
class scaled:
    def open(self, context):
        self.factor = int(context.get_job_parameter('factor', '0'))
    def eval(self, value: int) -> int:
        return value and value * self.factor
$$ LANGUAGE PYTHON;";

/// Aggregates that ignore NULL. The count of `viewed_count` is wrong if its views have lost or gained an entry.
const AGGREGATES: &str = "
from pyflink.table import ListView, MapView
class plain_count:
    def create_accumulator(self): return [0, 0]
    def accumulate(self, totals, value): self.merge(totals, [(value is not None, value or 0)])
    def retract(self, totals, value): self.merge(totals, [(-(value is not None), -(value or 0))])
    def merge(self, totals, others): totals[:] = map(sum, zip(totals, *others))
    def get_value(self, totals) -> int: return totals[0]
class plain_sum(plain_count):
    def get_value(self, totals) -> int: return totals[1] if totals[0] else None
class viewed_count:
    def create_accumulator(self): return [MapView(), ListView(), 0]
    def accumulate(self, views, value, change=1):
        if value is not None:
            views[0][value] = (views[0][value] or 0) + change
            views[1].add(change)
            views[2] += change
            if not views[0][value]: views[0].remove(value)
    def retract(self, views, value): self.accumulate(views, value, -1)
    def merge(self, views, others):
        for value, count in others[0][0].items(): self.accumulate(views, value, count)
    def get_value(self, views) -> int:
        # A frame has a result per row, so reading long views each time would take quadratic time.
        if len(views[1]) > 300 and len(views[1]) % 20: return views[2]
        return 2 * sum(views[0].values()) - sum(views[1].get())
";

/// `constants` has the options of the table `c`, if the job reads it.
pub(super) fn script(
    job: &Job,
    origin: &dyn Origin,
    constants: Option<&str>,
    destinations: &[&dyn Destination],
) -> String {
    let Job { setup, table_prefix: prefix, integer_type: integer, .. } = job;
    let mut statements = settings(setup);
    statements.push(format!("SET 'pipeline.global-job-parameters' = 'factor:{}';", job.factor));
    if setup.function == Function::Python {
        statements.push(FUNCTION.to_owned());
    }
    if setup.aggregates == Aggregates::Python {
        let declare = |name| format!("CREATE TEMPORARY FUNCTION {name} AS $${AGGREGATES}$$ LANGUAGE PYTHON;");
        statements.extend(["plain_count", "plain_sum", "viewed_count"].map(declare));
    }
    let key_clause =
        |column: Option<&str>| column.map_or(String::new(), |it| format!(", PRIMARY KEY ({it}) NOT ENFORCED"));
    let mut options = String::new();
    if setup.watermarks == Watermarks::MaxDrift {
        options += ", 'scan.watermark.alignment.group' = 'all', 'scan.watermark.alignment.max-drift' = '30 s'";
    }
    let mut id = "id";
    if setup.bad_input == BadInput::DeadLetters {
        statements.push(format!(
            "CREATE TABLE error_log (error_reason STRING, source_text STRING) WITH ('connector' = 'stream-store', \
             'stream' = '{DEAD_LETTERS}', 'sink.delivery-guarantee' = 'exactly-once');"
        ));
        options += ", 'error-handling.mode' = 'log'";
        // This is the id of a correct row, and fails for a negative one.
        id = "CAST(CASE WHEN id < 0 THEN 'x' ELSE '' END || CAST(id AS STRING) AS BIGINT)";
    }
    if let Some(options) = constants {
        statements
            .push(format!("CREATE TABLE {prefix}c (k INT, g INT, PRIMARY KEY (k) NOT ENFORCED) WITH ({options});"));
    }
    let processing_time = if setup.input == Input::Lookup { "pt AS PROCTIME(), " } else { "" };
    for table in ["a", "b"] {
        statements.push(format!(
            "CREATE TABLE {prefix}{table} (id BIGINT, code BIGINT, j {integer}, k {integer}, g {integer}, v {integer}, \
             {processing_time}ts AS TO_TIMESTAMP_LTZ({id} * 1000, 3), WATERMARK FOR ts AS ts - INTERVAL '{WATERMARK_DELAY}' SECOND{}) \
             WITH ({}{options});",
            key_clause(setup.source.has_key().then(|| primary_key(setup))),
            origin.options(table, job)
        ));
    }
    statements.push(views(job, Dialect::Weir).replace('$', prefix));
    let key = key_clause((setup.sink_mode == SinkMode::Upsert).then_some("c0"));
    for (number, destination) in destinations.iter().enumerate() {
        let options = destination.options(job);
        statements.extend(destination.dead_letter_table(job));
        statements.push(format!("CREATE TABLE {prefix}sink{number} ({RESULT_COLUMNS}{key}) WITH ({options});"));
        statements.push(format!("INSERT INTO {prefix}sink{number} SELECT * FROM answer;"));
    }
    if setup.materialized == Materialized::Yes {
        statements
            .push(format!("CREATE MATERIALIZED TABLE {MATERIALIZED_TABLE} (c0, c1, c2, c3) AS SELECT * FROM answer;"));
    }
    statements.join("\n")
}

fn settings(setup: &Setup) -> Vec<String> {
    let settings = [
        (setup.interval == Interval::Short, "execution.checkpointing.interval", "300 ms"),
        (setup.barriers == Barriers::Unaligned, "execution.checkpointing.unaligned.enabled", "true"),
        (setup.checkpoints == Checkpoints::Full, "execution.checkpointing.incremental", "false"),
        (setup.mini_batches == MiniBatches::Fixed, "table.exec.mini-batch.enabled", "true"),
        (setup.mini_batches == MiniBatches::Fixed, "table.exec.mini-batch.allow-latency", "2 s"),
        (setup.mini_batches == MiniBatches::Fixed, "table.exec.mini-batch.size", "5000"),
        (setup.aggregation == Aggregation::BeforeJoin, "table.optimizer.aggregate-before-join-enabled", "true"),
        (setup.ttl == Ttl::Week, "table.exec.state.ttl", "7 d"),
        (setup.ttl == Ttl::Month, "table.exec.state.ttl", "30 d"),
        (setup.watermarks == Watermarks::IdleTimeout, "table.exec.source.idle-timeout", "500 ms"),
        (setup.restarts == Restarts::One, "restart-strategy.type", "fixed-delay"),
        (setup.restarts == Restarts::One, "restart-strategy.fixed-delay.attempts", "1"),
    ];
    settings.iter().filter(|(is_set, ..)| *is_set).map(|(_, key, value)| format!("SET '{key}' = '{value}';")).collect()
}
