//! With a bounded number of live keys, the memory, the disk and the checkpoints of every stateful operator level off.
//!
//! Strings do not compress, and one key has a quarter of the rows. Every round of rows is followed by a checkpoint. The last checkpoint
//! is restored at parallelism two, and must give the same results as the operator that kept running.
//!
//! `cargo xtask steady` runs more rounds, with another seed.

use weir_dataflow::element::Watermark;
use weir_operators::operator::Operator;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

use crate::state::harness::{
    Checkpoints, Machine, Random, Row, START_MS, Step, Subject, TTL, await_earlier_disk_tasks, halves, take,
    with_one_disk_thread,
};
use crate::state::spilled::{lasting, waiting, windows};

const ROUND_MS: i64 = 250;
const ROWS_PER_ROUND: usize = 24;
const LIVE_KEYS: i64 = 60;
/// Less than the state of any query.
const LITTLE_MEMORY: u64 = 1000;
/// The most that a size may grow from the second quarter of a run to the last. Steady growth from nothing makes it 2.33.
const GROWTH_MAX: f64 = 1.5;

/// A table in memory reclaims the space of removed strings only when it amounts to this much.
const UNRECLAIMED_BYTES: f64 = 65_536.0;

/// Which keys get rows.
#[derive(Clone, Copy, Debug)]
enum Keys {
    /// The same keys in every round.
    Fixed,
    /// New keys replace old ones, whose state has to expire.
    Drifting,
    /// Like `Drifting` for the first input. The second input has rows only in the first round.
    DriftingLeft,
}

fn setting(name: &str, default: i64) -> i64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

fn steps(subject: &Subject, keys: Keys, round: i64, random: &mut Random) -> Vec<Step> {
    let now_ms = START_MS + round * ROUND_MS;
    subject.set_clock(now_ms);
    let first_key = if matches!(keys, Keys::Fixed) { 1 } else { 1 + round * LIVE_KEYS / 4 };
    let inputs = if matches!(keys, Keys::DriftingLeft) && round > 0 { 1 } else { subject.inputs().len() };
    // A key that is never idle would keep all its rows in a session, a list or a frame that is updated.
    let frequent_key = if matches!(keys, Keys::Drifting) { -1 - round / 5 } else { 0 };
    let mut steps = vec![Step::Clock(now_ms)];
    for input in 0..inputs {
        let row = |_| Row {
            key: if random.below(4) == 0 { frequent_key } else { first_key + random.below(LIVE_KEYS) },
            time_ms: now_ms + random.below(ROUND_MS),
            number: random.below(10),
            string: random.string(100),
        };
        let rows: Vec<Row> = (0..ROWS_PER_ROUND).map(row).collect();
        steps.push(subject.insert(input, &rows));
    }
    steps.push(Step::Watermark(Watermark(now_ms - 1)));
    steps
}

fn assert_levels_off(sizes: &[u64], allowance: f64, description: &str) {
    let quarter = sizes.len() / 4;
    let mean = |sizes: &[u64]| sizes.iter().sum::<u64>() as f64 / sizes.len() as f64;
    let early = mean(&sizes[quarter..2 * quarter]);
    let late = mean(&sizes[3 * quarter..]);
    assert!(late <= early * GROWTH_MAX + allowance, "{description} has grown from {early:.0} to {late:.0} bytes");
}

