//! Tests updates that move a row to another key, in plans whose operators are keyed by different columns.
//!
//! The result must equal a naive computation for any arrival order. Each case is generated from a seed, which a failure
//! reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use weir_sql_tests::job::{Leg, run_at_random};
use weir_sql_tests::rows::texts;
use weir_testkit::size::sized;

/// The exclusive upper bound of ids and keys.
const IDS: i64 = 40;
const CHANGES: usize = 900;

/// A seeded pseudo-random number generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: i64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as i64 % end
    }

    fn one_of<T: Copy>(&mut self, list: &[T]) -> T {
        list[self.below(list.len() as i64) as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    id: i64,
    a: i64,
    b: i64,
    v: i64,
}

impl Row {
    fn json(self) -> String {
        format!(r#"{{"id":{},"a":{},"b":{},"v":{}}}"#, self.id, self.a, self.b, self.v)
    }

    fn key(self, key: &str) -> i64 {
        match key {
            "id" => self.id,
            "a" => self.a,
            _ => self.b,
        }
    }
}

/// Generates a Debezium changelog, and returns it with its final rows.
fn changes(dice: &mut Dice) -> (String, Vec<Row>) {
    let (mut text, mut left) = (String::new(), BTreeMap::<i64, Row>::new());
    for _ in 0..CHANGES {
        let id = dice.below(IDS);
        // Use few keys, so that rows often return to a previous key.
        let new = Row { id, a: dice.below(6), b: dice.below(IDS), v: dice.below(9) };
        let change = match left.get(&id).copied() {
            None => format!(r#"{{"before":null,"after":{},"op":"c"}}"#, new.json()),
            Some(old) if dice.below(8) == 0 => {
                left.remove(&id);
                let _ = writeln!(text, r#"{{"before":{},"after":null,"op":"d"}}"#, old.json());
                continue;
            }
            Some(old) => format!(r#"{{"before":{},"after":{},"op":"u"}}"#, old.json(), new.json()),
        };
        let _ = writeln!(text, "{change}");
        left.insert(id, new);
    }
    (text, left.into_values().collect())
}

/// One operator of a random plan, with its key column.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The first three rows of each key.
    Top(&'static str),
    /// The number of each row within its key.
    Number(&'static str),
    /// The running sum within each key.
    Sum(&'static str),
    /// One row for each key.
    Group(&'static str),
    /// An inner join with another table.
    Join(&'static str),
    /// A left join with another table.
    LeftJoin(&'static str),
    /// A self-join.
    Pair(&'static str),
    /// Rows whose key is in another table.
    Within(&'static str),
    /// A union of two halves of the input.
    Union,
    /// A global limit.
    Limit,
    /// An UNNEST of an array of which one element is kept. It also casts the id.
    Elements,
}

/// Returns the rows of the joined table, which lacks some keys.
fn places() -> BTreeMap<i64, i64> {
    (0..IDS).filter(|k| k % 5 != 3).map(|k| (k, 10 + k)).collect()
}

impl Step {
    fn draw(dice: &mut Dice) -> Self {
        let key = dice.one_of(&["id", "a", "b"]);
        match dice.below(11) {
            0 | 1 => Self::Top(key),
            2 => Self::Number(key),
            3 => Self::Sum(key),
            4 => Self::Group(key),
            5 => Self::Join(key),
            6 => Self::LeftJoin(key),
            7 => Self::Pair(dice.one_of(&["a", "b"])),
            8 => Self::Within(key),
            9 => Self::Union,
            _ => Self::Limit,
        }
    }

    fn sql(self, of: &str) -> String {
        let ranked =
            |key: &str| format!("(SELECT *, ROW_NUMBER() OVER (PARTITION BY {key} ORDER BY v, id) AS n FROM {of})");
        match self {
            Self::Top(key) => format!("SELECT id, a, b, v FROM {} WHERE n <= 3", ranked(key)),
            Self::Number(key) => format!("SELECT id, a, b, CAST(n AS INT) AS v FROM {}", ranked(key)),
            Self::Sum(key) => {
                format!("SELECT id, a, b, CAST(SUM(v) OVER (PARTITION BY {key} ORDER BY id) AS INT) AS v FROM {of}")
            }
            Self::Group(key) => {
                let column = |name: &str| if name == key { name.to_owned() } else { format!("MAX({name}) AS {name}") };
                let columns = ["id", "a", "b"].map(column).join(", ");
                format!("SELECT {columns}, SUM(v) AS v FROM {of} GROUP BY {key}")
            }
            Self::Join(key) => {
                format!("SELECT t.id, t.a, t.b, t.v + p.w AS v FROM {of} AS t JOIN places AS p ON t.{key} = p.k")
            }
            Self::LeftJoin(key) => format!(
                "SELECT t.id, t.a, t.b, t.v + COALESCE(p.w, 0) AS v FROM {of} AS t LEFT JOIN places AS p ON t.{key} = p.k"
            ),
            Self::Pair(key) => {
                format!("SELECT t.id, o.a, t.b, t.v + o.v AS v FROM {of} AS t JOIN {of} AS o ON t.{key} = o.id")
            }
            Self::Within(key) => format!("SELECT * FROM {of} WHERE {key} IN (SELECT k FROM places)"),
            Self::Union => format!(
                "SELECT * FROM {of} WHERE MOD(v, 2) = 0 UNION ALL SELECT id, a, b, v + 1 FROM {of} WHERE MOD(v, 2) <> 0"
            ),
            Self::Limit => format!("SELECT * FROM {of} ORDER BY v, id LIMIT 7"),
            Self::Elements => format!(
                "SELECT CAST(CAST(id AS STRING) AS INT) AS id, a, b, e AS v FROM {of} \
                 LEFT JOIN UNNEST(ARRAY[v + 1, v, v + 2]) AS u (e) ON e = v + 2"
            ),
        }
    }

    /// Computes the step's expected result as a batch.
    fn compute(self, mut rows: Vec<Row>) -> Vec<Row> {
        let by = |rows: &[Row], key: &str| {
            let mut groups: BTreeMap<i64, Vec<Row>> = BTreeMap::new();
            rows.iter().for_each(|row| groups.entry(row.key(key)).or_default().push(*row));
            groups.into_values()
        };
        let numbered = |rows: &[Row], key: &str| {
            by(rows, key).flat_map(|mut group| {
                group.sort_by_key(|row| (row.v, row.id));
                group.into_iter().zip(1..).collect::<Vec<(Row, i64)>>()
            })
        };
        let places = places();
        match self {
            Self::Top(key) => numbered(&rows, key).filter(|(_, n)| *n <= 3).map(|(row, _)| row).collect(),
            Self::Number(key) => numbered(&rows, key).map(|(row, n)| Row { v: n, ..row }).collect(),
            Self::Sum(key) => {
                let sums = by(&rows, key).flat_map(|mut group| {
                    group.sort();
                    let sum = |sum: &mut i64, row: Row| {
                        *sum += row.v;
                        Some(Row { v: *sum, ..row })
                    };
                    group.into_iter().scan(0, sum).collect::<Vec<_>>()
                });
                sums.collect()
            }
            Self::Group(key) => {
                let most = |group: &[Row], column: &str| group.iter().map(|row| row.key(column)).max().unwrap_or(0);
                let one = |group: Vec<Row>| Row {
                    id: most(&group, "id"),
                    a: most(&group, "a"),
                    b: most(&group, "b"),
                    v: group.iter().map(|row| row.v).sum(),
                };
                by(&rows, key).map(one).collect()
            }
            Self::Join(key) => {
                let joined = |row: Row| Some(Row { v: row.v + places.get(&row.key(key))?, ..row });
                rows.into_iter().filter_map(joined).collect()
            }
            Self::LeftJoin(key) => {
                rows.into_iter().map(|row| Row { v: row.v + places.get(&row.key(key)).unwrap_or(&0), ..row }).collect()
            }
            Self::Pair(key) => {
                let others = rows.clone();
                let pair =
                    |row: Row| others.iter().filter(move |other| other.id == row.key(key)).map(move |o| (row, *o));
                rows.into_iter().flat_map(pair).map(|(row, o)| Row { a: o.a, v: row.v + o.v, ..row }).collect()
            }
            Self::Within(key) => rows.into_iter().filter(|row| places.contains_key(&row.key(key))).collect(),
            Self::Union => rows.into_iter().map(|row| Row { v: row.v + row.v.rem_euclid(2), ..row }).collect(),
            Self::Limit => {
                rows.sort_by_key(|row| (row.v, row.id));
                rows.truncate(7);
                rows
            }
            Self::Elements => rows.into_iter().map(|row| Row { v: row.v + 2, ..row }).collect(),
        }
    }
}

/// Applies the changes in a directory as upserts by id, and returns the final rows. All changes of an id must be in the
/// files of one subtask.
fn by_key(folder: &Path) -> Vec<Row> {
    let mut rows = BTreeMap::new();
    let mut writers = BTreeMap::new();
    let files = std::fs::read_dir(folder).expect("a folder").map(|file| file.expect("a file").path());
    for path in files.filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("part-"))) {
        for line in std::fs::read_to_string(&path).expect("a text").lines() {
            let change: serde_json::Value = serde_json::from_str(line).expect("JSON");
            let (is_there, row) =
                if change["op"] == "d" { (false, &change["before"]) } else { (true, &change["after"]) };
            let field = |name: &str| row[name].as_i64().expect("a number");
            let row = Row { id: field("id"), a: field("a"), b: field("b"), v: field("v") };
            assert_eq!(writers.entry(row.id).or_insert_with(|| path.clone()), &path, "changes of {} are apart", row.id);
            if is_there {
                rows.insert(row.id, row);
            } else {
                rows.remove(&row.id);
            }
        }
    }
    rows.into_values().collect()
}

fn case(seed: u64, steps: Option<[Step; 2]>) {
    let mut dice = Dice(seed);
    let directory = tempfile::tempdir().expect("a directory");
    let (text, mut expected) = changes(&mut dice);
    let at = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(at("rows.json"), text).expect("a writable directory");
    let lines: String = places().into_iter().map(|(k, w)| format!("{{\"k\":{k},\"w\":{w}}}\n")).collect();
    std::fs::write(at("places.json"), lines).expect("a writable directory");
    let steps = steps.unwrap_or_else(|| [Step::draw(&mut dice), Step::draw(&mut dice)]);
    let mut script = format!(
        "SET 'execution.buffer-timeout' = '0';
         CREATE TABLE t0 (id INT, a INT, b INT, v INT, PRIMARY KEY (id) NOT ENFORCED)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');
         CREATE TABLE places (k INT, w INT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');
         CREATE TABLE keyed (id INT, a INT, b INT, v INT, PRIMARY KEY (id) NOT ENFORCED)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');
         CREATE TABLE plain (id INT, a INT, b INT, v INT) WITH ('connector' = 'print');\n",
        at("rows.json"),
        at("places.json"),
        at("keyed"),
    );
    for (number, step) in steps.into_iter().enumerate() {
        let _ = writeln!(script, "CREATE VIEW t{} AS {};", number + 1, step.sql(&format!("t{number}")));
        expected = step.compute(expected);
    }
    script.push_str("INSERT INTO keyed SELECT * FROM t2; INSERT INTO plain SELECT * FROM t2;");
    expected.sort();
    for parallelism in [1, 3] {
        let what = format!("seed {seed}, parallelism {parallelism}: {steps:?}");
        let output = run_at_random(&script, &[Leg::to_the_end(parallelism)], seed);
        let output = output.unwrap_or_else(|error| panic!("{what}: {error:#?}"));
        let rows = output.table("plain").and_then(|written| texts(&written.folded()?));
        let rows: BTreeSet<String> = rows.unwrap_or_else(|error| panic!("{what}: {error:#?}")).into_iter().collect();
        let wanted = expected.iter().map(|row| format!("{}|{}|{}|{}|", row.id, row.a, row.b, row.v)).collect();
        assert_eq!(rows, wanted, "{what}");
        assert_eq!(by_key(&directory.path().join("keyed")), expected, "{what}");
        std::fs::remove_dir_all(directory.path().join("keyed")).expect("a folder to delete");
    }
}

#[test]
fn rows_that_move_between_keys_are_neither_lost_nor_left_behind() {
    (0..sized(12, 60)).for_each(|seed| case(seed, None));
}

#[test]
fn a_union_with_single_subtask_output_works_at_any_parallelism() {
    for steps in [[Step::Union, Step::Union], [Step::Limit, Step::Union], [Step::Union, Step::Limit]] {
        case(1, Some(steps));
    }
}

#[test]
fn rows_are_partitioned_by_the_sink_key_even_if_the_query_transforms_it() {
    for step in [Step::Join("a"), Step::Within("b"), Step::Group("id"), Step::Elements] {
        case(2, Some([step, Step::Elements]));
    }
}
