//! Runs the same queries over the same rows in Weir and in PostgreSQL, and compares what a client receives: the names and
//! types of the columns, the values in both formats, and the SQLSTATE. The tests of `weir-pg-sql` have many more queries.

use std::error::Error;

use tokio::net::TcpStream;
use tokio_postgres::types::{FromSql, Type};
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};
use weir_integration_tests::cluster::Cluster;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};

use super::{LISTENER, Psql};
use crate::support::capture::{becomes, sink_options};

/// The tables of `tables.sql`, with their columns in Weir.
const TABLES: [(&str, &str); 2] = [
    ("members", "id INT, name STRING, city STRING, joined DATE"),
    (
        "loans",
        "id INT, `member` INT, state STRING, books INT, fee DECIMAL(8, 2), weight DOUBLE, lent TIMESTAMP_LTZ(6),
         returned TIMESTAMP_LTZ(6), due DATE, opens TIMESTAMP(6)",
    ),
];

#[derive(Debug, PartialEq)]
struct Answer {
    /// The name, the type and the type modifier of each column.
    columns: Vec<(String, u32, i32)>,
    text_rows: Vec<Vec<Option<String>>>,
    binary_rows: Vec<Vec<Option<Binary>>>,
}

/// A value of any type in the binary format.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Binary(String);

impl FromSql<'_> for Binary {
    fn from_sql(_: &Type, bytes: &[u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self(bytes.iter().map(|byte| format!("{byte:02x}")).collect()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

#[test]
fn queries_have_the_answers_of_postgresql() {
    let Some(postgres) = DatabaseServer::start(Product::Postgres) else { return };
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let Some(weir) = Psql::of(&cluster, "jobmanager") else { return };
    postgres.sql(include_str!("tables.sql"));
    for (name, columns) in TABLES {
        let options = sink_options(&postgres, name);
        weir.rows(&format!("CREATE TABLE {name}_source ({columns}, PRIMARY KEY (id) NOT ENFORCED) WITH ({options})"));
        weir.rows(&format!("CREATE MATERIALIZED TABLE {name} AS SELECT * FROM {name}_source"));
        let count = format!("SELECT count(*) FROM {name}");
        becomes(postgres.sql(&count), || weir.rows(&count));
    }
    let postgres_url =
        format!("postgresql://{}:{PASSWORD}@127.0.0.1:{}/{}", postgres.user(), postgres.port(), postgres.database());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let differences =
        runtime.block_on(async { compare(&connect(&postgres_url).await, &connect(&weir.url).await).await });
    assert!(differences.is_empty(), "{differences}");
}

async fn connect(url: &str) -> Client {
    let config: Config = url.parse().expect("a URL");
    let stream = TcpStream::connect(("127.0.0.1", config.get_ports()[0])).await.expect("a server");
    stream.set_nodelay(true).expect("a socket");
    let (client, connection) = config.connect_raw(stream, NoTls).await.expect("a session");
    tokio::spawn(connection);
    client
}

/// Returns a description of the answers that differ.
async fn compare(postgres: &Client, weir: &Client) -> String {
    let in_time_zones = ["UTC", "America/New_York", "Asia/Kolkata"].map(|zone| (include_str!("times.sql"), zone));
    let mut differences = String::new();
    for (file, zone) in in_time_zones.into_iter().chain([(include_str!("queries.sql"), "UTC")]) {
        for client in [postgres, weir] {
            client.batch_execute(&format!("SET TIME ZONE '{zone}'")).await.expect("a time zone");
        }
        for query in file.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
            let sqlstate = |error: tokio_postgres::Error| error.code().expect("an SQLSTATE").clone();
            let expected = answer(postgres, query).await.map_err(sqlstate);
            let actual = answer(weir, query).await.map_err(sqlstate);
            assert_eq!(expected.is_err(), query.ends_with("-- fails"), "{query}: {expected:?}");
            if actual != expected {
                differences += &format!("{query} ({zone})\n  PostgreSQL: {expected:?}\n  Weir:       {actual:?}\n");
            }
        }
    }
    differences
}

async fn answer(client: &Client, query: &str) -> Result<Answer, tokio_postgres::Error> {
    let statement = client.prepare(query).await?;
    let columns = statement.columns().iter();
    let columns: Vec<_> =
        columns.map(|column| (column.name().to_owned(), column.type_().oid(), column.type_modifier())).collect();
    let mut binary_rows: Vec<Vec<_>> = Vec::new();
    for row in client.query(&statement, &[]).await? {
        binary_rows.push((0..columns.len()).map(|column| row.get(column)).collect());
    }
    let mut text_rows: Vec<Vec<_>> = Vec::new();
    for message in client.simple_query(query).await? {
        if let SimpleQueryMessage::Row(row) = message {
            text_rows.push((0..columns.len()).map(|column| row.get(column).map(str::to_owned)).collect());
        }
    }
    if !is_ordered(query) {
        binary_rows.sort();
        text_rows.sort();
    }
    Ok(Answer { columns, text_rows, binary_rows })
}

fn is_ordered(query: &str) -> bool {
    query.rsplit_once("ORDER BY").is_some_and(|(_, rest)| rest.matches('(').count() == rest.matches(')').count())
}