async fn run(subject: &Subject, query: &str, keys: Keys, memory: u64) {
    let rounds = setting("WEIR_STEADY_CHECKPOINTS", 60);
    let seed = setting("WEIR_STEADY_SEED", 1);
    let how = format!("{query} (seed {seed}, {memory} bytes of memory)");
    let mut random = Random(seed.unsigned_abs());
    let machine = Machine::new(u64::MAX, memory);
    let mut operator = subject.spilling(KeyRange::FULL, &machine);
    let mut checkpoints = Checkpoints::new();
    let mut last = OperatorSnapshot::default();
    let mut sizes: [Vec<u64>; 3] = Default::default();
    for round in 0..rounds {
        for step in steps(subject, keys, round, &mut random) {
            take(&mut operator, &step).await;
            await_earlier_disk_tasks().await;
        }
        sizes[0].push(operator.state_bytes());
        last = checkpoints.take(&mut operator, true).await;
        checkpoints.retain(&last);
        await_earlier_disk_tasks().await;
        sizes[1].push(machine.disk.used());
        sizes[2].push(last.files.iter().map(|file| file.bytes).sum());
    }
    assert_eq!(machine.disk.written() > 0, memory == LITTLE_MEMORY, "whether state was spilled: {how}");
    let [memory_bytes, disk_bytes, checkpoint_bytes] = &sizes;
    assert_levels_off(memory_bytes, UNRECLAIMED_BYTES, &format!("the memory of {how}"));
    assert_levels_off(disk_bytes, 0.0, &format!("the disk of {how}"));
    assert_levels_off(checkpoint_bytes, 0.0, &format!("the checkpoint of {how}"));

    let mut subtasks = halves().map(|range| (range, subject.spilling(range, &machine)));
    for (range, subtask) in &mut subtasks {
        checkpoints.restore(&last, *range, subtask, &machine.budget).await;
    }
    let mut emitted = 0;
    for round in rounds..rounds + 6 {
        let end = (round == rounds + 5).then_some(Step::Watermark(Watermark::MAX));
        for step in steps(subject, keys, round, &mut random).into_iter().chain(end) {
            let mut found = Vec::new();
            for (range, subtask) in &mut subtasks {
                if let Some(step) = subject.route(&step, *range) {
                    found.extend(take(subtask, &step).await);
                }
            }
            found.sort();
            assert_eq!(found, take(&mut operator, &step).await, "after the restore: {how}");
            emitted += found.len();
        }
    }
    assert!(emitted > 0, "nothing was emitted after the restore: {how}");
}

fn check(settings: &str, queries: impl IntoIterator<Item = String>, keys: Keys) {
    for query in queries {
        let subject = Subject::new(settings, &query);
        for memory in [u64::MAX, LITTLE_MEMORY] {
            with_one_disk_thread(run(&subject, &query, keys, memory));
        }
    }
}

#[test]
fn state_with_a_time_to_live_levels_off() {
    check(TTL, lasting(), Keys::Drifting);
}

#[test]
fn windows_level_off() {
    check("", [windows("t"), windows("p")].concat(), Keys::Drifting);
}

#[test]
fn rows_that_wait_for_the_watermark_level_off() {
    check(TTL, waiting(), Keys::Drifting);
}

#[test]
fn keys_that_stay_active_level_off() {
    let queries = [
        "SELECT k, COUNT(*) AS n FROM TABLE(SESSION(TABLE a PARTITION BY k, DESCRIPTOR(t), INTERVAL '1' DAY))
            GROUP BY k, window_start, window_end",
        "SELECT k, COUNT(*) AS n, LAST_VALUE(s) AS newest FROM a GROUP BY k",
        "SELECT k, s FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY p DESC) AS n FROM a) WHERE n = 1",
        "SELECT a.k, a.v, b.s FROM a LEFT JOIN b FOR SYSTEM_TIME AS OF a.t ON a.k = b.k",
    ];
    check("", queries.map(str::to_owned), Keys::Fixed);
}

#[test]
fn a_join_with_a_time_to_live_for_one_input_levels_off() {
    let counts = |table| format!("(SELECT k, s, COUNT(*) AS n FROM {table} GROUP BY k, s)");
    let inputs = [("a".to_owned(), "c".to_owned()), (counts("a"), counts("c"))];
    let query = |(left, right)| {
        format!(
            "SELECT /*+ STATE_TTL('l' = '800 ms') */ l.*, r.s AS other FROM {left} AS l JOIN {right} AS r ON l.k = r.k"
        )
    };
    check("", inputs.map(query), Keys::DriftingLeft);
}
