//! Runs random transactions on a source database while a job with a join and an aggregate writes to a second database,
//! and kills the TaskManagers, the JobManager and both databases. The target must end up equal to the query's result.
//!
//! Each kind of process is killed once during the initial snapshot and once afterwards. `WEIR_CHAOS_SECONDS` adds random
//! kills for that long, and `WEIR_CHAOS_SEED` selects their order and the transactions.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::random::Random;
use weir_testkit::database::{DatabaseServer, Product};

use crate::support::capture::{FREQUENT_CHECKS, becomes, sink_options, source_options};
use crate::support::jobmanagers::asked;
use crate::support::submit;

const CUSTOMERS: u64 = 30;
/// Every order whose id is a multiple of this is a gate, see [`GatedProxy`]. No transaction changes such an order.
const GATE_DISTANCE: u64 = 500;
const ORDERS: u64 = 5 * GATE_DISTANCE;
const QUERY: &str = "SELECT c.region, COUNT(*), SUM(o.amount), MAX(o.note)
    FROM orders o JOIN customers c ON o.customer = c.id GROUP BY c.region";

#[derive(Clone, Copy, Debug)]
enum Victim {
    TaskManager,
    JobManager,
    Source,
    Target,
}

const VICTIMS: [Victim; 4] = [Victim::TaskManager, Victim::JobManager, Victim::Source, Victim::Target];

/// A proxy that holds the initial snapshot at known rows: it stalls a connection that carries the text `gate-N` until
/// gate N is open.
struct GatedProxy {
    port: u16,
    opened: watch::Sender<u8>,
    reached: watch::Sender<u8>,
    _runtime: Runtime,
}

impl GatedProxy {
    fn start(server_port: u16) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let (opened, gates) = watch::channel(0);
        let reached = watch::Sender::new(0);
        let progress = reached.clone();
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server_port, gates.clone(), progress.clone()));
            }
        });
        Self { port, opened, reached, _runtime: runtime }
    }
}

async fn forward(
    mut client: TcpStream,
    server_port: u16,
    mut opened: watch::Receiver<u8>,
    reached: watch::Sender<u8>,
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let responses = async {
        let mut buffer = vec![0; 4096];
        loop {
            let length = from_server.read(&mut buffer).await?;
            if length == 0 {
                return Ok(());
            }
            if let Some(text) = buffer[..length].windows(6).find(|text| text.starts_with(b"gate-")) {
                let gate = text[5] - b'0';
                reached.send_modify(|highest| *highest = gate.max(*highest));
                opened.wait_for(|opened| *opened >= gate).await.map(drop).map_err(std::io::Error::other)?;
            }
            to_client.write_all(&buffer[..length]).await?;
        }
    };
    tokio::select! {
        result = responses => result,
        result = tokio::io::copy(&mut from_client, &mut to_server) => result.map(drop),
    }
}

