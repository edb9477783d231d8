//! Writes the input tables to the external system of each source connector.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::workload::lines;
use weir_kafka_client::{NewRecord, Producer};
use weir_store_client::partition_of;
use weir_testkit::database::Product;
use weir_types::ids::Parallelism;

use super::deployment::items;
use super::encodings;
use super::servers::{Database, Servers};
use crate::model::data::{Change, Row};
use crate::model::job::Job;
use crate::model::setup::{Encoding, Layout, Partitions, Setup, Source};
use crate::model::step::Migration;

/// The external system that has the input tables.
pub(super) trait Origin {
    fn create(&self, cluster: &Cluster, table: &str);

    /// Returns the contents of the table's `WITH` clause.
    fn options(&self, table: &str, job: &Job) -> String;

    /// Applies at least one change.
    fn write(&self, cluster: &Cluster, table: &str, changes: &[Change]);

    /// Adds a record that is not a row of the table. Each has another number.
    fn write_record(&self, _: &Cluster, table: &str, _number: i64, _record: &str) {
        panic!("table {table} has no format");
    }

    /// Raises the number of partitions of a table.
    fn grow(&self, table: &str, _partitions: usize) {
        panic!("table {table} is no topic");
    }

    /// Deletes all records of a table, as retention does. The table has this many partitions.
    fn expire(&self, _: &Cluster, table: &str, _partitions: usize) {
        panic!("table {table} is no log");
    }

    fn migrate(&mut self, migration: Migration) {
        panic!("{migration:?} needs a database");
    }

    /// Returns the database that has the tables, if they are captured.
    fn database(&self) -> Option<&Database<'_>> {
        None
    }

    /// Changes the password with which jobs log in, if the system has one.
    fn change_password(&mut self) {}

    /// Lists the resources that Weir still has in the system.
    fn leftovers(&self) -> Vec<String> {
        Vec::new()
    }
}

pub(super) fn open<'a>(setup: &Setup, servers: &'a Servers, cluster: &Cluster, prefix: &str) -> Box<dyn Origin + 'a> {
    let partitions = setup.layout.partitions();
    let captured = |product| CapturedTables {
        database: servers.create_database(product, format!("{prefix}input")),
        key: primary_key(setup),
        migrations: 0,
    };
    match setup.source {
        Source::Stream | Source::ChangeStream => {
            Box::new(Streams { partitions, is_debezium: setup.source.has_updates() })
        }
        Source::Directory => Box::new(Directories { root: cluster.path("input"), layout: setup.layout }),
        Source::Kafka => {
            let partitions = if setup.partitions == Partitions::Growing { 1 } else { partitions };
            Box::new(KafkaTopics { servers, prefix: prefix.to_owned(), partitions, encoding: setup.encoding })
        }
        Source::UpsertKafka => {
            Box::new(UpsertTopics { servers, prefix: prefix.to_owned(), partitions, key: primary_key(setup) })
        }
        Source::Bucket => Box::new(BucketDirectories { servers, prefix: prefix.to_owned() }),
        Source::Iceberg => Box::new(IcebergTables { servers, prefix: prefix.to_owned(), key: primary_key(setup) }),
        Source::PostgresCdc => Box::new(captured(Product::Postgres)),
        Source::MySqlCdc => Box::new(captured(Product::MySql)),
    }
}

/// Returns the key of a captured table. An initial snapshot in the order of `code` is not in the order of time.
pub(super) fn primary_key(setup: &Setup) -> &'static str {
    if setup.uses_event_time() { "code" } else { "id" }
}

fn rows_of(partition: usize, changes: &[Change]) -> Vec<Value> {
    changes.iter().map(Change::row).filter(|row| row.partition == partition).map(|row| json!(row)).collect()
}

struct Streams {
    partitions: usize,
    is_debezium: bool,
}

impl Origin for Streams {
    fn create(&self, cluster: &Cluster, table: &str) {
        cluster.weir_json(&["stream", "create", &format!("test/{table}"), "-p", &self.partitions.to_string()]);
    }

    fn options(&self, table: &str, _: &Job) -> String {
        let format = if self.is_debezium { "debezium-json" } else { "json" };
        format!("'connector' = 'stream-store', 'stream' = 'test/{table}', 'format' = '{format}'")
    }

