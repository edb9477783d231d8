//! Executes the steps of a scenario, and checks the output and the cleanup.

mod cluster_events;
mod groups;
mod replication;
mod resyncs;
mod snapshots;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use serde_json::json;

use super::deployment::{Deployment, TASK_MANAGERS, id_of, items};
use super::script::{DEAD_LETTERS, DERIVED_TABLE, MATERIALIZED_TABLE, script};
use super::servers::{Database, OUTAGE, Servers};
use super::sinks::{self, Destination};
use super::sources::{self, Origin};
use super::{Failure, Result, Symptom};
use crate::model::Scenario;
use crate::model::data::{Change, Dataset};
use crate::model::job::{Edit, Job};
use crate::model::setup::{BadInput, Delivery, Ending, Lookups, Materialized, Memory, Setup, Source, Watermarks};
use crate::model::step::{Lag, Process, Step, Volume};
use crate::oracle::{Expectation, FormerVersion};

/// The ids of bad records count down from this number, so that all have the same length.
const BAD_ID_BASE: i64 = -1_000_000;

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The features that took effect in a run whose results were right.
    pub(crate) covered: BTreeSet<String>,
    pub(crate) rejections: Vec<Rejection>,
    pub(crate) failure: Option<Failure>,
    /// The number of steps that were started.
    pub(crate) steps_started: usize,
    /// The number of savepoints at which the output was compared.
    pub(crate) snapshots_compared: usize,
    /// The latest SQL script.
    pub(crate) sql: String,
}

/// A combination of features that Weir declined with an error, as its manual allows.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) features: Vec<String>,
    pub(crate) error: String,
}

/// Runs a scenario on a new cluster. `timeout` limits each wait.
pub(crate) fn run(scenario: &Scenario, servers: &Servers, timeout: Duration) -> Outcome {
    let mut outcome = Outcome::default();
    let result =
        catch_unwind(AssertUnwindSafe(|| Run::new(scenario, servers, timeout, &mut outcome).execute(scenario)));
    outcome.failure = result.unwrap_or_else(|_| Err(Symptom::Panic.with("see the message above"))).err();
    outcome
}

struct Run<'a> {
    /// This field is dropped first, so that no process still uses the databases when they are dropped.
    deployment: Deployment,
    servers: &'a Servers,
    prefix: String,
    origin: Box<dyn Origin + 'a>,
    /// The database of the constant table, once a version of the job reads it.
    constants: Option<Database<'a>>,
    destinations: BTreeMap<&'static str, Box<dyn Destination + 'a>>,
    data: Dataset,
    job: Job,
    history: Vec<FormerVersion>,
    /// The id of the job at its last update.
    updated_job_id: String,
    /// The edits of the last update, or none if it has applied `--from-now`.
    last_edits: Vec<(Edit, usize)>,
    /// The snapshots that must outlive the job.
    kept_snapshots: Vec<String>,
    has_spilled: bool,
    may_repeat_dead_letters: bool,
    has_expired_input: bool,
    /// The number of rows that have been written to each table.
    rows_written: [usize; 2],
    /// The number of bad records that have been written.
    bad_records: i64,
    outcome: &'a mut Outcome,
}

/// The effect of a step that has not failed.
enum Effect {
    Applied,
    /// Weir rejected the step with this error, and the job continues.
    Rejected(String),
    /// The step has no meaning or no predictable outcome at this point.
    Omitted,
    /// The job ended with this error instead of producing wrong results.
    Ended(String),
}

