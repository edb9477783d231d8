//! Tests that operators give the same results for large spilled keys of which they load only some rows.
//!
//! Spilling cuts batches, which changes the intermediate updates. The net changes of each step are therefore compared.

mod deletions;
mod existence;
mod expiring_ranks;
mod frames;
mod groups;
mod leading_rows;
mod paged;
mod patterns;
mod scans;
mod versions;
mod waiting_rows;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StructArray};
use arrow::compute::cast;
use arrow_schema::{DataType, Field};
use weir_dataflow::element::{Batch, RowOp, Watermark};
use weir_dataflow::memory::MemoryBudget;
use weir_dataflow::spill::Spilling;
use weir_operators::operator::{Keyed, Timing};
use weir_state::memory::uncounted;
use weir_state::spill::Limits;
use weir_testkit::size::sized;
use weir_types::key_range::KeyRange;

use crate::state::harness::{Checkpoints, Machine, Random, Row, START_MS, Stage, Step, Subject, seeds, take_in_parts};
use frames::{sliding_frames, updating_frames};

const TTL: &str = "SET 'table.exec.state.ttl' = '1500 ms';";
const CHANGES: &str = "CREATE TABLE x (id BIGINT, k BIGINT, v BIGINT, s STRING, d DECIMAL(30, 2), f DOUBLE)
        WITH ('connector' = 'filesystem', 'path' = '/changes', 'format' = 'debezium-json');
    CREATE TABLE y LIKE x;
    CREATE TABLE e (id BIGINT, rising BIGINT, steps BIGINT, few BIGINT, skewed BIGINT, rare BOOLEAN) LIKE a;
    CREATE TABLE z (t TIMESTAMP(3), WATERMARK FOR t AS t) LIKE x;";
const DISTINCT_CALLS: &str = "COUNT(*) AS n, COUNT(DISTINCT v) AS kinds, SUM(DISTINCT v) FILTER (WHERE f > 0) AS total,
    COUNT(DISTINCT s) AS strings, COUNT(DISTINCT f) AS floats, COUNT(DISTINCT d) AS decimals";

type Values = Vec<Option<i64>>;

/// Returns the number of steps of a comparison. The keys grow and shrink once in 40 steps.
fn step_count() -> usize {
    sized(40, 80)
}

/// Returns all queries in the full size, and otherwise those at `places`. Tests that share a list select different ones.
fn sample(queries: &[String], places: impl IntoIterator<Item = usize>) -> Vec<String> {
    sized(places.into_iter().map(|place| queries[place].clone()).collect(), queries.to_vec())
}

/// Generates the changes of an operator's inputs. The name of a column decides its values, so a computed column has random ones.
struct Changes<'s> {
    subject: &'s Subject,
    random: Random,
    keys: i64,
    /// The number of distinct values per column.
    values: i64,
    /// The current rows of each input, oldest first.
    rows: [Vec<Values>; 2],
    next_id: i64,
    /// The processing time of the last row. No two rows share one, because peers would depend on how a batch is cut.
    stamped_ms: i64,
}

impl<'s> Changes<'s> {
    fn new(subject: &'s Subject, seed: u64, keys: i64, values: i64) -> Self {
        Self { subject, random: Random(seed), keys, values, rows: Default::default(), next_id: 0, stamped_ms: 0 }
    }

    fn row(&mut self, input: usize, now_ms: i64) -> Values {
        self.next_id += 1;
        self.stamped_ms = now_ms.max(self.stamped_ms + 1);
        let value = |field: &Arc<Field>| match (field.data_type(), field.name().as_str()) {
            (DataType::Timestamp(..), "p") => Some(self.stamped_ms),
            (DataType::Timestamp(..), _) => Some(now_ms - 100 + self.random.below(400)),
            (_, "rare") => Some((self.random.below(500) == 0).into()),
            (DataType::Boolean, _) => Some(self.random.below(2)),
            (_, "id") => Some(self.next_id),
            (_, "rising") => Some(self.next_id / 4 + self.random.below(3)),
            (_, "steps") => Some(self.next_id / 150),
            (_, "few") => Some(self.random.below(7)),
            (_, "skewed") => Some(self.random.below(self.values) * self.random.below(2)),
            (_, "k") => Some(self.random.below(self.keys)),
            _ => Some(self.random.below(self.values) - self.values / 2)
                .filter(|value| *value != 0 || !field.is_nullable()),
        };
        self.subject.inputs()[input].fields().iter().map(value).collect()
    }