    fn write(&self, cluster: &Cluster, table: &str, changes: &[Change]) {
        let count = Parallelism::new(self.partitions as u32).expect("a few partitions");
        let mut keys: Vec<String> = (0..100).map(|key| key.to_string()).collect();
        keys.sort_by_key(|key| partition_of(key.as_bytes(), count));
        keys.dedup_by_key(|key| partition_of(key.as_bytes(), count));
        let record = |change: &Change| {
            let mut record = match change {
                Change::Insert(row) if !self.is_debezium => json!(row),
                Change::Insert(row) => json!({"op": "c", "after": row}),
                Change::Update { before, after } => json!({"op": "u", "before": before, "after": after}),
                Change::Delete(row) => json!({"op": "d", "before": row}),
            };
            record["route"] = json!(keys[change.row().partition]);
            record
        };
        let file = cluster.write("rows.jsonl", &lines(&changes.iter().map(record).collect::<Vec<_>>()));
        cluster.weir_json(&["stream", "append", &format!("test/{table}"), &file, "--key", "route"]);
    }

    fn write_record(&self, cluster: &Cluster, table: &str, _: i64, record: &str) {
        let file = cluster.write("record.txt", record);
        cluster.weir_json(&["stream", "append", &format!("test/{table}"), &file, "--raw"]);
    }

    fn expire(&self, cluster: &Cluster, table: &str, _: usize) {
        let stream = format!("test/{table}");
        for partition in items(&cluster.weir_json(&["stream", "describe", &stream])["partitions"]) {
            let end = format!("{}={}", partition["partition"], partition["end"]);
            cluster.weir_json(&["stream", "truncate", &stream, "--before", &end, "--force"]);
        }
    }
}

struct Directories {
    root: String,
    layout: Layout,
}

impl Directories {
    /// Moves the files of the first write, as an archiving script would. They must not be read again.
    fn rename_oldest_files(&self, table: &str) {
        let entries = fs::read_dir(Path::new(&self.root).join(table)).expect("a directory");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        if let Some(oldest) = paths.filter(|path| path.is_dir()).min() {
            fs::rename(&oldest, format!("{}-", oldest.display())).expect("a new name");
        }
    }
}

impl Origin for Directories {
    fn create(&self, _: &Cluster, table: &str) {
        fs::create_dir_all(Path::new(&self.root).join(table)).expect("a directory");
    }

    fn options(&self, table: &str, _: &Job) -> String {
        let path = format!("{}/{table}", self.root);
        format!(
            "'connector' = 'filesystem', 'path' = '{path}', 'format' = 'json', 'source.monitor-interval' = '200 ms'"
        )
    }

    fn write(&self, _: &Cluster, table: &str, changes: &[Change]) {
        let files: Vec<Vec<Value>> = match self.layout {
            Layout::FilePerRow => changes.iter().map(|change| vec![json!(change.row())]).collect(),
            layout => (0..layout.partitions()).map(|partition| rows_of(partition, changes)).collect(),
        };
        self.rename_oldest_files(table);
        // The files overlap in time, so they must appear together.
        let staged = Path::new(&self.root).join("staged");
        fs::create_dir(&staged).expect("a directory");
        for (number, rows) in files.iter().enumerate() {
            fs::write(staged.join(format!("{number:05}.json")), lines(rows)).expect("a file");
        }
        fs::rename(staged, format!("{}/{table}/{:07}", self.root, changes[0].row().id)).expect("a new name");
    }

    fn write_record(&self, cluster: &Cluster, table: &str, number: i64, record: &str) {
        let file = cluster.write("record.json", &format!("{record}\n"));
        fs::rename(file, format!("{}/{table}/bad-{number}.json", self.root)).expect("a new name");
    }
}

struct KafkaTopics<'a> {
    servers: &'a Servers,
    prefix: String,
    /// The number of partitions with which a topic is created.
    partitions: usize,
    encoding: Encoding,
}

impl KafkaTopics<'_> {
    /// Appends records, each with its partition.
    fn append(&self, table: &str, records: &[(usize, Vec<u8>)]) {
        let topic = &format!("{}{table}", self.prefix);
        let client = &self.servers.kafka().client;
        self.servers.runtime.block_on(async {
            let mut producer = Producer::open(client).await.expect("a producer");
            for (partition, value) in records {
                let partition = Some(*partition as i32);
                let record = NewRecord { topic, partition, value: Some(value), ..NewRecord::default() };
                producer.send(&record).await.expect("a record");
            }
            producer.flush().await.expect("all records");
        });
    }
}