/// Creates and fills the tables, and returns the job's script.
fn prepare(product: Product, source: &DatabaseServer, port: u16, target: &DatabaseServer) -> String {
    let customers: Vec<_> = (0..CUSTOMERS).map(|id| format!("({id}, {})", id % 10)).collect();
    let order = |id: u64| {
        // The text is repeated because the proxy may receive one occurrence in two parts.
        let note = if id.is_multiple_of(GATE_DISTANCE) {
            format!("gate-{}", id / GATE_DISTANCE).repeat(2)
        } else {
            format!("n{id}")
        };
        format!("({id}, {}, {id}, '{note}')", id % CUSTOMERS)
    };
    source.sql(&format!(
        "CREATE TABLE customers (id INT PRIMARY KEY, region INT NOT NULL);
         CREATE TABLE orders (id INT PRIMARY KEY, customer INT, amount BIGINT, note VARCHAR(20));
         INSERT INTO customers VALUES {}, (-1, -1);
         INSERT INTO orders VALUES {}, (-1, -1, 0, 'progress');",
        customers.join(", "),
        (1..ORDERS).map(order).collect::<Vec<_>>().join(", ")
    ));
    target.sql("CREATE TABLE totals (region INT PRIMARY KEY, orders BIGINT, amount BIGINT, note VARCHAR(20))");
    let (connector, without_old_rows) = if product == Product::Postgres {
        source.sql("ALTER TABLE orders REPLICA IDENTITY FULL");
        ("'postgres-cdc', 'slot.name' = 'shop'", ", 'changelog-mode' = 'upsert'")
    } else {
        ("'mysql-cdc', 'jdbc.properties.sslMode' = 'DISABLED'", "")
    };
    let common = format!("'connector' = {connector}, 'scan.incremental.snapshot.chunk.size' = '50'");
    format!(
        "SET 'parallelism.default' = '2';
         SET 'execution.checkpointing.interval' = '500ms';
         SET 'restart-strategy.type' = 'fixed-delay';
         SET 'restart-strategy.fixed-delay.attempts' = '100000';
         SET 'restart-strategy.fixed-delay.delay' = '200ms';
         CREATE TABLE customers (id INT, region INT NOT NULL, PRIMARY KEY (id) NOT ENFORCED)
         WITH ({common}, {}{without_old_rows});
         CREATE TABLE orders (id INT, customer INT, amount BIGINT, note STRING, PRIMARY KEY (id) NOT ENFORCED)
         WITH ({common}, {});
         CREATE TABLE totals (region INT, orders BIGINT, amount BIGINT, note STRING, PRIMARY KEY (region) NOT ENFORCED)
         WITH ({}, 'sink.delivery-guarantee' = 'exactly-once');
         INSERT INTO totals {QUERY};",
        source_options(source, port, "customers"),
        source_options(source, port, "orders"),
        sink_options(target, "totals")
    )
}

fn random_statement(random: &mut Random) -> String {
    // Odd ids are never gates. Some are beyond the initial rows.
    let id = random.below(ORDERS + 200) | 1;
    let other = random.below(ORDERS + 200) | 1;
    let customer = random.below(CUSTOMERS);
    let region = random.below(20);
    let delete = format!("DELETE FROM orders WHERE id = {id};");
    match random.below(20) {
        0 => format!("DELETE FROM customers WHERE id = {customer};"),
        1 => format!("UPDATE customers SET region = {region} WHERE id = {customer};"),
        2 | 3 => {
            format!("DELETE FROM customers WHERE id = {customer}; INSERT INTO customers VALUES ({customer}, {region});")
        }
        4 | 5 => format!("UPDATE orders SET amount = amount + 1 WHERE id BETWEEN {id} AND {id} + 80 AND id % 2 = 1;"),
        6 | 7 => delete,
        8..=10 => format!("{delete} UPDATE orders SET id = {id} WHERE id = {other};"),
        11..=14 => format!("UPDATE orders SET customer = {customer}, note = NULL WHERE id = {id};"),
        _ => format!("{delete} INSERT INTO orders VALUES ({id}, {customer}, {other}, 'n{other}');"),
    }
}

/// Runs random transactions until the sender of `stop` is dropped. Returns the number of batches that succeeded.
fn write(source: &DatabaseServer, mut random: Random, stop: &Receiver<()>) -> u32 {
    let mut succeeded = 0;
    while stop.recv_timeout(Duration::from_millis(150)) == Err(RecvTimeoutError::Timeout) {
        let mut batch = String::new();
        for _ in 0..4 {
            batch += "BEGIN;";
            batch.extend((0..=random.below(5)).map(|_| random_statement(&mut random)));
            batch += if random.below(8) == 0 { "ROLLBACK;" } else { "COMMIT;" };
        }
        // Kills and deadlocks fail some transactions.
        succeeded += u32::from(source.try_sql(&batch).is_ok());
    }
    succeeded
}

/// The processes of one test.
struct Pipeline<'a> {
    cluster: Cluster,
    source: &'a DatabaseServer,
    target: &'a DatabaseServer,
    job: String,
    random: Random,
}