    /// Removes any row, a recent one, the oldest one, or one with an extreme value in some column.
    fn remove(&mut self, input: usize, pattern: i64) -> Option<Values> {
        let rows = &mut self.rows[input];
        let column = pattern as usize % rows.first()?.len();
        let index = match pattern % 4 {
            _ if pattern >= 45 => rows.len() - 1 - self.random.below(rows.len().min(10) as i64) as usize,
            0 => self.random.below(rows.len() as i64) as usize,
            1 => 0,
            2 => (0..rows.len()).min_by_key(|row| rows[*row][column])?,
            _ => (0..rows.len()).max_by_key(|row| rows[*row][column])?,
        };
        Some(rows.remove(index))
    }

    /// Returns a batch in which about `removals` of ten changes delete or update a row.
    fn batch(&mut self, input: usize, count: i64, (removals, pattern): (i64, i64), now_ms: i64) -> Batch {
        let schema = self.subject.inputs()[input];
        let mut changes = Vec::new();
        for _ in 0..count {
            let mut new = self.row(input, now_ms);
            let removes = self.subject.has_updates(input) && self.random.below(10) < removals;
            match removes.then(|| self.remove(input, pattern)).flatten() {
                None => changes.push((RowOp::Insert, new.clone())),
                Some(old) if self.random.below(3) > 0 => {
                    changes.push((RowOp::Delete, old));
                    continue;
                }
                Some(old) => {
                    let kept = schema
                        .fields()
                        .iter()
                        .enumerate()
                        .filter(|(_, field)| ["id", "k"].contains(&field.name().as_str()));
                    kept.for_each(|(column, _)| new[column] = old[column]);
                    changes.extend((!self.subject.has_upserts()).then_some((RowOp::UpdateBefore, old)));
                    changes.push((RowOp::UpdateAfter, new.clone()));
                }
            }
            self.rows[input].push(new);
        }
        let column = |(index, field): (usize, &Arc<Field>)| {
            let values: ArrayRef = Arc::new(changes.iter().map(|(_, row)| row[index]).collect::<Int64Array>());
            numbers_as(&values, field.data_type())
        };
        let rows = RecordBatch::try_new(Arc::clone(schema), schema.fields().iter().enumerate().map(column).collect());
        let ops = self.subject.has_updates(input).then(|| changes.iter().map(|(op, _)| *op as u8).collect());
        Batch { rows: rows.expect("rows"), ops }
    }
}

/// Converts numbers to a type. Each field of a row type gets the same number.
fn numbers_as(numbers: &ArrayRef, data_type: &DataType) -> ArrayRef {
    let DataType::Struct(fields) = data_type else {
        return cast(numbers, data_type).expect("a type that numbers can be");
    };
    let columns = fields.iter().map(|field| numbers_as(numbers, field.data_type())).collect();
    Arc::new(StructArray::new(fields.clone(), columns, None))
}

/// Returns by how much a step changes the number of each output row.
async fn net_changes(operator: &mut (impl Stage + ?Sized), step: &Step) -> BTreeMap<String, i64> {
    let mut counts = BTreeMap::new();
    for change in take_in_parts(operator, step).await {
        let (op, row) = change.split_once(' ').expect("an op and a row");
        *counts.entry(row.to_owned()).or_default() += if ["Insert", "UpdateAfter"].contains(&op) { 1 } else { -1 };
    }
    counts.retain(|_, count| *count != 0);
    counts
}

/// Runs an operator with and without spilling and from its checkpoints. Returns the number of changed rows.
async fn compare(subject: &Subject, query: &str, seed: u64) -> usize {
    compare_within(subject, query, seed, None).await
}

