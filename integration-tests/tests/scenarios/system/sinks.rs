//! Reads the committed results from the external system of each sink connector.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_kafka_client::Stage;
use weir_testkit::database::Product;

use super::encodings;
use super::servers::{Database, Servers};
use crate::model::job::Job;
use crate::model::setup::{BadOutput, Delivery, Encoding, PartFiles, Setup, Sink, SinkMode};
use crate::oracle::{ResultRow, Table, parse_table, sum_changes};

pub(super) const RESULT_COLUMNS: &str = "c0 BIGINT, c1 BIGINT, c2 BIGINT, c3 BIGINT";
/// A constraint that about one result in eleven violates.
const CHECK: &str = ", CHECK (MOD(COALESCE(c0, 1) + COALESCE(c1, 0) + COALESCE(c2, 0) + COALESCE(c3, 0), 11) <> 0)";

/// An external table that receives results.
pub(super) trait Destination {
    /// Returns the contents of the table's `WITH` clause.
    fn options(&self, job: &Job) -> String;

    /// Declares the table that receives the results which this one rejects.
    fn dead_letter_table(&self, _job: &Job) -> Option<String> {
        None
    }

    /// Returns the results, including those that have become dead letters.
    fn read(&self, cluster: &Cluster) -> Table;

    /// Changes the password with which jobs log in, if the system has one.
    fn change_password(&mut self) {}

    /// Lists the resources that Weir still has in the system.
    fn leftovers(&self) -> Vec<String> {
        Vec::new()
    }
}

pub(super) fn create<'a>(
    setup: &Setup,
    servers: &'a Servers,
    cluster: &Cluster,
    name: &str,
) -> Box<dyn Destination + 'a> {
    let mode = setup.sink_mode;
    let table = |product| {
        let database = servers.create_database(product, name.to_owned());
        let key = if mode == SinkMode::Upsert { ", PRIMARY KEY (c0)" } else { "" };
        let check = if setup.bad_output == BadOutput::Rejected { CHECK } else { "" };
        database.sql(&format!(
            "CREATE TABLE results ({RESULT_COLUMNS}{key}{check}); CREATE TABLE rejected (source_text TEXT)"
        ));
        Box::new(DatabaseTable(database))
    };
    match setup.sink {
        Sink::Stream => {
            let name = format!("test/{name}");
            cluster.weir_json(&["stream", "create", &name]);
            Box::new(Stream { name, mode })
        }
        Sink::Directory => Box::new(Directory(cluster.path(name))),
        Sink::Kafka => {
            servers.runtime.block_on(servers.kafka().create(name, 2));
            let encoding = if mode == SinkMode::Append { setup.encoding } else { Encoding::Json };
            Box::new(Topic { servers, name: name.to_owned(), mode, encoding })
        }
        Sink::UpsertKafka => {
            servers.runtime.block_on(servers.kafka().create(name, 2));
            Box::new(UpsertTopic { servers, name: name.to_owned() })
        }
        Sink::Search => {
            let settings = r#"{"settings": {"number_of_replicas": 0, "max_result_window": 1000000}}"#;
            servers.search().request("PUT", &format!("/{name}"), settings).expect("a new index");
            Box::new(SearchIndex { servers, name: name.to_owned() })
        }
        Sink::Iceberg => Box::new(IcebergTable { servers, name: name.to_owned() }),
        Sink::Http => Box::new(HttpReceiver { servers, path: format!("/{name}"), mode }),
        Sink::Bucket => Box::new(BucketDirectory { servers, name: name.to_owned() }),
        Sink::Postgres => table(Product::Postgres),
        Sink::MySql => table(Product::MySql),
    }
}

/// Reads a materialized table, or returns the error.
pub(super) fn read_materialized(cluster: &Cluster, name: &str) -> Result<Table, String> {
    let ran = cluster.weir(&["--json", "sql", "-e", &format!("SELECT * FROM {name}")]);
    if ran.code == 0 { Ok(materialize(&parse_lines(&ran.stdout), SinkMode::Append)) } else { Err(ran.stderr) }
}

fn delivery_option(job: &Job) -> &'static str {
    match job.setup.delivery {
        Delivery::ExactlyOnce => "'sink.delivery-guarantee' = 'exactly-once'",
        Delivery::AtLeastOnce => "'sink.delivery-guarantee' = 'at-least-once'",
    }
}

fn record_options(job: &Job) -> String {
    let format = if job.setup.sink_mode == SinkMode::Append { "json" } else { "debezium-json" };
    format!("'format' = '{format}', {}", delivery_option(job))
}

fn parse_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("JSON lines")).collect()
}

