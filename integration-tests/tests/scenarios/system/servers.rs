//! The external servers, which start when a scenario first needs them and are shared by all later ones.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;
use tokio::runtime::Runtime;
use weir_integration_tests::kafka::Topics;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_testkit::duckdb::DuckDb;
use weir_testkit::functions::has_python;
use weir_testkit::http_service::HttpService;
use weir_testkit::iceberg::RestCatalog;
use weir_testkit::object_store::{Fault, ObjectServer};
use weir_testkit::programs::installed;
use weir_testkit::search::SearchServer;

use super::encodings;
use crate::model::Scenario;
use crate::model::job::Edit;
use crate::model::query::CONSTANT_ROWS;
use crate::model::setup::{Aggregates, Encoding, Function, Setup, Sink, Source};

/// The time for which an outage lasts at least.
pub(super) const OUTAGE: Duration = Duration::from_secs(5);

pub(crate) struct Servers {
    pub(super) duckdb: DuckDb,
    kafka: OnceLock<Topics>,
    postgres: OnceLock<DatabaseServer>,
    mysql: OnceLock<DatabaseServer>,
    search: OnceLock<SearchServer>,
    iceberg: OnceLock<RestCatalog>,
    http: OnceLock<HttpService>,
    bucket: OnceLock<ObjectServer>,
    pub(super) runtime: Runtime,
    runs: AtomicU64,
}

impl Servers {
    /// Returns `None` if DuckDB is not installed.
    pub(crate) fn new() -> Option<Self> {
        Some(Self {
            duckdb: DuckDb::find()?,
            kafka: OnceLock::new(),
            postgres: OnceLock::new(),
            mysql: OnceLock::new(),
            search: OnceLock::new(),
            iceberg: OnceLock::new(),
            http: OnceLock::new(),
            bucket: OnceLock::new(),
            runtime: Runtime::new().expect("a runtime"),
            runs: AtomicU64::new(0),
        })
    }

    /// Returns whether the programs that a scenario needs are installed, and reports a skip otherwise.
    pub(crate) fn can_run(scenario: &Scenario) -> bool {
        let Setup { source, sink, function, aggregates, .. } = scenario.setup;
        let has_bucket = source == Source::Bucket || sink == Sink::Bucket;
        let servers = [
            (
                "kafka",
                matches!(source, Source::Kafka | Source::UpsertKafka)
                    || matches!(sink, Sink::Kafka | Sink::UpsertKafka),
            ),
            ("opensearch", sink == Sink::Search),
            ("iceberg", source == Source::Iceberg || sink == Sink::Iceberg),
            ("minio", has_bucket),
            ("pyarrow", has_bucket),
            ("postgres", scenario.setup.uses_postgres() || scenario.has_edit(Edit::ChangeInput)),
            ("mysql9", source == Source::MySqlCdc || sink == Sink::MySql),
        ];
        let needs_python =
            function == Function::Python || aggregates == Aggregates::Python || scenario.has_edit(Edit::ToggleFunction);
        let needs_python = needs_python || scenario.setup.uses_http();
        servers.iter().all(|(name, is_needed)| !is_needed || installed(name).is_some())
            && (!needs_python || has_python())
    }