/// Like [`compare`]. With fixed `limits`, every other checkpoint is restored into the spilling operator before its first row.
async fn compare_within(subject: &Subject, query: &str, seed: u64, limits: Option<Limits>) -> usize {
    let mut random = Random(seed);
    let mut changes =
        Changes::new(subject, seed + 1000, 1 + random.below(3), [60, 400, 5000][random.below(3) as usize]);
    let memory = [0, 0, 150_000][seed as usize % 3];
    // The limit of a key derives from the memory budget, so a TaskManager never rejects a key that it need not spill.
    let limits = limits.map(|limits| Limits { key: limits.key.max(memory as usize), ..limits });
    let mut now_ms = START_MS;
    let mut watermark = Watermark::MIN;
    subject.set_clock(now_ms);
    let machines = [(); 2].map(|()| Machine::with_limits(u64::MAX, memory, limits));
    let mut plain = subject.plain();
    let mut restored = subject.plain();
    let mut spilling = subject.spilling(KeyRange::FULL, &machines[0]);
    let mut lazy = subject.spilling(KeyRange::FULL, &machines[1]);
    let mut checkpoints = Checkpoints::new();
    let mut changed = 0;
    for number in 0..=step_count() {
        let step = match random.below(10) {
            _ if number == step_count() => Step::Watermark(Watermark::MAX),
            0..7 => {
                // The second input is sparse, so that a join has few matches. A row matches only one version.
                let is_sparse = !subject.has_versions();
                let input = usize::from(subject.inputs().len() > 1 && random.below(if is_sparse { 5 } else { 2 }) == 0);
                let count = 1 + random.below(if input == 1 && is_sparse { 6 } else { 80 });
                let removals = if number % 40 < 28 { 2 } else { 10 };
                let batch = changes.batch(input, count, (removals, random.below(60)), now_ms);
                Step::Rows(input, batch, watermark.max(Watermark(now_ms - random.below(300))))
            }
            7..9 => {
                now_ms += 1 + if random.below(8) == 0 { random.below(2500) } else { random.below(250) };
                subject.set_clock(now_ms);
                Step::Clock(now_ms)
            }
            _ => {
                watermark = Watermark((watermark.0 + 1).max(now_ms - random.below(300)));
                Step::Watermark(watermark)
            }
        };
        let expected = net_changes(plain.as_mut(), &step).await;
        let how = format!("{query}, seed {seed}, step {number}");
        assert_eq!(net_changes(&mut spilling, &step).await, expected, "spilled: {how}");
        assert_eq!(net_changes(restored.as_mut(), &step).await, expected, "restored: {how}");
        assert_eq!(net_changes(&mut lazy, &step).await, expected, "restored lazily: {how}");
        changed += expected.len();
        if random.below(4) == 0 && number < step_count() {
            let completes = random.below(4) > 0;
            let part = checkpoints.take(&mut spilling, completes).await;
            restored = checkpoints.restore_plain(&part, subject).await;
            if completes && number % 3 == 0 {
                let is_lazy = number % 2 == 0 && matches!(plain.timing(), Timing::Never | Timing::EventTime);
                spilling = subject.spilling(KeyRange::FULL, &machines[0]);
                checkpoints.resume(&part, &mut spilling, is_lazy).await;
            }
            if limits.is_some() && number % 2 == 0 {
                lazy = subject.spilling(KeyRange::FULL, &machines[1]);
                checkpoints.restore(&part, KeyRange::FULL, &mut lazy, &MemoryBudget::unlimited()).await;
            } else if matches!(plain.timing(), Timing::Never | Timing::EventTime) {
                lazy = subject.spilling(KeyRange::FULL, &machines[1]);
                checkpoints.restore_lazily(&part, &mut lazy, uncounted()).await;
            }
        }
    }
    changed
}

async fn check(settings: &str, queries: &[String]) {
    for (index, query) in (0..).zip(queries) {
        let subject = Subject::last(&format!("{CHANGES} {settings}"), query);
        let mut changed = 0;
        for seed in seeds(index) {
            changed += compare(&subject, query, seed).await;
        }
        assert!(changed > 0, "{query}");
    }
}

/// An operator that spills at every step, and one with the same input that does not.
struct Probe<'s> {
    query: &'s str,
    changes: Changes<'s>,
    plain: Box<dyn Keyed>,
    spilling: Spilling,
    checkpoints: Checkpoints,
    _machine: Machine,
}