/// Applies a log of records. In an upsert table, only the last change of each key counts.
fn materialize(records: &[Value], mode: SinkMode) -> Table {
    let row = |value: &Value| -> ResultRow { ["c0", "c1", "c2", "c3"].map(|column| value[column].as_i64()) };
    let images = records.iter().flat_map(|record| [(&record["before"], -1), (&record["after"], 1)]);
    let changes = images.filter(|(image, _)| !image.is_null()).map(|(image, count)| (row(image), count));
    match mode {
        SinkMode::Append => sum_changes(records.iter().map(|record| (row(record), 1))),
        SinkMode::Changelog => sum_changes(changes),
        SinkMode::Upsert => {
            let latest: BTreeMap<_, _> = changes.map(|(row, count)| (row[0], (row, count.max(0)))).collect();
            sum_changes(latest.into_values())
        }
    }
}

struct Stream {
    name: String,
    mode: SinkMode,
}

impl Destination for Stream {
    fn options(&self, job: &Job) -> String {
        format!("'connector' = 'stream-store', 'stream' = '{}', {}", self.name, record_options(job))
    }

    fn read(&self, cluster: &Cluster) -> Table {
        let ran = cluster.weir(&["stream", "read", &self.name]);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        materialize(&parse_lines(&ran.stdout), self.mode)
    }
}

struct Directory(String);

impl Directory {
    fn files(&self, prefix: &str) -> Vec<String> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let matching = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        matching.map(|entry| entry.path().display().to_string()).collect()
    }
}

impl Destination for Directory {
    fn options(&self, job: &Job) -> String {
        let rolling = match job.setup.part_files {
            PartFiles::PerCheckpoint => "",
            PartFiles::Compacted => ", 'auto-compaction' = 'true', 'compaction.file-size' = '16 kb'",
            PartFiles::Spanning => ", 'sink.rolling-policy.rollover-interval' = '1 s'",
        };
        format!("'connector' = 'filesystem', 'path' = '{}', 'format' = 'json'{rolling}", self.0)
    }

    fn read(&self, _: &Cluster) -> Table {
        let text: String = self.files("part-").iter().map(|file| fs::read_to_string(file).expect("a file")).collect();
        materialize(&parse_lines(&text), SinkMode::Append)
    }

    fn leftovers(&self) -> Vec<String> {
        [".part-", ".segments-", ".staged"].into_iter().flat_map(|prefix| self.files(prefix)).collect()
    }
}

struct Topic<'a> {
    servers: &'a Servers,
    name: String,
    mode: SinkMode,
    encoding: Encoding,
}

impl Destination for Topic<'_> {
    fn options(&self, job: &Job) -> String {
        let connector = self.servers.kafka().connector().replace("127.0.0.1", job.sink_host);
        let name = &self.name;
        let format = self.servers.format_options(self.encoding, job.sink_host);
        let records = record_options(job).replace("'format' = 'json'", &format);
        format!("{connector}, 'topic' = '{name}', 'sink.transactional-id-prefix' = '{name}', {records}")
    }

    fn read(&self, _: &Cluster) -> Table {
        let records = self.servers.runtime.block_on(self.servers.kafka().read_bytes(&self.name));
        let values =
            records.iter().map(|(_, value)| encodings::decode(self.encoding, value.as_ref().expect("a value")));
        materialize(&values.collect::<Vec<_>>(), self.mode)
    }

    fn leftovers(&self) -> Vec<String> {
        let listed = self.servers.runtime.block_on(self.servers.kafka().client.open_transactions(&self.name));
        let open = listed.expect("transactions").into_iter().filter(|transaction| transaction.stage != Stage::Aborted);
        open.map(|transaction| format!("{transaction:?}")).collect()
    }
}

struct UpsertTopic<'a> {
    servers: &'a Servers,
    name: String,
}

impl Destination for UpsertTopic<'_> {
    fn options(&self, job: &Job) -> String {
        let options = self.servers.upsert_kafka_options(&self.name, job.sink_host);
        format!("{options}, 'sink.transactional-id-prefix' = '{}', {}", self.name, delivery_option(job))
    }

    fn read(&self, _: &Cluster) -> Table {
        let records = self.servers.runtime.block_on(self.servers.kafka().read_with_keys(&self.name));
        let latest: BTreeMap<_, _> = records.into_iter().collect();
        materialize(&latest.into_values().flatten().collect::<Vec<_>>(), SinkMode::Append)
    }
}

struct SearchIndex<'a> {
    servers: &'a Servers,
    name: String,
}