    /// Returns a prefix for the names of one run's topics and databases.
    pub(super) fn unique_prefix(&self) -> String {
        format!("run{}_", self.runs.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn kafka(&self) -> &Topics {
        self.kafka.get_or_init(|| self.runtime.block_on(Topics::start(&[])).expect("Kafka"))
    }

    pub(super) fn search(&self) -> &SearchServer {
        self.search.get_or_init(|| SearchServer::start().expect("OpenSearch"))
    }

    pub(super) fn iceberg(&self) -> &RestCatalog {
        self.iceberg.get_or_init(|| RestCatalog::start().expect("an Iceberg catalog"))
    }

    /// Returns the options of a table in the database `db` of the catalog, which is addressed as `host`.
    pub(super) fn iceberg_options(&self, table: &str, host: &str) -> String {
        let uri = self.iceberg().uri().replace("127.0.0.1", host);
        format!("'connector' = 'iceberg', 'uri' = '{uri}', 'catalog-database' = 'db', 'catalog-table' = '{table}'")
    }

    pub(super) fn http(&self) -> &HttpService {
        self.http.get_or_init(|| {
            let service = HttpService::start().expect("Python");
            let mut rules = encodings::registry_rules();
            for group in 0..4 {
                let keys: Vec<String> = (group..CONSTANT_ROWS).step_by(4).map(|key| key.to_string()).collect();
                let request = format!("^GET /constants/({}) ", keys.join("|"));
                rules.push(json!({"match": request, "body": json!({"g": group}).to_string()}));
            }
            rules.push(json!({"match": "^GET /constants/", "status": 404}));
            service.set_rules(&rules.into());
            service
        })
    }

    /// Returns the options of a lookup table that has the rows that [`CONSTANT_ROWS`] describes.
    pub(super) fn http_constants_options(&self, host: &str) -> String {
        let url = self.http().url().replace("127.0.0.1", host) + "/constants/{{k}}";
        format!("'connector' = 'http', 'url' = '{url}', 'http.source.lookup.ignored-response-codes' = '404'")
    }

    /// Returns the options that select the format of a topic with plain rows.
    pub(super) fn format_options(&self, encoding: Encoding, host: &str) -> String {
        match encoding {
            Encoding::Json => "'format' = 'json'".to_owned(),
            _ => encodings::options(encoding, &self.http().url().replace("127.0.0.1", host)),
        }
    }

    pub(super) fn bucket(&self) -> &ObjectServer {
        self.bucket.get_or_init(|| ObjectServer::minio().expect("MinIO"))
    }

    /// Returns the options of a table for a directory in the bucket, whose server is addressed as `host`.
    pub(super) fn bucket_options(&self, directory: &str, host: &str) -> String {
        let access = self.bucket().table_options().replace("127.0.0.1", host);
        format!("'connector' = 'filesystem', 'path' = '{}', 'format' = 'json', {access}", self.bucket().url(directory))
    }

    /// Returns the options of an `upsert-kafka` table, whose broker is addressed as `host`.
    pub(super) fn upsert_kafka_options(&self, topic: &str, host: &str) -> String {
        let brokers = self.kafka().brokers.replace("127.0.0.1", host);
        format!(
            "'connector' = 'upsert-kafka', 'properties.bootstrap.servers' = '{brokers}', 'topic' = '{topic}', \
             'key.format' = 'json', 'value.format' = 'json'"
        )
    }

    /// Kills all servers that have been started, or starts them again. The bucket's proxy rejects requests instead.
    pub(super) fn set_available(&self, is_available: bool) {
        for server in [&self.postgres, &self.mysql].into_iter().filter_map(OnceLock::get) {
            if is_available { server.restart() } else { server.kill() }
        }
        if let Some(Topics { kafka, .. }) = self.kafka.get() {
            (1..=kafka.nodes()).for_each(|node| if is_available { kafka.restart(node) } else { kafka.kill(node) });
        }
        if let Some(server) = self.search.get() {
            if is_available { server.restart() } else { server.kill() }
        }
        if let Some(server) = self.iceberg.get() {
            if is_available { server.restart() } else { server.kill() }
        }
        if let Some(server) = self.http.get() {
            if is_available { server.restart() } else { server.kill() }
        }
        if let Some(proxy) = self.bucket.get().map(ObjectServer::proxy) {
            if is_available { proxy.clear() } else { proxy.inject_every(1, Fault::Status(503)) }
        }
    }

    pub(super) fn create_database(&self, product: Product, name: String) -> Database<'_> {
        let server = if product == Product::Postgres { &self.postgres } else { &self.mysql };
        let server = server.get_or_init(|| DatabaseServer::start(product).expect("a database server"));
        server.sql(&format!("CREATE DATABASE {name}"));
        Database { server, name, password_changes: 0 }
    }

    /// Creates a database whose table `c` has the rows that [`CONSTANT_ROWS`] describes.
    pub(super) fn create_constants(&self, prefix: &str) -> Database<'_> {
        let database = self.create_database(Product::Postgres, format!("{prefix}constants"));
        database.sql(&format!(
            "CREATE TABLE c (k INT PRIMARY KEY, g INT);
             INSERT INTO c SELECT k, k % 4 FROM generate_series(0, {CONSTANT_ROWS} - 1) k"
        ));
        database
    }

    /// Closes all connections to the PostgreSQL databases of one run.
    pub(super) fn disconnect(&self, prefix: &str) {
        let sessions = format!("pg_stat_activity WHERE starts_with(datname, '{prefix}')");
        self.postgres.get().expect("PostgreSQL").sql(&format!("SELECT pg_terminate_backend(pid) FROM {sessions}"));
    }
}

/// A database of one run. Dropping it removes it from the server.
pub(super) struct Database<'a> {
    pub(super) server: &'a DatabaseServer,
    pub(super) name: String,
    /// From the first change on, jobs log in as a user who has the name of the database.
    password_changes: u32,
}

impl Database<'_> {
    pub(super) fn is_postgres(&self) -> bool {
        self.server.product() == Product::Postgres
    }

    pub(super) fn sql(&self, statements: &str) -> Vec<String> {
        let command = if self.is_postgres() { r"\connect" } else { "USE" };
        self.server.sql(&format!("{command} {};\n{statements}", self.name))
    }

    pub(super) fn login_options(&self) -> String {
        match self.password_changes {
            0 => format!("'username' = '{}', 'password' = '{PASSWORD}'", self.server.user()),
            changes => format!("'username' = '{}', 'password' = '{PASSWORD}{changes}'", self.name),
        }
    }

    pub(super) fn jdbc_options(&self, host: &str, table: &str) -> String {
        let scheme = if self.is_postgres() { "postgresql" } else { "mysql" };
        let url = format!("jdbc:{scheme}://{host}:{}/{}", self.server.port(), self.name);
        format!("'connector' = 'jdbc', 'url' = '{url}', 'table-name' = '{table}', {}", self.login_options())
    }

    pub(super) fn change_password(&mut self) {
        self.password_changes += 1;
        let user = &self.name;
        let password = format!("{PASSWORD}{}", self.password_changes);
        let command = if self.password_changes == 1 { "CREATE" } else { "ALTER" };
        self.sql(&match self.is_postgres() {
            true => format!("{command} USER {user} SUPERUSER PASSWORD '{password}'"),
            false => format!("{command} USER {user} IDENTIFIED BY '{password}'; GRANT ALL ON *.* TO {user}"),
        });
    }
}

impl Drop for Database<'_> {
    fn drop(&mut self) {
        let force = if self.is_postgres() { "WITH (FORCE)" } else { "" };
        // A database that is still in use disappears with its server.
        let _dropped = self.server.try_sql(&format!("DROP DATABASE {} {force}", self.name));
    }
}
