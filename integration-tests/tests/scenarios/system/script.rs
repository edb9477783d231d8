//! Assembles the SQL script of a job from its settings, its tables and its query.

use super::sinks::{Destination, RESULT_COLUMNS};
use super::sources::{Origin, primary_key};
use crate::model::data::WATERMARK_DELAY;
use crate::model::job::Job;
use crate::model::query::{Dialect, views};
use crate::model::setup::{
    BadInput, Barriers, Checkpoints, Function, Interval, Restarts, Setup, SinkMode, Ttl, Watermarks,
};

/// The stream that receives dead letters.
pub(super) const DEAD_LETTERS: &str = "test/errors";

const FUNCTION: &str = "CREATE TEMPORARY FUNCTION scaled AS $$
class scaled:
    def open(self, context):
        self.factor = int(context.get_job_parameter('factor', '0'))
    def eval(self, value: int) -> int:
        return value and value * self.factor
$$ LANGUAGE PYTHON;";

pub(super) fn script(job: &Job, origin: &dyn Origin, destinations: &[&dyn Destination]) -> String {
    let Job { setup, table_prefix: prefix, integer_type: integer, .. } = job;
    let mut statements = settings(setup);
    statements.push(format!("SET 'pipeline.global-job-parameters' = 'factor:{}';", job.factor));
    if setup.function == Function::Python {
        statements.push(FUNCTION.to_owned());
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
    for table in ["a", "b"] {
        statements.push(format!(
            "CREATE TABLE {prefix}{table} (id BIGINT, code BIGINT, j {integer}, k {integer}, g {integer}, v {integer}, \
             ts AS TO_TIMESTAMP_LTZ({id} * 1000, 3), WATERMARK FOR ts AS ts - INTERVAL '{WATERMARK_DELAY}' SECOND{}) \
             WITH ({}{options});",
            key_clause(setup.source.is_database().then(|| primary_key(setup))),
            origin.options(table, job)
        ));
    }
    statements.push(views(job, Dialect::Weir).replace('$', prefix));
    let key = key_clause((setup.sink_mode == SinkMode::Upsert).then_some("c0"));
    for (number, destination) in destinations.iter().enumerate() {
        let options = destination.options(job);
        statements.push(format!("CREATE TABLE {prefix}sink{number} ({RESULT_COLUMNS}{key}) WITH ({options});"));
        statements.push(format!("INSERT INTO {prefix}sink{number} SELECT * FROM answer;"));
    }
    statements.join("\n")
}

fn settings(setup: &Setup) -> Vec<String> {
    let settings = [
        (setup.interval == Interval::Short, "execution.checkpointing.interval", "300 ms"),
        (setup.barriers == Barriers::Unaligned, "execution.checkpointing.unaligned.enabled", "true"),
        (setup.checkpoints == Checkpoints::Full, "execution.checkpointing.incremental", "false"),
        (setup.ttl == Ttl::Week, "table.exec.state.ttl", "7 d"),
        (setup.ttl == Ttl::Month, "table.exec.state.ttl", "30 d"),
        (setup.watermarks == Watermarks::IdleTimeout, "table.exec.source.idle-timeout", "500 ms"),
        (setup.restarts == Restarts::One, "restart-strategy.type", "fixed-delay"),
        (setup.restarts == Restarts::One, "restart-strategy.fixed-delay.attempts", "1"),
    ];
    settings.iter().filter(|(is_set, ..)| *is_set).map(|(_, key, value)| format!("SET '{key}' = '{value}';")).collect()
}