impl Destination for SearchIndex<'_> {
    fn options(&self, job: &Job) -> String {
        let hosts = self.servers.search().url().replace("127.0.0.1", job.sink_host);
        format!("'connector' = 'opensearch-2', 'hosts' = '{hosts}', 'index' = '{}'", self.name)
    }

    fn read(&self, _: &Cluster) -> Table {
        let request =
            |action| self.servers.search().request("POST", &format!("/{}/{action}", self.name), "").expect(action);
        request("_refresh");
        let found = request("_search?size=1000000&filter_path=hits.hits._source");
        let hits = found["hits"]["hits"].as_array().into_iter().flatten();
        materialize(&hits.map(|hit| hit["_source"].clone()).collect::<Vec<_>>(), SinkMode::Append)
    }
}

struct IcebergTable<'a> {
    servers: &'a Servers,
    name: String,
}

impl Destination for IcebergTable<'_> {
    fn options(&self, job: &Job) -> String {
        self.servers.iceberg_options(&self.name, job.sink_host)
    }

    fn read(&self, _: &Cluster) -> Table {
        parse_table(&self.servers.iceberg().rows(&format!("db.{}", self.name)), '|')
    }

    fn leftovers(&self) -> Vec<String> {
        self.servers.iceberg().leftovers(&format!("db.{}", self.name))
    }
}

struct HttpReceiver<'a> {
    servers: &'a Servers,
    path: String,
    mode: SinkMode,
}

impl Destination for HttpReceiver<'_> {
    fn options(&self, job: &Job) -> String {
        let server = self.servers.http().url().replace("127.0.0.1", job.sink_host);
        format!("'connector' = 'http-async-sink', 'url' = '{server}{}'", self.path)
    }

    fn read(&self, _: &Cluster) -> Table {
        let mut records = Vec::new();
        for request in self.servers.http().requests().iter().filter(|request| request.target == self.path) {
            let rows: Vec<Value> = serde_json::from_str(&request.body).expect("an array");
            records.extend(rows.into_iter().map(|row| match (self.mode, request.method.as_str()) {
                (SinkMode::Append, _) => row,
                (_, "DELETE") => json!({"before": row}),
                _ => json!({"after": row}),
            }));
        }
        materialize(&records, self.mode)
    }
}

struct BucketDirectory<'a> {
    servers: &'a Servers,
    name: String,
}

impl Destination for BucketDirectory<'_> {
    fn options(&self, job: &Job) -> String {
        self.servers.bucket_options(&self.name, job.sink_host)
    }

    fn read(&self, _: &Cluster) -> Table {
        let keys = self.servers.bucket().keys(&format!("{}/part-", self.name)).expect("a listing");
        let download =
            format!("for key in {keys:?}: sys.stdout.buffer.write(s3.open_input_stream('weir/' + key).read())");
        materialize(&parse_lines(&self.servers.bucket().pyarrow(&download).expect("a download")), SinkMode::Append)
    }

    fn leftovers(&self) -> Vec<String> {
        let uploads = self.servers.bucket().unfinished_uploads().expect("a listing");
        (uploads > 0).then(|| format!("{uploads} uploads")).into_iter().collect()
    }
}

struct DatabaseTable<'a>(Database<'a>);

impl DatabaseTable<'_> {
    fn connector(&self, job: &Job, table: &str) -> String {
        format!("{}, {}", self.0.jdbc_options(job.sink_host, table), delivery_option(job))
    }
}

impl Destination for DatabaseTable<'_> {
    fn options(&self, job: &Job) -> String {
        let mut options = self.connector(job, "results");
        if job.setup.bad_output == BadOutput::Rejected {
            options += ", 'error-handling.mode' = 'log', 'error-handling.max-percent' = '100'";
            options += &format!(", 'error-handling.log.target' = 'rejected_{}'", self.0.name);
        }
        options
    }

    fn dead_letter_table(&self, job: &Job) -> Option<String> {
        let options = self.connector(job, "rejected");
        let table = format!("CREATE TABLE rejected_{} (source_text STRING) WITH ({options});", self.0.name);
        (job.setup.bad_output == BadOutput::Rejected).then_some(table)
    }

    fn read(&self, _: &Cluster) -> Table {
        let lines = self.0.sql("SELECT * FROM results; SELECT * FROM rejected");
        let (letters, rows): (Vec<String>, Vec<String>) = lines.into_iter().partition(|line| line.starts_with('{'));
        let rejected = materialize(&parse_lines(&letters.join("\n")), SinkMode::Append);
        sum_changes(parse_table(&rows, '|').into_iter().chain(rejected))
    }

    fn change_password(&mut self) {
        self.0.change_password();
    }

    fn leftovers(&self) -> Vec<String> {
        let schema = if self.0.is_postgres() { "public" } else { &self.0.name };
        self.0.sql(&format!(
            "SELECT table_name FROM information_schema.tables WHERE table_schema = '{schema}' AND table_name NOT IN ('results', 'rejected')"
        ))
    }
}