impl<'a> Run<'a> {
    fn new(scenario: &Scenario, servers: &'a Servers, timeout: Duration, outcome: &'a mut Outcome) -> Self {
        let deployment = Deployment::start(&scenario.setup, timeout);
        let prefix = servers.unique_prefix();
        let origin = sources::open(&scenario.setup, servers, &deployment.cluster, &prefix);
        let data = Dataset::new(scenario.seed, &scenario.setup);
        data.tables.iter().for_each(|table| origin.create(&deployment.cluster, table.name));
        Self {
            deployment,
            servers,
            prefix,
            origin,
            constants: None,
            destinations: BTreeMap::new(),
            data,
            job: scenario.job(),
            history: Vec::new(),
            updated_job_id: String::new(),
            last_edits: Vec::new(),
            kept_snapshots: Vec::new(),
            has_spilled: false,
            may_repeat_dead_letters: false,
            has_expired_input: false,
            rows_written: [0; 2],
            bad_records: 0,
            outcome,
        }
    }

    fn execute(mut self, scenario: &Scenario) -> Result {
        let setup = scenario.setup;
        self.feed(scenario.backlog, Lag::None);
        let sql = self.prepare(&scenario.job());
        if let Err(failure) = self.deployment.submit(&sql, setup.parallelism, &[]) {
            // Some operators in event time accept only inserts, and only a window can use the time of an upsert table.
            let lacks_time =
                setup.source == Source::UpsertKafka && !(setup.operation.is_window() && setup.input.is_stateless());
            let is_unsupported = (setup.source.has_updates() && failure.detail.contains("UNSUPPORTED"))
                || (lacks_time && failure.detail.contains("is not a time attribute"));
            if !(setup.uses_event_time() && is_unsupported) {
                return Err(failure);
            }
            self.reject(Vec::new(), failure.detail);
            return Ok(());
        }
        self.deployment.eventually(|| self.deployment.job_in("RUNNING"))?;
        let mut features = BTreeSet::new();
        for step in &scenario.steps {
            self.outcome.steps_started += 1;
            if !step.applies_to(&self.job) {
                continue;
            }
            match self.step(step)? {
                Effect::Applied => features.extend(step.features()),
                Effect::Omitted => {}
                Effect::Rejected(error) => self.reject(step.features(), error),
                Effect::Ended(error) => {
                    self.reject(step.features(), error);
                    return Ok(());
                }
            }
        }
        self.finish()?;
        let memory = if self.has_spilled { Memory::Spilling } else { Memory::Default };
        features.extend(Setup { memory, ..setup }.features());
        self.outcome.covered = features;
        Ok(())
    }

    fn reject(&mut self, mut features: Vec<String>, error: String) {
        features.extend(self.job.setup.features());
        self.outcome.rejections.push(Rejection { features, error });
    }

