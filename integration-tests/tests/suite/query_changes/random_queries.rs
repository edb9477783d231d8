//! Generates random queries and random edits of them, in the dialects of Weir and DuckDB.

use weir_integration_tests::random::Random;

use super::source;

/// The number of result columns. They are named `c0`, `c1` and so on, and unused ones are NULL.
pub(super) const COLUMNS: usize = 4;
/// The length of a window, in seconds and therefore in rows.
pub(super) const WINDOW_ROWS: u64 = 10;

/// Relations with the columns `id`, `k`, `g` and `v`, in which `id` is unique. Neighbours differ by a small edit.
const INPUTS: &[&str] = &[
    "SELECT id, k, g, v FROM $a",
    "SELECT id, k, g, v + 1 AS v FROM $a",
    "SELECT id, k, g, v FROM $a UNION ALL SELECT id + 1000, k, g, v FROM $b",
    "SELECT a.id * 1000 + b.id AS id, a.k, b.g, a.v FROM $a a JOIN $b b ON a.k = b.v",
    "SELECT a.id * 1000 + b.id AS id, a.k, b.g, a.v FROM $b b JOIN $a a ON a.k = b.v",
    "SELECT a.id * 1000 + b.id AS id, a.k, b.g, a.v FROM $b b JOIN $a a ON a.k = b.v AND a.v > b.g",
    "SELECT a.id, a.k, b.g, a.v FROM $a a LEFT JOIN $b b ON a.id + 20 = b.id",
    "SELECT a.id, a.k, b.g, a.v FROM $b b RIGHT JOIN $a a ON a.id + 20 = b.id",
    "SELECT id, k, g, v FROM $a a WHERE NOT EXISTS (SELECT 1 FROM $b b WHERE b.v = a.v AND b.k = a.k)",
    "SELECT id, k, g, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k, g ORDER BY id DESC) n FROM $a) t WHERE n <= 1",
    "SELECT id, k, g, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k, g ORDER BY id DESC) n FROM $a) t WHERE n <= 2",
    "SELECT MAX(id) AS id, k, g, SUM(v) AS v FROM $a GROUP BY k, g",
];
const FILTERS: &[&str] = &["k > 0", "k > 2", "v > 3", "v > 7", "g <> 1", "k IN (1, 3, 4)", "MOD(id, 3) > 0"];
const CALLS: &[&str] = &[
    "COUNT(*)",
    "COUNT(1)",
    "SUM(v)",
    "MIN(v)",
    "MAX(v)",
    "MAX(id)",
    "COUNT(DISTINCT v)",
    "COUNT(DISTINCT g)",
    "COUNT(DISTINCT v) FILTER (WHERE g > 1)",
];
/// The number of leading [`CALLS`] that are also used with `OVER`.
const OVER_CALLS: usize = 6;
const VALUES: &[&str] = &["id", "k", "g", "v", "v * 2"];
const KEYS: &[&str] = &["k", "g", "MOD(id, 5)"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Select,
    Group,
    Top,
    Over,
    Window,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Query {
    input: usize,
    filters: Vec<&'static str>,
    operation: Operation,
    key: &'static str,
    /// The selected calls or values.
    items: Vec<&'static str>,
    /// The limit of a Top-N, the length of a frame, or the threshold of `HAVING`.
    limit: u64,
    /// Whether the result is aggregated once more.
    has_summary: bool,
    has_second_sink: bool,
    is_wide: bool,
    is_renamed: bool,
}

fn index(random: &mut Random, count: usize) -> usize {
    random.below(count as u64) as usize
}

impl Query {
    pub(super) fn random(random: &mut Random) -> Self {
        use Operation::{Group, Over, Select, Top, Window};
        let operation = *random.one_of(&[Select, Group, Group, Group, Top, Top, Over, Window]);
        let mut query = Self {
            input: if random.below(4) == 0 { 0 } else { index(random, INPUTS.len()) },
            filters: (0..random.below(2)).map(|_| *random.one_of(FILTERS)).collect(),
            operation,
            key: KEYS[index(random, KEYS.len())],
            items: Vec::new(),
            limit: 1 + random.below(4),
            has_summary: random.below(3) == 0,
            has_second_sink: false,
            is_wide: false,
            is_renamed: false,
        };
        query.items = (0..2 + random.below(2)).map(|_| query.item(random)).collect();
        query
    }

    fn item(&self, random: &mut Random) -> &'static str {
        let choices = match self.operation {
            Operation::Select | Operation::Top => VALUES,
            Operation::Group | Operation::Window => CALLS,
            Operation::Over => &CALLS[..OVER_CALLS],
        };
        choices[index(random, choices.len())]
    }

    /// Returns the query with one or more edits.
    pub(super) fn edited(&self, random: &mut Random) -> Self {
        let mut new = self.clone();
        while new.script(false) == self.script(false) || random.below(4) == 0 {
            let position = index(random, new.items.len());
            match random.below(14) {
                0 => new.items.rotate_left(1),
                1 if new.items.len() > 1 => {
                    new.items.remove(position);
                }
                2 if new.items.len() < COLUMNS - 1 => new.items.push(self.item(random)),
                3 => new.items[position] = self.item(random),
                4 | 5 => new.filters.push(FILTERS[index(random, FILTERS.len())]),
                6 => new.filters.clear(),
                7 => new.key = KEYS[index(random, KEYS.len())],
                8 => new.limit = 1 + random.below(4),
                9 => new.input = (new.input + random.one_of(&[1, INPUTS.len() - 1])) % INPUTS.len(),
                10 if new.operation != Operation::Window => new.has_summary = !new.has_summary,
                11 => new.has_second_sink = true,
                12 => new.is_wide = true,
                _ => new.is_renamed = true,
            }
        }
        new
    }

    /// Rows that an append-only sink has received are final. The switch cannot be located among the results of a plain
    /// `SELECT`, so those are always aggregated unless their input has updates.
    fn is_summarised(&self) -> bool {
        let has_updates =
            ["LEFT", "RIGHT", "NOT EXISTS", "OVER", "GROUP"].iter().any(|word| INPUTS[self.input].contains(word));
        // A condition on `g` turns the outer joins into inner joins.
        let may_be_inner = self.filters.iter().any(|filter| filter.starts_with('g'));
        self.has_summary || (self.operation == Operation::Select && (!has_updates || may_be_inner))
    }

    /// Returns whether the result has final rows per window, whose number is in `c0`.
    pub(super) fn emits_windows(&self) -> bool {
        self.operation == Operation::Window && !self.is_summarised()
    }

    /// Returns whether `c0` is unique in the result.
    pub(super) fn has_key(&self) -> bool {
        self.is_summarised() || self.operation == Operation::Group
    }

    pub(super) fn reads_both_streams(&self) -> bool {
        self.operation != Operation::Window && INPUTS[self.input].contains("$b")
    }

    pub(super) fn sinks(&self) -> &'static [&'static str] {
        if self.has_second_sink { &["results", "copies"] } else { &["results"] }
    }

    fn select(&self, is_duckdb: bool) -> String {
        let Self { key, limit, .. } = self;
        let filter = ["TRUE"].iter().chain(&self.filters).copied().collect::<Vec<_>>().join(" AND ");
        let rows = format!("({}) i WHERE {filter}", INPUTS[self.input]);
        let list = |first: &str, suffix: &str| {
            let items = self.items.iter().map(|item| format!("{item}{suffix}"));
            let all =
                [format!("COALESCE({first}, -1)")].into_iter().chain(items).chain(std::iter::repeat("NULL".to_owned()));
            let named = (0..COLUMNS).zip(all).map(|(number, item)| format!("CAST({item} AS BIGINT) AS c{number}"));
            named.collect::<Vec<_>>().join(", ")
        };
        let query = match self.operation {
            Operation::Select => format!("SELECT {} FROM {rows}", list(key, "")),
            Operation::Group if *limit < 3 => format!("SELECT {} FROM {rows} GROUP BY {key}", list(key, "")),
            Operation::Group => {
                format!("SELECT {} FROM {rows} GROUP BY {key} HAVING COUNT(*) >= {limit}", list(key, ""))
            }
            Operation::Top => format!(
                "SELECT {} FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY {key} ORDER BY v DESC NULLS LAST, id) n \
                 FROM {rows}) t WHERE n <= {limit}",
                list(key, "")
            ),
            Operation::Over => {
                let over = format!(" OVER (PARTITION BY {key} ORDER BY id ROWS {limit} PRECEDING)");
                format!("SELECT {} FROM {rows}", list(key, &over))
            }
            Operation::Window if is_duckdb => {
                let window = format!("id // {WINDOW_ROWS}");
                format!("SELECT {} FROM $a WHERE {filter} GROUP BY {window}, {key}", list(&window, ""))
            }
            Operation::Window => format!(
                "SELECT {} FROM TABLE(TUMBLE(TABLE $a, DESCRIPTOR(ts), INTERVAL '{WINDOW_ROWS}' SECOND)) \
                 WHERE {filter} GROUP BY window_start, window_end, {key}",
                list(&format!("MIN(id) / {WINDOW_ROWS}"), "")
            ),
        };
        if !self.is_summarised() {
            return query;
        }
        format!(
            "SELECT MOD(c0, 4) AS d0, COUNT(*) AS d1, SUM(c1) AS d2, MAX(c2) AS d3 FROM ({query}) q GROUP BY MOD(c0, 4)"
        )
    }

    /// Returns the query over DuckDB's tables `a` and `b`.
    pub(super) fn for_duckdb(&self) -> String {
        self.select(true).replace('$', "")
    }

    /// Returns the script that reads `test/a` and `test/b` and writes a changelog to the stream of each sink's name.
    pub(super) fn script(&self, has_key: bool) -> String {
        let prefix = if self.is_renamed { "renamed_" } else { "table_" };
        let width = if self.is_wide { "BIGINT" } else { "INT" };
        let mut script = "SET 'execution.checkpointing.interval' = '500 ms';\n".to_owned();
        for table in ["a", "b"] {
            script += &source(&format!("{prefix}{table}"), &format!("test/{table}"), width);
        }
        script += &format!("CREATE VIEW answer AS {};\n", self.select(false).replace('$', prefix));
        let key = if has_key { ", PRIMARY KEY (c0) NOT ENFORCED" } else { "" };
        for sink in self.sinks() {
            script += &format!(
                "CREATE TABLE {prefix}{sink} (c0 BIGINT, c1 BIGINT, c2 BIGINT, c3 BIGINT{key}) WITH (
                   'connector' = 'stream-store', 'stream' = 'test/{sink}', 'format' = 'debezium-json',
                   'sink.partitions' = '1', 'sink.delivery-guarantee' = 'exactly-once');
                 INSERT INTO {prefix}{sink} SELECT * FROM answer;\n"
            );
        }
        script
    }
}