impl<'s> Probe<'s> {
    /// Prepares the changes of one key, whose values rarely repeat.
    fn new(subject: &'s Subject, query: &'s str) -> Self {
        let machine = Machine::new(u64::MAX, 0);
        Self {
            query,
            changes: Changes::new(subject, 1, 1, 1 << 30),
            plain: subject.plain(),
            spilling: subject.spilling(KeyRange::FULL, &machine),
            checkpoints: Checkpoints::new(),
            _machine: machine,
        }
    }

    /// Returns a step in which about `removals` of ten changes delete or update a row.
    fn rows(&mut self, input: usize, count: i64, removals: i64, now_ms: i64) -> Step {
        Step::Rows(input, self.changes.batch(input, count, (removals, 0), now_ms), Watermark::MIN)
    }

    /// Compares the results of some steps, and returns the part of the spilled state that they have read.
    async fn part_read_by(&mut self, steps: &[Step]) -> f64 {
        let before = self.spilling.spill_progress().read_bytes;
        for step in steps {
            let expected = net_changes(self.plain.as_mut(), step).await;
            // The rows are too many to be printed.
            assert!(net_changes(&mut self.spilling, step).await == expected, "{}", self.query);
        }
        // A large key would otherwise stay in memory after its first load.
        self.checkpoints.take(&mut self.spilling, true).await;
        let progress = self.spilling.spill_progress();
        (progress.read_bytes - before) as f64 / progress.disk_bytes as f64
    }
}

/// Checks that each of a few appends to a key with `rows` rows reads less than a tenth of it, with its watermark and its timers.
async fn check_appends(rows: i64, queries: &[String]) {
    for query in queries {
        let subject = Subject::last(CHANGES, query);
        let mut probe = Probe::new(&subject, query);
        for (number, count) in (0..).zip([rows, 2, 2, 2]) {
            let now_ms = START_MS + number * 500;
            subject.set_clock(now_ms);
            let steps =
                [probe.rows(0, count, 0, now_ms), Step::Watermark(Watermark(now_ms + 300)), Step::Clock(now_ms)];
            let part = probe.part_read_by(&steps).await;
            assert!(number == 0 || (part > 0.0 && part < 0.1), "{query}, append {number}: {part}");
        }
    }
}

fn aggregates() -> Vec<String> {
    vec![
        format!("SELECT k, {DISTINCT_CALLS} FROM a GROUP BY k"),
        format!("SELECT k, {DISTINCT_CALLS} FROM x GROUP BY k"),
        "SELECT k, MAX(v) AS most FROM x GROUP BY k".to_owned(),
        "SELECT k, v, COUNT(DISTINCT s) OVER (PARTITION BY k ORDER BY p) AS n FROM a".to_owned(),
        "SELECT k, MIN(v) AS a, MAX(v) FILTER (WHERE d > 0) AS b, COUNT(DISTINCT v) AS n, MIN(s) AS c, MAX(s) AS e,
            MIN(f) AS g, MAX(d) AS h FROM x GROUP BY k"
            .to_owned(),
    ]
}

fn lists() -> Vec<String> {
    let window = "TABLE(TUMBLE(TABLE z, DESCRIPTOR(t), INTERVAL '2' SECOND)) GROUP BY k, window_start, window_end";
    vec![
        "SELECT k, PERCENTILE(f, 0.5) AS median FROM a GROUP BY k".to_owned(),
        "SELECT k, PERCENTILE(f, ARRAY[0.1, 0.9]) AS tails FROM x GROUP BY k".to_owned(),
        "SELECT k, FIRST_VALUE(v) AS oldest, LAST_VALUE(s) AS newest FROM x GROUP BY k".to_owned(),
        "SELECT k, PERCENTILE(DISTINCT f, 0.3) AS p, PERCENTILE(v, 1.0) AS q, LAST_VALUE(f) FILTER (WHERE d > 0) AS newest,
            FIRST_VALUE(DISTINCT d) AS oldest, MIN(v) AS least FROM x GROUP BY k"
            .to_owned(),
        "SELECT k, PERCENTILE(f, 0.8) OVER (PARTITION BY k ORDER BY p) AS high FROM a".to_owned(),
        format!("SELECT k, window_end, ARRAY_AGG(v) AS items, LAST_VALUE(s) AS newest FROM {window}"),
    ]
}