    fn step(&mut self, step: &Step) -> Result<Effect> {
        match step {
            Step::Feed(volume, lag) => {
                self.grow();
                self.feed(*volume, *lag);
            }
            Step::Check => self.check()?,
            Step::Savepoint => self.kept_snapshots.push(id_of(&self.deployment.operate(&["savepoint"])?)),
            Step::PinCheckpoint => {
                // A newer checkpoint can replace this one before it is pinned.
                let pinned = self.deployment.eventually(|| {
                    self.deployment.weir(&["snapshots", "pin", &id_of(&self.deployment.operate(&["checkpoint"])?)])
                })?;
                self.kept_snapshots.push(id_of(&pinned));
            }
            Step::Restore(parallelism) => {
                let savepoint = self.stop()?;
                self.feed(Volume::Small, Lag::None);
                let sql = self.prepare(&self.job.clone());
                self.deployment.submit(&sql, *parallelism, &["-s", &savepoint])?;
            }
            Step::Resume => {
                self.deployment.operate(&["suspend"])?;
                self.feed(Volume::Small, Lag::None);
                self.deployment.job_id = id_of(&self.deployment.weir(&["resume", "-d", &self.deployment.job_id])?);
            }
            Step::Rescale(parallelism) => _ = self.deployment.operate(&["rescale", "-p", parallelism.argument()])?,
            Step::Update(edits, fault) => return self.update(edits, *fault),
            Step::CancelUpdate(edits, state) => return self.cancel_update(edits, *state),
            Step::Expire => self.expire()?,
            Step::UpdateFromNow(edit) => return self.update_from_now(*edit),
            Step::Rollback => return self.roll_back(),
            Step::Migrate(migration) => return self.migrate(*migration),
            Step::Resync(kill) => return self.resync(*kill),
            Step::Replicate(schema, kill) => self.replicate(*schema, *kill)?,
            Step::Kill(process) => {
                self.deployment.kill(*process);
                if *process != Process::Store {
                    self.feed(Volume::Small, Lag::None);
                }
                self.deployment.restart(*process);
            }
            Step::Crash(stage) => {
                self.deployment.set_fail_point(&format!("snapshot.{stage:?}").to_lowercase());
                self.feed(Volume::Small, Lag::None);
                self.deployment.crash_with(&["checkpoint", &self.deployment.job_id.clone()])?;
            }
            Step::RollingRestart => {
                for name in TASK_MANAGERS {
                    self.deployment.operate(&["checkpoint"])?;
                    self.deployment.cluster.terminate(name);
                    self.deployment.cluster.restart(name);
                }
            }
            Step::Outage => {
                self.servers.set_available(false);
                // A sink notices the outage only if it has rows to write.
                if matches!(self.job.setup.source, Source::Stream | Source::ChangeStream) {
                    self.feed(Volume::Small, Lag::None);
                }
                std::thread::sleep(OUTAGE);
                self.deployment.kill(Process::Store);
                self.servers.set_available(true);
                self.deployment.restart(Process::Store);
            }
            Step::ChangeAccess => {
                let savepoint = self.stop()?;
                self.feed(Volume::Small, Lag::None);
                self.job.rename_hosts();
                self.change_passwords();
                let sql = self.prepare(&self.job.clone());
                self.deployment.submit(&sql, self.job.setup.parallelism, &["-s", &savepoint])?;
            }
            Step::RotatePasswords(renewal) => return self.rotate_passwords(*renewal),
            Step::RotateSavepoints => return self.rotate_savepoints(),
            Step::LimitMemory => _ = self.deployment.weir(&["quota", "set", "cluster", "--memory-bytes", "1MiB"])?,
            Step::ReplaceStore => self.replace_store()?,
            Step::EditGroup(kill) => self.edit_group(*kill)?,
            Step::OutlastTtl => self.outlast_ttl()?,
            Step::ExpireState => self.expire_state()?,
            Step::Disconnect => self.servers.disconnect(&self.prefix),
        }
        Ok(Effect::Applied)
    }

    fn change_passwords(&mut self) {
        self.origin.change_password();
        self.constants.iter_mut().for_each(Database::change_password);
        self.destinations.values_mut().for_each(|destination| destination.change_password());
    }

    fn feed(&mut self, volume: Volume, lag: Lag) {
        let changes = self.data.advance(volume, lag);
        if self.job.setup.bad_input == BadInput::DeadLetters {
            self.write_bad_record();
        }
        self.write(&changes);
    }

    /// Gives the tables the partitions that they still lack.
    fn grow(&mut self) {
        let partitions = self.job.setup.layout.partitions();
        if std::mem::replace(&mut self.data.partitions, partitions) < partitions {
            self.data.tables.iter().for_each(|table| self.origin.grow(table.name, partitions));
        }
    }

    /// Writes a malformed record, or a row whose event time cannot be computed. Only a query in event time needs that time.
    fn write_bad_record(&mut self) {
        let fails_in_expression = self.job.setup.uses_event_time() && self.bad_records % 2 == 1;
        self.bad_records += 1;
        let id = BAD_ID_BASE - self.bad_records;
        let record = if fails_in_expression { json!({"id": id}).to_string() } else { format!("{{\"id\":{id},") };
        self.origin.write_record(&self.deployment.cluster, "a", self.bad_records, &record);
    }