impl Pipeline<'_> {
    fn shuffled_victims(&mut self) -> [Victim; 4] {
        let mut victims = VICTIMS;
        victims.sort_by_cached_key(|_| self.random.below(1000));
        victims
    }

    fn kill_and_restart(&mut self, victim: Victim) {
        println!("killing {victim:?}");
        let process = match victim {
            Victim::TaskManager => *self.random.one_of(&["tm-1", "tm-2"]),
            Victim::JobManager => "jobmanager",
            Victim::Source | Victim::Target => {
                let server = if matches!(victim, Victim::Source) { self.source } else { self.target };
                server.kill();
                return server.restart();
            }
        };
        self.cluster.kill(process);
        self.cluster.restart(process);
    }

    /// Waits until the job has written a change that is committed now.
    fn catch_up(&self) {
        becomes(true, || self.source.try_sql("UPDATE orders SET amount = amount + 1 WHERE id = -1").is_ok());
        becomes(self.source.sql("SELECT amount FROM orders WHERE id = -1"), || {
            self.target.sql("SELECT amount FROM totals WHERE region = -1")
        });
    }
}

impl Drop for Pipeline<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.cluster.weir(&["job", "show", &self.job]).stdout);
        }
    }
}

pub(super) fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("a number"))
}

fn survives_kills(from: Product, to: Product) {
    let Some(source) = &DatabaseServer::start(from) else { return };
    let Some(target) = &DatabaseServer::start(to) else { return };
    let seed = from_environment("WEIR_CHAOS_SEED").unwrap_or(1);
    let proxy = GatedProxy::start(source.port());
    let script = prepare(from, source, proxy.port, target);
    let cluster = Cluster::start_with(2, 1, &[FREQUENT_CHECKS]);
    let pipeline = std::thread::scope(|scope| {
        let writers = [1, 2].map(|number| {
            let (stop, stopped) = channel();
            (stop, scope.spawn(move || write(source, Random::new(seed.wrapping_add(number)), &stopped)))
        });
        let job = submit(&cluster, &script, &[]);
        let mut pipeline = Pipeline { cluster, source, target, job, random: Random::new(seed) };
        for (gate, victim) in (1..).zip(pipeline.shuffled_victims()) {
            becomes(true, || *proxy.reached.borrow() >= gate);
            becomes(0, || pipeline.cluster.weir(&["checkpoint", &pipeline.job]).code);
            pipeline.kill_and_restart(victim);
            proxy.opened.send_replace(gate);
        }
        for victim in pipeline.shuffled_victims() {
            pipeline.catch_up();
            pipeline.kill_and_restart(victim);
        }
        let end = Instant::now() + Duration::from_secs(from_environment("WEIR_CHAOS_SECONDS").unwrap_or(0));
        while Instant::now() < end {
            // The other kills hit a job that is still recovering.
            if pipeline.random.below(3) > 0 {
                pipeline.catch_up();
            }
            let victim = *pipeline.random.one_of(&VICTIMS);
            pipeline.kill_and_restart(victim);
        }
        for (stop, writer) in writers {
            drop(stop);
            assert!(writer.join().expect("a writer") > 0);
        }
        pipeline
    });
    // An order without a customer would hide an error from the join.
    let present = source.sql("SELECT id FROM customers");
    let absent = (0..CUSTOMERS).filter(|id| !present.contains(&id.to_string()));
    source.sql(&absent.map(|id| format!("INSERT INTO customers VALUES ({id}, 0);")).collect::<String>());
    pipeline.catch_up();
    let expected = source.sql(&format!("{QUERY} ORDER BY 1"));
    becomes(expected.clone(), || target.sql("SELECT * FROM totals ORDER BY 1"));
    asked(&pipeline.cluster, &["stop", &pipeline.job]);
    assert_eq!(target.sql("SELECT * FROM totals ORDER BY 1"), expected);
}

#[test]
fn a_join_of_postgres_tables_is_exact_despite_kills() {
    survives_kills(Product::Postgres, Product::MariaDb);
}

#[test]
fn a_join_of_mysql_tables_is_exact_despite_kills() {
    survives_kills(Product::MySql8, Product::Postgres);
}