fn ranks() -> Vec<String> {
    let ranked = |function, order, input, ranks| {
        format!(
            "SELECT * FROM (SELECT *, {function}() OVER (PARTITION BY k ORDER BY {order}) AS n FROM {input}) WHERE n {ranks}"
        )
    };
    let upserts = "(SELECT k, id, MAX(v) AS v, MAX(s) AS s FROM x GROUP BY k, id)";
    vec![
        ranked("ROW_NUMBER", "v DESC", "x", "<= 3"),
        ranked("ROW_NUMBER", "s, f DESC", "x", "BETWEEN 2 AND 4"),
        ranked("RANK", "d", "x", "<= 2"),
        ranked("DENSE_RANK", "s DESC", "x", "<= 2"),
        ranked("ROW_NUMBER", "v", upserts, "<= 3"),
    ]
}

fn ranked_inserts(columns: &str, function: &str, order: &str, ranks: &str) -> String {
    format!(
        "SELECT {columns} FROM (SELECT *, {function}() OVER (PARTITION BY k ORDER BY {order}) AS n FROM e) WHERE n {ranks}"
    )
}

/// Returns Top-N queries over inserts.
fn append_only_ranks() -> Vec<String> {
    let ranked = ranked_inserts;
    vec![
        ranked("k, id, s", "ROW_NUMBER", "id DESC", "<= 150"),
        ranked("k, id, s", "ROW_NUMBER", "v, s DESC", "<= 120"),
        ranked("k, id, n", "ROW_NUMBER", "v DESC", "BETWEEN 50 AND 60"),
        ranked("k, id", "RANK", "s", "<= 50"),
        ranked("k, id, n", "DENSE_RANK", "d DESC", "<= 35"),
        ranked("k, id", "RANK", "id DESC", "<= 150"),
        ranked("k, id", "RANK", "few, s", "<= 130"),
        ranked("k, id, n", "RANK", "steps DESC", "= 1"),
        ranked("k, id, n", "DENSE_RANK", "steps DESC", "BETWEEN 2 AND 3"),
        ranked("k, id", "DENSE_RANK", "few", "<= 5"),
        ranked("k, id", "DENSE_RANK", "v", "<= 300"),
        ranked("k, id", "DENSE_RANK", "s DESC", "<= 40"),
        ranked("k, id", "DENSE_RANK", "rising DESC", "<= 90"),
        ranked("k, id", "DENSE_RANK", "skewed", "<= 60"),
        ranked("k, id, n", "DENSE_RANK", "rising", "BETWEEN 20 AND 400"),
        ranked("k, id, n", "DENSE_RANK", "rising, few", "<= 700"),
        ranked("k, id, n", "RANK", "steps", "BETWEEN 90 AND 700"),
        ranked("k, id, n", "RANK", "rising", "BETWEEN 90 AND 700"),
        ranked("k, id, n", "ROW_NUMBER", "rising", "BETWEEN 90 AND 700"),
        ranked("k, id", "ROW_NUMBER", "s, f", "BETWEEN 11 AND 300"),
        ranked("k, id", "RANK", "v", "BETWEEN 8 AND 300"),
        ranked("k, id", "DENSE_RANK", "v DESC", "BETWEEN 3 AND 150"),
        ranked("k, id", "DENSE_RANK", "steps DESC", "BETWEEN 2 AND 4"),
    ]
}

fn joins() -> Vec<String> {
    let queries = [
        "SELECT x.id, x.s, y.id AS other FROM x JOIN y ON x.k = y.k AND x.v < y.v",
        "SELECT x.s, y.f FROM x FULL JOIN y ON x.k = y.k AND x.v < y.v",
        "SELECT x.id, x.f, a.s FROM x LEFT JOIN a ON x.k = a.k AND x.v < a.v",
        "SELECT id, d FROM x WHERE NOT EXISTS (SELECT 1 FROM y WHERE y.k = x.k AND y.v > x.v)",
    ];
    queries.map(str::to_owned).into()
}

fn windows(time: &str) -> Vec<String> {
    windows_with(time, "COUNT(DISTINCT v) AS kinds, COUNT(DISTINCT s) FILTER (WHERE f > 0) AS strings")
}

fn window_lists(time: &str) -> Vec<String> {
    windows_with(time, "ARRAY_AGG(d) AS items, COUNT(*) AS n, LISTAGG(DISTINCT s) FILTER (WHERE f > 0) AS strings")
}