    fn count_written(&mut self, changes: &[Vec<Change>]) {
        self.rows_written.iter_mut().zip(changes).for_each(|(written, changes)| *written += changes.len());
    }

    fn write(&mut self, changes: &[Vec<Change>]) {
        self.count_written(changes);
        let write = || {
            for (table, changes) in self.data.tables.iter().zip(changes).filter(|(_, changes)| !changes.is_empty()) {
                self.origin.write(&self.deployment.cluster, table.name, changes);
            }
        };
        if self.job.setup.watermarks == Watermarks::IdleTimeout { self.deployment.frozen(write) } else { write() }
    }

    /// Creates the destinations of a version of the job, and returns its script.
    fn prepare(&mut self, job: &Job) -> String {
        for name in &job.destinations {
            self.destinations.entry(name).or_insert_with(|| {
                sinks::create(&job.setup, self.servers, &self.deployment.cluster, &format!("{}{name}", self.prefix))
            });
        }
        if job.setup.reads_constants_from_postgres() && self.constants.is_none() {
            self.constants = Some(self.servers.create_constants(&self.prefix));
        }
        let destinations: Vec<_> = job.destinations.iter().map(|name| self.destinations[name].as_ref()).collect();
        let constants = match job.setup.lookups {
            Lookups::Database => self.constants.as_ref().map(|database| database.jdbc_options(job.source_host, "c")),
            Lookups::Http => Some(self.servers.http_constants_options(job.source_host)),
        };
        self.outcome.sql = script(job, self.origin.as_ref(), constants.as_deref(), &destinations);
        self.outcome.sql.clone()
    }

    fn check(&mut self) -> Result {
        self.converge(&self.expectations())
    }

    fn expectations(&self) -> Vec<Expectation> {
        self.expectations_over(&self.data)
    }

    fn expectations_over(&self, data: &Dataset) -> Vec<Expectation> {
        let expect = |name: &&str| Expectation::new(&self.servers.duckdb, data, &self.job, &self.history, name);
        self.job.destinations.iter().map(expect).collect()
    }

    /// Waits until the output is right. An exactly-once sink needs checkpoints for that.
    fn converge(&mut self, expectations: &[Expectation]) -> Result {
        let shown = self.deployment.eventually(|| {
            let shown = self.deployment.job_in("RUNNING")?;
            if self.job.setup.delivery == Delivery::ExactlyOnce || self.job.setup.bad_input == BadInput::DeadLetters {
                self.deployment.weir(&["checkpoint", &self.deployment.job_id])?;
            }
            self.compare(expectations)
                .and_then(|()| self.compare_materialized(MATERIALIZED_TABLE, &expectations[0]))
                .map_err(|Failure { symptom, detail }| {
                symptom
                    .with(format!("{detail}; late rows: {}; waiting for {}", shown["late_rows"], shown["waiting_for"]))
            })?;
            Ok(shown)
        })?;
        let mut subtasks = items(&shown["chains"]).flat_map(|chain| items(&chain["subtasks"]));
        self.has_spilled |=
            subtasks.any(|subtask| subtask["spill"]["lookups"] != 0 || subtask["spill"]["disk_bytes"] != 0);
        Ok(())
    }

    fn compare(&self, expectations: &[Expectation]) -> Result {
        for (name, expectation) in self.job.destinations.iter().zip(expectations) {
            if let Some(difference) = expectation.difference(&self.destinations[name].read(&self.deployment.cluster)) {
                return Err(Symptom::WrongRows.with(format!("{name}: {difference}")));
            }
        }
        // A paused partition has unread records until the last rows arrive.
        if self.job.setup.watermarks == Watermarks::MaxDrift { Ok(()) } else { self.compare_dead_letters() }
    }

