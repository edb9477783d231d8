//! Tests of lookup joins whose tables are several times as large as the memory budget of their TaskManager.

use std::collections::BTreeMap;

use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_until;
use weir_integration_tests::polling::Polling;

use crate::queries::beyond_memory::disk_bytes;

const BUDGET_BYTES: u64 = 8 << 20;
/// The column `body` repeats the number of its row so often that it has about 4 kB.
const REPEATS: usize = 1000;
/// A key whose rows exceed the budget by themselves.
const FREQUENT_KEY: u64 = 7;

/// A row of the table: its primary key if the table has one, its lookup key, and a number that no other row has.
type Row = (u64, Option<u64>, u64);

/// A job that joins the stream `test/probes` with a table.
struct Join {
    cluster: Cluster,
    job: String,
    /// The number of results of the rows that have been sent.
    result_count: usize,
}

fn text(key: Option<u64>) -> String {
    key.map(|key| key.to_string()).unwrap_or_default()
}

fn csv(rows: &[Row]) -> String {
    rows.iter().map(|(id, key, number)| format!("{id},{},{number}\n", text(*key))).collect()
}

/// Returns rows with NULL keys, many duplicates of one key, and a few duplicates of the others.
fn rows(numbers: std::ops::Range<u64>) -> Vec<Row> {
    let key = |number: u64| match number % 10 {
        0 => None,
        1..=3 => Some(FREQUENT_KEY),
        _ => Some(number * 31 % 1999),
    };
    numbers.map(|number| (number % 8000, key(number), number)).collect()
}