fn windows_with(time: &str, calls: &str) -> Vec<String> {
    let short = "INTERVAL '1' SECOND";
    let long = "INTERVAL '2' SECOND";
    let windows = [
        format!("TUMBLE(TABLE a, DESCRIPTOR({time}), {long})"),
        format!("HOP(TABLE a, DESCRIPTOR({time}), {short}, {long})"),
        format!("CUMULATE(TABLE a, DESCRIPTOR({time}), {short}, {long})"),
        format!("SESSION(TABLE a PARTITION BY k, DESCRIPTOR({time}), INTERVAL '0.06' SECOND)"),
        format!("SESSION(TABLE a PARTITION BY k, DESCRIPTOR({time}), INTERVAL '0.4' SECOND)"),
    ];
    let query =
        |window| format!("SELECT k, window_end, {calls} FROM TABLE({window}) GROUP BY k, window_start, window_end");
    windows.map(query).into()
}

#[tokio::test]
async fn distinct_and_extreme_values_are_the_same() {
    check("", &aggregates()).await;
}

#[tokio::test]
async fn the_distinct_values_of_user_defined_calls_are_the_same_and_stay_on_disk() {
    let queries = [
        "SELECT k, kinds(DISTINCT v) AS kinds FROM x GROUP BY k".to_owned(),
        "SELECT k, checksum(DISTINCT v) OVER (PARTITION BY k ORDER BY p) AS ordered FROM a".to_owned(),
    ];
    check("", &queries).await;
    check(TTL, &queries[..1]).await;
    check_appends(4000, &queries).await;
}

#[tokio::test]
async fn groups_expire_with_all_of_their_values() {
    check(TTL, &aggregates()).await;
}

#[tokio::test]
async fn percentiles_and_ends_of_lists_are_the_same() {
    check("", &lists()).await;
}

#[tokio::test]
async fn groups_expire_with_their_lists() {
    check(TTL, &lists()[..5]).await;
}

#[tokio::test]
async fn ranks_are_the_same() {
    check("", &ranks()).await;
}

#[tokio::test]
async fn ranked_rows_expire_individually() {
    check(TTL, &ranks()).await;
}

#[tokio::test]
async fn ranks_of_inserts_are_the_same() {
    check("", &append_only_ranks()[..5]).await;
}

#[tokio::test]
async fn ranks_of_tied_inserts_are_the_same() {
    check("", &append_only_ranks()[5..11]).await;
}

#[tokio::test]
async fn dense_ranks_are_the_same_when_new_values_displace_others() {
    check("", &append_only_ranks()[11..14]).await;
}

#[tokio::test]
async fn emitted_ranks_of_rows_near_the_end_are_the_same() {
    check("", &append_only_ranks()[14..19]).await;
}

#[tokio::test]
async fn rows_that_cross_an_offset_are_the_same() {
    check("", &append_only_ranks()[19..]).await;
}

#[tokio::test]
async fn ranked_inserts_expire_individually() {
    check(TTL, &[&append_only_ranks()[..9], &append_only_ranks()[12..15]].concat()).await;
}

#[tokio::test]
async fn ranks_of_windows_are_the_same() {
    let query = "SELECT * FROM (SELECT k, id, window_start, window_end,
        ROW_NUMBER() OVER (PARTITION BY window_start, window_end, k ORDER BY id DESC) AS n
        FROM TABLE(TUMBLE(TABLE e, DESCRIPTOR(t), INTERVAL '2' SECOND))) WHERE n <= 70";
    let tied = |function| query.replace("ROW_NUMBER", function).replace("id DESC", "few");
    check(
        "",
        &[
            query.to_owned(),
            tied("RANK"),
            tied("DENSE_RANK").replace("70", "6"),
            query.replace("ROW_NUMBER", "DENSE_RANK").replace("id DESC", "rising DESC"),
        ],
    )
    .await;
}

#[tokio::test]
async fn lists_of_windows_are_the_same() {
    check("", &[window_lists("t"), window_lists("p")].concat()).await;
}

#[tokio::test]
async fn joins_are_the_same() {
    check("", &joins()).await;
}

#[tokio::test]
async fn joined_rows_expire_individually() {
    check(TTL, &joins()).await;
}