impl Origin for KafkaTopics<'_> {
    fn create(&self, _: &Cluster, table: &str) {
        let Self { servers, prefix, partitions, .. } = self;
        servers.runtime.block_on(servers.kafka().create(&format!("{prefix}{table}"), *partitions as i32));
        servers.runtime.block_on(servers.kafka().create(&format!("{prefix}{table}2"), 1));
    }

    fn options(&self, table: &str, job: &Job) -> String {
        let name = format!("{}{table}", self.prefix);
        let topics = if job.has_second_topic { format!("{name};{name}2") } else { name.clone() };
        format!(
            "{}, 'topic' = '{topics}', {}, 'properties.group.id' = '{name}', \
             'properties.auto.offset.reset' = 'earliest'",
            self.servers.kafka().connector().replace("127.0.0.1", job.source_host),
            self.servers.format_options(self.encoding, job.source_host)
        )
    }

    fn write(&self, _: &Cluster, table: &str, changes: &[Change]) {
        let partitions: BTreeSet<usize> = changes.iter().map(|change| change.row().partition).collect();
        for partition in partitions {
            let record = |row: &Value| (partition, encodings::encode(self.encoding, row));
            self.append(table, &rows_of(partition, changes).iter().map(record).collect::<Vec<_>>());
        }
    }

    fn write_record(&self, _: &Cluster, table: &str, _: i64, record: &str) {
        self.append(table, &[(0, record.into())]);
    }

    fn grow(&self, table: &str, partitions: usize) {
        self.servers.runtime.block_on(self.servers.kafka().grow(&format!("{}{table}", self.prefix), partitions as i32));
    }

    fn expire(&self, cluster: &Cluster, table: &str, partitions: usize) {
        let topic = format!("{}{table}", self.prefix);
        // The offset -1 stands for the end of a partition.
        let ends: Vec<_> =
            (0..partitions).map(|number| json!({"topic": topic, "partition": number, "offset": -1})).collect();
        let file = cluster.write("ends.json", &json!({"version": 1, "partitions": ends}).to_string());
        let topics = self.servers.kafka();
        let mut command = topics.kafka.tool("org.apache.kafka.tools.DeleteRecordsCommand");
        let output = command.args(["--bootstrap-server", &topics.brokers, "--offset-json-file", &file]).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    }
}

struct UpsertTopics<'a> {
    servers: &'a Servers,
    prefix: String,
    partitions: usize,
    key: &'static str,
}

impl Origin for UpsertTopics<'_> {
    fn create(&self, _: &Cluster, table: &str) {
        let Self { servers, prefix, partitions, .. } = self;
        servers.runtime.block_on(servers.kafka().create(&format!("{prefix}{table}"), *partitions as i32));
    }

    fn options(&self, table: &str, job: &Job) -> String {
        self.servers.upsert_kafka_options(&format!("{}{table}", self.prefix), job.source_host)
    }

    fn write(&self, _: &Cluster, table: &str, changes: &[Change]) {
        let topic = &format!("{}{table}", self.prefix);
        let client = &self.servers.kafka().client;
        self.servers.runtime.block_on(async {
            let mut producer = Producer::open(client).await.expect("a producer");
            for change in changes {
                let row = json!(change.row());
                let key = json!({self.key: row[self.key]}).to_string();
                let row = row.to_string();
                let value = (!matches!(change, Change::Delete(_))).then_some(row.as_bytes());
                let partition = Some(change.row().partition as i32);
                let record = NewRecord { topic, partition, key: Some(key.as_bytes()), value, ..NewRecord::default() };
                producer.send(&record).await.expect("a record");
            }
            producer.flush().await.expect("all records");
        });
    }
}

struct BucketDirectories<'a> {
    servers: &'a Servers,
    prefix: String,
}

impl Origin for BucketDirectories<'_> {
    fn create(&self, _: &Cluster, _table: &str) {}

    fn options(&self, table: &str, job: &Job) -> String {
        let options = self.servers.bucket_options(&format!("{}{table}", self.prefix), job.source_host);
        format!("{options}, 'source.monitor-interval' = '200 ms'")
    }

    fn write(&self, cluster: &Cluster, table: &str, changes: &[Change]) {
        let file = cluster.write("rows.jsonl", &lines(&rows_of(0, changes)));
        let key = format!("weir/{}{table}/{:07}.json", self.prefix, changes[0].row().id);
        let upload =
            format!("with s3.open_output_stream('{key}') as object: object.write(open('{file}', 'rb').read())");
        self.servers.bucket().pyarrow(&upload).expect("an upload");
    }
}

struct IcebergTables<'a> {
    servers: &'a Servers,
    prefix: String,
    key: &'static str,
}

