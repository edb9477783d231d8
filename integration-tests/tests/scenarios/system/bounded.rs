//! Runs the steps of the conformance suite on a source whose contents are fixed. The output must equal that of a job that
//! reads the source without interruption.

use weir_integration_tests::cluster::DEADLINE;
use weir_testkit::database::Product;
use weir_testkit::programs::installed;
use weir_testkit::size::sized;

use super::deployment::{Deployment, id_of};
use super::servers::{Database, OUTAGE, Servers};
use super::{Result, Symptom};
use crate::model::setup::{Parallelism, Setup};
use crate::model::step::Process;

/// The time for which a generator runs, so that it meets all faults.
const GENERATOR_SECONDS: usize = 21;
const COLUMNS: &str = "id BIGINT, name STRING";

fn row_count() -> usize {
    sized(8_500, 85_000)
}

#[derive(Clone, Copy)]
pub(crate) enum BoundedSource {
    Datagen,
    Faker,
    Nexmark,
    PostgresScan,
    MySqlScan,
}

impl BoundedSource {
    fn is_replayable(self) -> bool {
        !matches!(self, Self::Datagen | Self::Faker)
    }
}

struct Input<'a> {
    source: BoundedSource,
    database: Option<Database<'a>>,
    host: &'static str,
    rows_per_second: usize,
}

impl Input<'_> {
    /// Declares the view `input`, which has [`COLUMNS`].
    fn declaration(&self) -> String {
        let count = row_count();
        let rate = self.rows_per_second;
        let generated = format!("'number-of-rows' = '{count}', 'rows-per-second' = '{rate}'");
        let options = match (self.source, &self.database) {
            (_, Some(database)) => database.jdbc_options(self.host, "a"),
            (BoundedSource::Nexmark, _) => {
                return format!(
                    "CREATE TABLE a (event_type INT, bid ROW<auction BIGINT, bidder BIGINT, price BIGINT, channel STRING,
                     url STRING, `dateTime` TIMESTAMP(3), extra STRING>)
                     WITH ('connector' = 'nexmark', 'events.num' = '{count}', 'emit.rate' = '{rate}');
                     CREATE VIEW input AS SELECT bid.price AS id, bid.url AS name FROM a;"
                );
            }
            (BoundedSource::Faker, _) => format!(
                "'connector' = 'faker', {generated}, 'fields.name.expression' = '#{{Name.lastName}}',
                 'fields.id.expression' = '#{{number.numberBetween ''0'',''1000000000''}}'"
            ),
            _ => format!("'connector' = 'datagen', {generated}, 'fields.name.length' = '8'"),
        };
        format!("CREATE TABLE a ({COLUMNS}) WITH ({options}); CREATE VIEW input AS SELECT * FROM a;")
    }

    /// Returns a job that copies the input to `streams`. An endless generator keeps it running.
    fn script(&self, streams: &[&str]) -> String {
        let mut script = self.declaration();
        for stream in streams {
            script += &format!(
                "CREATE TABLE {stream} ({COLUMNS}) WITH ('connector' = 'stream-store', 'stream' = 'test/{stream}',
                 'format' = 'json', 'sink.delivery-guarantee' = 'exactly-once'); INSERT INTO {stream} SELECT * FROM input;"
            );
        }
        script += "CREATE TABLE ticks (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');";
        for sink in ["print", "blackhole"] {
            script += &format!(
                "CREATE TABLE to_{sink} (n INT) WITH ('connector' = '{sink}'); INSERT INTO to_{sink} SELECT * FROM ticks;"
            );
        }
        script
    }
}

/// Runs the suite, unless the source's server is not installed.
pub(crate) fn check(source: BoundedSource, servers: &Servers) -> Result {
    let database = match source {
        BoundedSource::PostgresScan => Some((Product::Postgres, "postgres")),
        BoundedSource::MySqlScan => Some((Product::MySql, "mysql9")),
        _ => None,
    };
    if database.is_some_and(|(_, server)| installed(server).is_none()) {
        return Ok(());
    }
    let database = database.map(|(product, _)| servers.create_database(product, "input".to_owned()));
    if let Some(database) = &database {
        let rows: Vec<String> = (0..row_count()).map(|id| format!("({id}, 'row {id}')")).collect();
        database.sql(&format!(
            "CREATE TABLE a (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO a VALUES {}",
            rows.join(",")
        ));
    }
    let mut input = Input { source, database, host: "127.0.0.1", rows_per_second: row_count() };
    let mut deployment = Deployment::start(&Setup::default(), 3 * DEADLINE);
    let streams = ["expected", "results", "copies"];
    for stream in streams {
        deployment.weir(&["stream", "create", &format!("test/{stream}")])?;
    }
    deployment.submit(&input.script(&streams[..1]), Parallelism::One, &[])?;
    let expected = all_rows(&deployment, streams[0])?;
    deployment.operate(&["cancel"])?;

    input.rows_per_second = row_count() / GENERATOR_SECONDS;
    deployment.submit(&input.script(&streams[1..2]), Parallelism::Two, &[])?;
    for process in [Process::AllTaskManagers, Process::JobManager] {
        deployment.operate(&["checkpoint"])?;
        deployment.kill(process);
        deployment.restart(process);
    }
    servers.set_available(false);
    std::thread::sleep(OUTAGE);
    servers.set_available(true);
    for host in ["localhost", "127.0.0.1"] {
        let savepoint = id_of(&deployment.operate(&["stop"])?);
        input.host = host;
        input.database.iter_mut().for_each(Database::change_password);
        deployment.submit(&input.script(&streams[1..2]), Parallelism::One, &["-s", &savepoint])?;
    }
    deployment.operate(&["rescale", "-p", "3"])?;
    deployment.operate(&["checkpoint"])?;
    let file = deployment.cluster.write("new.sql", &input.script(&streams[1..]));
    let update = |flags: &[&str]| deployment.weir(&[&["update", &deployment.job_id, &file], flags].concat());
    let complete_streams = if source.is_replayable() {
        update(&[])?;
        &streams[1..]
    } else {
        // The new stream cannot receive the past rows, so the user must accept that it is partial.
        if !update(&[]).is_err_and(|failure| failure.detail.contains("must be read again")) {
            return Err(Symptom::CommandFailed.with("an update that needs past rows was not rejected"));
        }
        update(&["--from-now"])?;
        &streams[1..2]
    };
    for stream in complete_streams {
        if all_rows(&deployment, stream)? != expected {
            return Err(Symptom::WrongRows.with(format!("{stream} differs from the output of an uninterrupted job")));
        }
    }
    Ok(())
}

/// Waits until a stream has at least [`row_count`] committed rows, and returns them sorted.
fn all_rows(deployment: &Deployment, stream: &str) -> Result<Vec<String>> {
    deployment.eventually(|| {
        deployment.operate(&["checkpoint"])?;
        let output = deployment.cluster.weir(&["stream", "read", &format!("test/{stream}")]).stdout;
        let mut rows: Vec<String> = output.lines().map(str::to_owned).collect();
        rows.sort();
        if rows.len() >= row_count() {
            Ok(rows)
        } else {
            Err(Symptom::WrongRows.with(format!("{stream} has {} rows", rows.len())))
        }
    })
}