#[tokio::test]
async fn windows_of_event_time_are_the_same() {
    check("", &windows("t")).await;
}

#[tokio::test]
async fn windows_of_processing_time_are_the_same() {
    check("", &windows("p")).await;
}

#[tokio::test]
async fn changes_read_a_small_part_of_large_keys() {
    let ranks = ranks();
    let windows = windows("t");
    let lists = lists();
    let of_aggregates = [&aggregates()[..4], &windows[..1], &windows[4..], &lists[2..3], &lists[5..]].concat();
    for query in [&of_aggregates, &ranks[..1], &ranks[4..], &joins()[..1]].concat() {
        let subject = Subject::last(CHANGES, &query);
        let machine = Machine::new(u64::MAX, 0);
        let mut spilling = subject.spilling(KeyRange::FULL, &machine);
        let mut plain = subject.plain();
        let mut changes = Changes::new(&subject, 1, 2, 1 << 40);
        for (count, removals) in [(20_000, 0)].into_iter().chain([(4, 5); 5]) {
            let step = Step::Rows(0, changes.batch(0, count, (removals, 0), START_MS), Watermark::MIN);
            assert_eq!(net_changes(&mut spilling, &step).await, net_changes(plain.as_mut(), &step).await, "{query}");
        }
        let progress = spilling.spill_progress();
        assert!(progress.misses > 0 && progress.read_bytes < progress.disk_bytes / 10, "{query}: {progress:?}");
    }
}

#[tokio::test]
async fn appended_rows_read_a_small_part_of_large_keys() {
    let ranks = [
        ranked_inserts("k, id, s", "ROW_NUMBER", "id DESC", "<= 5000"),
        ranked_inserts("k, id, n", "ROW_NUMBER", "id", "> 10 AND n <= 9000"),
        ranked_inserts("k, id", "ROW_NUMBER", "s", "> 10"),
        ranked_inserts("k, id", "RANK", "id DESC", "<= 5000"),
        ranked_inserts("k, id, n", "RANK", "few", "= 1"),
        ranked_inserts("k, id, n", "RANK", "steps", "<= 9000"),
        ranked_inserts("k, id, n", "DENSE_RANK", "few DESC", "BETWEEN 2 AND 3"),
        ranked_inserts("k, id, n", "DENSE_RANK", "id", "<= 9000"),
        ranked_inserts("k, id, n", "DENSE_RANK", "rising", "<= 9000"),
        ranked_inserts("k, id", "DENSE_RANK", "v", "<= 9000"),
        ranked_inserts("k, id", "DENSE_RANK", "s", "<= 3000"),
        ranked_inserts("k, id", "DENSE_RANK", "steps DESC", "<= 40"),
        ranked_inserts("k, id", "DENSE_RANK", "skewed", "<= 1500"),
    ];
    let lists = window_lists("t");
    for query in
        [&sliding_frames()[..2], &updating_frames()[..3], &updating_frames()[4..5], &lists[..2], &lists[4..], &ranks]
            .concat()
    {
        let subject = Subject::last(CHANGES, &query);
        let machine = Machine::new(u64::MAX, 0);
        let mut spilling = subject.spilling(KeyRange::FULL, &machine);
        let mut plain = subject.plain();
        let mut changes = Changes::new(&subject, 1, 2, 1 << 20);
        for count in [8000, 2, 2, 2] {
            let step = Step::Rows(0, changes.batch(0, count, (0, 0), START_MS), Watermark::MIN);
            assert!(net_changes(&mut spilling, &step).await == net_changes(plain.as_mut(), &step).await, "{query}");
        }
        let progress = spilling.spill_progress();
        assert!(progress.misses > 0, "{query}");
        assert!(spilling.spillable().bytes < plain.state_bytes() / 4, "{query}: {progress:?}");
    }
}

#[tokio::test]
async fn a_change_of_a_percentile_reads_only_the_values_near_it() {
    for query in &lists()[..2] {
        let subject = Subject::last(CHANGES, query);
        let machine = Machine::new(u64::MAX, 0);
        let mut spilling = subject.spilling(KeyRange::FULL, &machine);
        let mut plain = subject.plain();
        let mut changes = Changes::new(&subject, 1, 2, 1 << 40);
        for (count, removals) in [(20_000, 0), (100, 3)] {
            let step = Step::Rows(0, changes.batch(0, count, (removals, 0), START_MS), Watermark::MIN);
            assert_eq!(net_changes(&mut spilling, &step).await, net_changes(plain.as_mut(), &step).await, "{query}");
        }
        assert!(spilling.spill_progress().misses > 0, "{query}");
        assert!(spilling.spillable().bytes < plain.state_bytes() / 5, "{query}");
    }
}