impl Origin for IcebergTables<'_> {
    fn create(&self, _: &Cluster, table: &str) {
        self.servers
            .iceberg()
            .create(&format!("db.{}{table}", self.prefix), "id:long,code:long,j:int,k:int,g:int,v:int");
    }

    fn options(&self, table: &str, job: &Job) -> String {
        let options = self.servers.iceberg_options(&format!("{}{table}", self.prefix), job.source_host);
        format!("{options}, 'streaming' = 'true', 'monitor-interval' = '200 ms'")
    }

    fn write(&self, _: &Cluster, table: &str, changes: &[Change]) {
        let line = |change: &Change| {
            let Row { id, code, j, k, g, v, .. } = change.row();
            let sign = if matches!(change, Change::Delete(_)) { '-' } else { '+' };
            format!("{sign}|{id}|{code}|{j}|{k}|{g}|{}", json!(v))
        };
        self.servers.iceberg().upsert(
            &format!("db.{}{table}", self.prefix),
            self.key,
            &Vec::from_iter(changes.iter().map(line)),
        );
    }

    fn leftovers(&self) -> Vec<String> {
        ["a", "b"]
            .iter()
            .flat_map(|table| self.servers.iceberg().leftovers(&format!("db.{}{table}", self.prefix)))
            .collect()
    }
}

pub(super) const CAPTURED_COLUMNS: &str = "id BIGINT, code BIGINT, j INT, k INT, g INT, v INT";

struct CapturedTables<'a> {
    database: Database<'a>,
    key: &'static str,
    migrations: u32,
}

impl Origin for CapturedTables<'_> {
    fn create(&self, _: &Cluster, table: &str) {
        self.database.sql(&format!("CREATE TABLE {table} ({CAPTURED_COLUMNS}, PRIMARY KEY ({}))", self.key));
        if self.database.is_postgres() {
            self.database.sql(&format!("ALTER TABLE {table} REPLICA IDENTITY FULL"));
        }
    }

    fn options(&self, table: &str, job: &Job) -> String {
        let Database { server, name, .. } = &self.database;
        let connector = match server.product() {
            Product::Postgres => format!("'postgres-cdc', 'slot.name' = '{name}'"),
            _ => "'mysql-cdc'".to_owned(),
        };
        format!(
            "'connector' = {connector}, 'hostname' = '{}', 'port' = '{}', {}, 'database-name' = '{name}', \
             'table-name' = '{table}'",
            job.source_host,
            server.port(),
            self.database.login_options()
        )
    }

    fn write(&self, _: &Cluster, table: &str, changes: &[Change]) {
        let statement = |change: &Change| {
            let Row { id, code, j, k, g, v, .. } = change.row();
            let v = json!(v);
            match change {
                Change::Insert(_) => {
                    format!("INSERT INTO {table} (id, code, j, k, g, v) VALUES ({id}, {code}, {j}, {k}, {g}, {v});\n")
                }
                Change::Update { .. } => {
                    format!("UPDATE {table} SET j = {j}, k = {k}, g = {g}, v = {v} WHERE id = {id};\n")
                }
                Change::Delete(_) => format!("DELETE FROM {table} WHERE id = {id};\n"),
            }
        };
        self.database.sql(&format!("BEGIN; {} COMMIT;", changes.iter().map(statement).collect::<String>()));
    }

    fn migrate(&mut self, migration: Migration) {
        self.migrations += 1;
        let name = format!("unused{}", self.migrations);
        self.database.sql(&match (migration, self.database.server.product()) {
            (Migration::AddColumn, Product::Postgres) => format!("ALTER TABLE a ADD {name} INT DEFAULT 7"),
            (Migration::AddColumn, _) => format!("ALTER TABLE a ADD {name} INT DEFAULT 7 AFTER code"),
            (Migration::SwapTable, Product::Postgres) => format!(
                "BEGIN; CREATE TABLE shadow (LIKE a INCLUDING ALL); ALTER TABLE shadow REPLICA IDENTITY FULL;
                 INSERT INTO shadow SELECT * FROM a; ALTER TABLE a RENAME TO {name}; ALTER TABLE shadow RENAME TO a; COMMIT"
            ),
            (Migration::SwapTable, _) => format!(
                "CREATE TABLE shadow LIKE a; INSERT INTO shadow SELECT * FROM a; RENAME TABLE a TO {name}, shadow TO a"
            ),
            (Migration::Truncate, _) => "TRUNCATE a".to_owned(),
        });
    }

    fn database(&self) -> Option<&Database<'_>> {
        Some(&self.database)
    }

    fn change_password(&mut self) {
        self.database.change_password();
    }

    fn leftovers(&self) -> Vec<String> {
        if !self.database.is_postgres() {
            return Vec::new();
        }
        self.database.sql(
            "SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE database = current_database();
             SELECT 'publication ' || pubname FROM pg_publication",
        )
    }
}