    /// Checks a materialized table of a running job. A cancellation drops the table.
    fn compare_materialized(&self, name: &str, expectation: &Expectation) -> Result {
        if self.job.setup.materialized == Materialized::No {
            return Ok(());
        }
        let rows = sinks::read_materialized(&self.deployment.cluster, name);
        let difference = rows.map_or_else(Some, |rows| expectation.difference(&rows));
        difference.map_or(Ok(()), |difference| {
            Err(Symptom::WrongRows.with(format!("materialized table {name}: {difference}")))
        })
    }

    /// Checks that each bad record has one dead letter. An update may repeat it only after a warning.
    fn compare_dead_letters(&self) -> Result {
        if self.bad_records == 0 {
            return Ok(());
        }
        let letters = self.deployment.cluster.weir(&["stream", "read", DEAD_LETTERS]).stdout;
        let count = |number: i64| letters.matches(&(BAD_ID_BASE - number).to_string()).count();
        let counts: Vec<usize> = (1..=self.bad_records).map(count).collect();
        let is_exact = counts.iter().all(|count| *count == 1 || (*count > 1 && self.may_repeat_dead_letters));
        if is_exact && counts.iter().sum::<usize>() == letters.lines().count() {
            return Ok(());
        }
        Err(Symptom::WrongRows.with(format!("dead letters per bad record: {counts:?} in {letters}")))
    }

    /// Runs a statement if the job has a materialized table.
    fn execute_on_tables(&self, statement: &str) -> Result {
        if self.job.setup.materialized == Materialized::No {
            return Ok(());
        }
        let ran = self.deployment.cluster.weir(&["sql", "-e", statement]);
        if ran.code == 0 { Ok(()) } else { Err(Symptom::CommandFailed.with(format!("{statement}: {}", ran.stderr))) }
    }

    fn create_derived_table(&self) -> Result {
        let create = format!("CREATE MATERIALIZED TABLE {DERIVED_TABLE} AS SELECT * FROM {MATERIALIZED_TABLE}");
        self.deployment.eventually(|| self.execute_on_tables(&create))
    }

    fn check_and_drop_derived_table(&self, expectation: &Expectation) -> Result {
        self.deployment.eventually(|| self.compare_materialized(DERIVED_TABLE, expectation))?;
        self.execute_on_tables(&format!("DROP MATERIALIZED TABLE {DERIVED_TABLE}"))
    }

    fn finish(&mut self) -> Result {
        self.create_derived_table()?;
        self.feed(Volume::Small, Lag::None);
        let closing_rows = self.data.close();
        self.write(&closing_rows);
        let mut expectations = self.expectations();
        // The output can be right by coincidence while the job still has unread input, so it must be right twice.
        self.converge(&expectations)?;
        self.converge(&expectations)?;
        self.check_and_drop_derived_table(&expectations[0])?;
        let (command, state): (&[&str], _) = match self.job.setup.ending {
            Ending::Drain => (&["stop", "--drain"], "STOPPED"),
            Ending::Cancel => (&["cancel"], "CANCELLED"),
        };
        // The checkpoints of a suspended job are retained until its successor has one. An automatic resync can delay it.
        self.deployment.eventually(|| self.deployment.operate(&["checkpoint"]))?;
        self.deployment.operate(command)?;
        self.deployment.eventually(|| self.deployment.job_in(state))?;
        if self.job.setup.ending == Ending::Drain {
            expectations.iter_mut().for_each(Expectation::end_event_time);
        }
        self.compare(&expectations)?;
        self.compare_dead_letters()?;
        for snapshot in &self.kept_snapshots {
            self.deployment.weir(&["snapshots", "verify", snapshot])?;
        }
        self.deployment.eventually(|| {
            let mut left = self.deployment.leftovers()?;
            left.extend(self.origin.leftovers());
            left.extend(self.destinations.values().flat_map(|destination| destination.leftovers()));
            if left.is_empty() { Ok(()) } else { Err(Symptom::Leftovers.with(left.join(", "))) }
        })
    }
}