#[tokio::test]
async fn a_large_key_stays_loaded_although_its_first_rows_build_its_frame() {
    let query = "SELECT MAX(s) OVER (PARTITION BY k ORDER BY p ROWS 9999 PRECEDING) AS top FROM a";
    let subject = Subject::new("", query);
    let machine = Machine::new(u64::MAX, 100_000);
    let mut spilling = subject.spilling(KeyRange::FULL, &machine);
    let mut random = Random(1);
    let mut misses = Vec::new();
    // The second batch moves the frame beyond the oldest rows, and so loads the whole key.
    for count in [10_000, 1000].into_iter().chain([10; 20]) {
        let row = |number| Row { key: 1, time_ms: START_MS, number, string: random.string(60) };
        take_in_parts(&mut spilling, &subject.insert(0, &(0..count).map(row).collect::<Vec<_>>())).await;
        misses.push(spilling.spill_progress().misses);
    }
    assert!(misses[1] > misses[0] && misses[1..].iter().all(|later| *later == misses[1]), "{misses:?}");
}

#[tokio::test]
async fn a_join_that_probes_key_by_key_emits_in_the_order_of_its_input() {
    // The last query has far more output than fits in memory, and therefore processes fewer rows together.
    for (query, misses_max) in [
        ("SELECT a.v, c.s FROM a JOIN c ON a.k = c.k AND MOD(a.v + c.v, 97) = 0", 600),
        ("SELECT a.v, c.s FROM a LEFT JOIN c ON a.k = c.k AND MOD(a.v + c.v, 97) = 0", 600),
        (
            "SELECT v FROM a WHERE NOT EXISTS (SELECT 1 FROM c WHERE c.k = a.k AND MOD(a.v + CHAR_LENGTH(c.s) + c.v, 97) = 0)",
            600,
        ),
        ("SELECT a.v, c.s FROM a JOIN c ON a.k = c.k AND MOD(a.v + c.v, 3) = 0", 2000),
    ] {
        let subject = Subject::new("", query);
        let machine = Machine::new(u64::MAX, 300_000);
        let mut spilling = subject.spilling(KeyRange::FULL, &machine);
        let mut plain = subject.plain();
        let mut random = Random(1);
        for (input, count, length) in [(1, 2000, 500), (0, 10, 0), (0, 3000, 0)] {
            let row = |number| Row { key: random.below(40), time_ms: START_MS, number, string: random.string(length) };
            let step = subject.insert(input, &(0..count).map(row).collect::<Vec<_>>());
            let expected = take_in_parts(plain.as_mut(), &step).await;
            // The rows are too many to be printed.
            assert!(take_in_parts(&mut spilling, &step).await == expected, "{query}");
        }
        let misses = spilling.spill_progress().misses;
        assert!((40..misses_max).contains(&misses), "{query}: {misses}");
    }
}

#[tokio::test]
async fn a_rank_that_works_key_by_key_emits_in_the_order_of_its_input() {
    let subject = Subject::last(CHANGES, &ranks()[0]);
    let machine = Machine::new(u64::MAX, 100_000);
    let mut spilling = subject.spilling(KeyRange::FULL, &machine);
    let mut plain = subject.plain();
    let mut changes = Changes::new(&subject, 1, 200, 1 << 40);
    let step = Step::Rows(0, changes.batch(0, 20_000, (0, 0), START_MS), Watermark::MIN);
    assert_eq!(net_changes(&mut spilling, &step).await, net_changes(plain.as_mut(), &step).await);
    for _ in 0..20 {
        // A key with several changes can have more intermediate results if its rows are split.
        let step = Step::Rows(0, changes.batch(0, 5, (10, 3), START_MS), Watermark::MIN);
        assert_eq!(take_in_parts(&mut spilling, &step).await, take_in_parts(plain.as_mut(), &step).await);
    }
}