fn append(cluster: &Cluster, stream: &str, lines: &str) {
    let ran = cluster.weir(&["stream", "append", stream, &cluster.write("records", lines), "--create", "1", "--raw"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
}

fn cluster(disk_budget: &str) -> Cluster {
    let mut cluster = crate::queries::processes::cluster(0);
    let memory = format!("memory_budget={}KiB", BUDGET_BYTES >> 10);
    let directory = format!("state.directory={}", cluster.path("spill"));
    cluster.add_task_manager_with("tm", 1, &[&memory, &directory, &format!("state.disk_budget={disk_budget}")]);
    cluster
}

impl Join {
    fn start(cluster: Cluster, constraint: &str, options: &str) -> Self {
        // The stream must exist before the job starts.
        append(&cluster, "test/probes", "0,\n");
        let script = format!(
            "CREATE TABLE probes (id BIGINT, k BIGINT, p AS PROCTIME())
             WITH ('connector' = 'stream-store', 'stream' = 'test/probes', 'format' = 'csv');
             CREATE TABLE t (id BIGINT, k BIGINT, n BIGINT, body AS REPEAT(CAST(n AS STRING), {REPEATS}) {constraint})
             WITH ('format' = 'csv', {options});
             CREATE TABLE found WITH ('connector' = 'stream-store', 'stream' = 'test/found', 'format' = 'csv',
                'sink.partitions' = '1', 'sink.delivery-guarantee' = 'at-least-once') AS
             SELECT s.id, COALESCE(t.n, -1) AS n, COALESCE(CHAR_LENGTH(t.body), 0) AS size
             FROM probes s LEFT JOIN t FOR SYSTEM_TIME AS OF s.p ON s.k = t.k;"
        );
        let submitted = cluster.weir_json(&["run", "-d", &cluster.write("job.sql", &script)]);
        let job = submitted["id"].as_str().expect("a job id").to_owned();
        Self { cluster, job, result_count: 1 }
    }

    /// Waits until the table takes more than `bytes` on disk, and returns its size.
    async fn grows_beyond(&self, bytes: u64) -> u64 {
        let detail = job_until(&self.cluster, &self.job, "a larger table on disk", |detail| {
            assert_eq!(detail.failures, []);
            disk_bytes(detail) > bytes
        });
        disk_bytes(&detail.await)
    }

    /// Sends a row for each of `keys`, and returns the lines of their results.
    fn results_of(&mut self, keys: &[Option<u64>]) -> Vec<String> {
        let before = self.result_count;
        let probes = keys.iter().enumerate().map(|(id, key)| format!("{id},{}\n", text(*key)));
        // The last row has no match, and marks the end of the results.
        append(&self.cluster, "test/probes", &format!("{}-{before},\n", String::from_iter(probes)));
        let polling = Polling::start();
        loop {
            let found = self.cluster.weir(&["stream", "read", "test/found"]).stdout;
            if found.ends_with(&format!("-{before},-1,0\n")) {
                self.result_count = found.lines().count();
                return found.lines().take(self.result_count - 1).skip(before).map(str::to_owned).collect();
            }
            assert!(polling.retry(), "{}", self.cluster.weir(&["job", "show", &self.job]).stdout);
        }
    }

    /// Checks that present, absent, repeated and NULL keys have the matches in `table`, in its order.
    fn assert_joins_with(&mut self, table: &[Row]) {
        let keys = (0..600).map(|row| (row % 50 != 0).then_some(row * row % 2400));
        let keys = Vec::from_iter(keys.clone().take(300).chain([Some(FREQUENT_KEY)]).chain(keys.skip(300)));
        let mut numbers = BTreeMap::<u64, Vec<u64>>::new();
        for (_, key, number) in table {
            key.iter().for_each(|key| numbers.entry(*key).or_default().push(*number));
        }
        let mut expected = Vec::new();
        for (id, key) in keys.iter().enumerate() {
            match key.and_then(|key| numbers.get(&key)) {
                Some(numbers) => {
                    expected.extend(numbers.iter().map(|n| format!("{id},{n},{}", n.to_string().len() * REPEATS)));
                }
                None => expected.push(format!("{id},-1,0")),
            }
        }
        let found = self.results_of(&keys);
        assert_eq!(found.iter().zip(&expected).find(|(found, expected)| found != expected), None);
        assert_eq!(found.len(), expected.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_beyond_the_memory_budget_are_joined_in_their_order_and_reloaded() {
    let cluster = cluster("1GiB");
    let first = rows(1000..9000);
    let path = cluster.write("table.csv", &csv(&first));
    let options =
        format!("'connector' = 'filesystem', 'path' = '{path}', 'lookup.full-cache.periodic-reload.interval' = '1 s'");
    let mut join = Join::start(cluster, "", &options);
    let first_bytes = join.grows_beyond(3 * BUDGET_BYTES).await;
    join.assert_joins_with(&first);
    assert!(join.cluster.weir(&["job", "show", &join.job]).stdout.contains("State beyond memory:"));

    let second = rows(1503..9903);
    std::fs::rename(join.cluster.write("next.csv", &csv(&second)), path).expect("a writable directory");
    let second_bytes = join.grows_beyond(first_bytes).await;
    assert!(second_bytes < first_bytes / 10 * 11, "the first version is still counted: {second_bytes}");
    join.assert_joins_with(&second);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_outgrows_the_memory_budget_still_replaces_rows_until_the_disk_budget_is_reached() {
    let cluster = cluster("128MiB");
    let mut table = rows(1000..1300);
    append(&cluster, "test/table", &csv(&table));
    let options = "'connector' = 'stream-store', 'stream' = 'test/table'";
    let mut join = Join::start(cluster, ", PRIMARY KEY (id) NOT ENFORCED", options);
    join.assert_joins_with(&table);

    // The rows from 9000 replace the first 600, and give them other keys. The last row shows that all have arrived.
    let added = [rows(1300..9600), vec![(8000, Some(5000), 1)]].concat();
    append(&join.cluster, "test/table", &csv(&added));
    table.extend(added);
    table.drain(..600);
    join.grows_beyond(3 * BUDGET_BYTES).await;
    let polling = Polling::start();
    while join.results_of(&[Some(5000)]) != [format!("0,1,{REPEATS}")] {
        assert!(polling.retry_async().await, "the last row does not arrive");
    }
    join.assert_joins_with(&table);

    let excess = (10_000..31_000).map(|id| (id, Some(id), id));
    append(&join.cluster, "test/table", &csv(&Vec::from_iter(excess)));
    let failed = job_until(&join.cluster, &join.job, "a failure", |detail| !detail.failures.is_empty()).await;
    let message = &failed.failures[0].error.as_ref().expect("an error").message;
    assert!(message.contains("LookupJoin") && message.ends_with("exceeds the TaskManager's disk budget"), "{message}");
}
