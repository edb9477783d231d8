//! Writes a job's query in the dialects of Weir and DuckDB.
//!
//! A row's id is also its event time in seconds. Every query has [`COLUMNS`] integer columns.

use serde::{Deserialize, Serialize};
use weir_integration_tests::random::Random;

use super::choice::is_default;
use super::job::Job;
use super::setup::{
    Aggregates, Arguments, Condition, Conversion, Duplicates, Extent, Frames, Function, Input, Merged, Operation,
    Ranks, Rollup, Sequence, SinkKey, Summary,
};

/// The number of result columns. They are named `c0`, `c1` and so on, and unused ones are NULL.
pub(crate) const COLUMNS: usize = 4;
/// A span of event time that all window sizes divide.
pub(crate) const PERIOD: i64 = 120;
/// An upper bound on the time by which joins and sessions hold their results back.
pub(crate) const RESULT_DELAY: i64 = 40;

/// The number of rows of the constant table `$c`, in which `g` is `k` modulo 4. Some keys of the input are missing.
pub(crate) const CONSTANT_ROWS: i64 = 200;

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
    // Only this set becomes large enough to be spilled value by value.
    "COUNT(DISTINCT MOD(id, 500))",
];
/// The equivalents of [`CALLS`] with user-defined functions. `viewed_count` has views that become large.
const PYTHON_CALLS: &[&str] = &[
    "viewed_count(id)",
    "plain_count(id)",
    "plain_sum(v)",
    "MIN(v)",
    "MAX(v)",
    "MAX(id)",
    "plain_count(DISTINCT v)",
    "COUNT(DISTINCT g)",
    "viewed_count(DISTINCT v) FILTER (WHERE g > 1)",
    "COUNT(DISTINCT MOD(id, 500))",
];
/// Calls with arguments of other types, in the dialects of Weir and DuckDB. A frame replaces [`FRAME`], or follows the call.
const MIXED_CALLS: &[[&str; 2]] = &[
    ["COUNT(CAST(id AS STRING))", "COUNT(*)"],
    [
        "COALESCE(CHAR_LENGTH(LISTAGG(DISTINCT LPAD(CAST(v AS STRING), 30, '-'), '')$frame) / 30, 0)",
        "COUNT(DISTINCT v)",
    ],
    ["SUM(CAST(v AS DECIMAL(25, 2)))", "SUM(v)"],
    ["MIN(CAST(v AS DOUBLE))", "MIN(v)"],
    ["MAX(LPAD(CAST(v AS STRING), 18, '0'))", "MAX(v)"],
    ["MAX(LPAD(CAST(id AS STRING), 18, '0'))", "MAX(id)"],
    ["COUNT(DISTINCT REPEAT(CAST(v AS STRING) || 'ä', 9))", "COUNT(DISTINCT v)"],
    ["COUNT(DISTINCT CAST(g AS DECIMAL(30, 1)))", "COUNT(DISTINCT g)"],
    ["PERCENTILE(v, 0.5) * 2", "MEDIAN(v) * 2"],
    ["CARDINALITY(ARRAY_AGG(DISTINCT CAST(MOD(id, 500) AS STRING)))", "COUNT(DISTINCT MOD(id, 500))"],
    ["PERCENTILE(id, 0.25) * 4", "QUANTILE_CONT(id, 0.25) * 4"],
    ["PERCENTILE(MOD(id * 7919, 1000), 0.5, 2) * 2", "MEDIAN(MOD(id * 7919, 1000)) * 2"],
];
/// The calls over long frames, as in [`MIXED_CALLS`]. All of them are computed incrementally.
const LONG_FRAME_CALLS: [[&str; 2]; OVER_CALLS] = [
    ["COUNT(*)", "COUNT(*)"],
    ["PERCENTILE(v, 0.5)$frame * 2", "MEDIAN(v)$frame * 2"],
    ["SUM(v)", "SUM(v)"],
    ["COUNT(DISTINCT MOD(id, 1500))", "COUNT(DISTINCT MOD(id, 1500))"],
    ["MAX(v)", "MAX(v)"],
    ["PERCENTILE(id, 0.25)$frame * 4", "QUANTILE_CONT(id, 0.25)$frame * 4"],
];
/// The calls over whole partitions, whose results rarely change.
const PARTITION_CALLS: &[&str] =
    &["MIN(v)", "MAX(v)", "COUNT(DISTINCT v)", "SUM(DISTINCT CAST(g AS DOUBLE))", "MIN(id)"];
const FRAME: &str = "$frame";
/// The number of leading [`CALLS`] that are also used with `OVER`.
const OVER_CALLS: usize = 6;
const VALUES: &[&str] = &["id", "k", "g", "v", "v * 2"];
/// The columns of the distinct rows of a table. `j` and `id` are in the range of the second table's first rows.
const DISTINCT_COLUMNS: &str =
    "CAST((k * 4 + g) * 13 + COALESCE(v, 12) AS BIGINT) AS id, k + g + 300 AS j, k, g, v, 0 AS ts";
const KEYS: &[&str] = &["k", "g", "MOD(id, 5)"];

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Dialect {
    Weir,
    DuckDb,
}

/// The details of a query. Each number selects from a list modulo its length, so it is valid for every operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Clauses {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) filters: Vec<usize>,
    /// The selected calls or values.
    pub(crate) items: Vec<usize>,
    pub(crate) key: usize,
    /// Selects the limit of a Top-N, the length of a frame or a window, or the threshold of `HAVING`.
    pub(crate) limit: usize,
}

impl Clauses {
    pub(crate) fn generate(random: &mut Random) -> Self {
        Self {
            filters: (0..random.below(2)).map(|_| selector(random)).collect(),
            items: (0..2 + random.below(2)).map(|_| selector(random)).collect(),
            key: selector(random),
            limit: selector(random),
        }
    }

    pub(crate) fn window_size(&self) -> i64 {
        select(&[20, 60], self.limit)
    }

    pub(crate) fn has_having(&self) -> bool {
        select(&[false, false, true, true], self.limit)
    }

    fn filter(&self) -> String {
        let filters = self.filters.iter().map(|filter| select(FILTERS, *filter));
        ["TRUE"].into_iter().chain(filters).collect::<Vec<_>>().join(" AND ")
    }

    /// Returns whether a filter on the second table's column turns an outer join into an inner one.
    pub(crate) fn rejects_unmatched_rows(&self) -> bool {
        self.filters.iter().any(|filter| select(FILTERS, *filter).starts_with('g'))
    }
}

pub(crate) fn selector(random: &mut Random) -> usize {
    random.below(90) as usize
}

fn select<T: Copy>(list: &[T], selector: usize) -> T {
    list[selector % list.len()]
}

/// Returns the statements that create the view `answer` over the tables `$a`, `$b` and `$c`.
pub(crate) fn views(job: &Job, dialect: Dialect) -> String {
    let value = match (job.setup.function, dialect) {
        (Function::None, _) => "v".to_owned(),
        (Function::Python, Dialect::Weir) => "scaled(v) AS v".to_owned(),
        (Function::Python, Dialect::DuckDb) => format!("v * {} AS v", job.factor),
    };
    let time = if job.setup.uses_event_time() { ", ts" } else { "" };
    let mut views = Vec::new();
    if job.setup.input == Input::TemporalJoin && dialect == Dialect::Weir {
        let ranked = "SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) n FROM $b";
        views.push(format!("b_versions AS SELECT k, g, ts FROM ({ranked}) t WHERE n = 1"));
    }
    let mut first_table = "$a";
    if let Some(id) = job.filtered_from {
        views.push(format!("a_filtered AS SELECT * FROM $a WHERE id < {id} OR v > 2"));
        first_table = "a_filtered";
    }
    if job.setup.duplicates == Duplicates::Distinct {
        views.push(format!("a_distinct AS SELECT DISTINCT {DISTINCT_COLUMNS} FROM {first_table}"));
        first_table = "a_distinct";
    }
    let input = input(job.setup.input, job.setup.condition, dialect).replace("$a", first_table);
    views.push(format!("input_rows AS SELECT id, k, g, {value}{time} FROM ({input}) i"));
    if job.setup.rollup == Rollup::Yes {
        views.push(format!("short_windows AS {}", row_per_window(job, dialect)));
    }
    let rows = operation(job, dialect);
    let group = if job.setup.uses_event_time() { format!("c0 - MOD(c0, {PERIOD})") } else { "MOD(c0, 4)".to_owned() };
    let mut answer = match job.setup.summary {
        Summary::No => rows,
        Summary::Yes => {
            format!("SELECT {group} d0, COUNT(*) d1, SUM(c1) d2, MAX(c2) d3 FROM ({rows}) q GROUP BY {group}")
        }
    };
    if (job.setup.conversion, dialect) == (Conversion::RoundTrip, Dialect::Weir) {
        views.push(format!("changing AS {answer}"));
        views.push("changes AS SELECT * FROM TO_CHANGELOG(input => TABLE changing)".to_owned());
        "SELECT * FROM FROM_CHANGELOG(input => TABLE changes)".clone_into(&mut answer);
    }
    views.push(format!("answer AS {answer}"));
    views.iter().map(|view| format!("CREATE VIEW {view};")).collect::<Vec<_>>().join("\n")
}

/// Returns a relation with the columns `id`, `k`, `g` and `v`, and with `ts` if it has an event time.
fn input(input: Input, condition: Condition, dialect: Dialect) -> String {
    const PAIRS: &str = "SELECT a.id * 1000000 + b.id AS id, a.k, b.g, a.v FROM";
    const ENRICHED: &str = "SELECT a.id, a.k, b.g, a.v, a.ts FROM";
    const NEARBY: &str = "a.k = b.k AND b.ts BETWEEN a.ts - INTERVAL '5' SECOND AND a.ts + INTERVAL '9' SECOND";
    const RANKED: &str = "SELECT *, ROW_NUMBER() OVER (PARTITION BY k, g ORDER BY id DESC) n FROM $a";
    // DuckDB compares all pairs for an `OR`, so it gets each alternative separately.
    let alternatives: &[&str] = match (condition, dialect) {
        (Condition::Equality, _) if input == Input::AntiJoin => &["b.v = a.v AND b.k = a.k"],
        (Condition::Inequality, _) if input == Input::AntiJoin => &["b.k = a.k AND b.g = a.g AND b.v > a.v"],
        (Condition::Equality, _) => &["a.j = b.j"],
        (Condition::Inequality, _) => &["a.j = b.j AND a.v <> b.v"],
        (Condition::Alternatives, Dialect::Weir) => &["a.j = b.j OR a.id + 41 = b.id + b.g"],
        (Condition::Alternatives, Dialect::DuckDb) => &["a.j = b.j", "a.id + 41 = b.id + b.g"],
    };
    let each = |format: &dyn Fn(&&str) -> String, separator| {
        alternatives.iter().map(format).collect::<Vec<_>>().join(separator)
    };
    let join = |tables: &str| each(&|condition| format!("{PAIRS} {tables} ON {condition}"), " UNION ");
    match input {
        Input::Table => "SELECT * FROM $a".to_owned(),
        Input::Projection => "SELECT id, k, g, v + 1 AS v, ts FROM $a".to_owned(),
        Input::Union => "SELECT * FROM $a UNION ALL SELECT * FROM $b".to_owned(),
        Input::Join => join("$a a JOIN $b b"),
        Input::SwappedJoin => join("$b b JOIN $a a"),
        Input::FilteredJoin => format!("{PAIRS} $b b JOIN $a a ON a.j = b.j AND a.v > b.g"),
        Input::LeftJoin => format!("{ENRICHED} $a a LEFT JOIN $b b ON a.id + 41 = b.id"),
        Input::RightJoin => format!("{ENRICHED} $b b RIGHT JOIN $a a ON a.id + 41 = b.id"),
        Input::AntiJoin => {
            let filter = each(&|condition| format!("NOT EXISTS (SELECT 1 FROM $b b WHERE {condition})"), " AND ");
            format!("SELECT * FROM $a a WHERE {filter}")
        }
        Input::Latest => format!("SELECT * FROM ({RANKED}) t WHERE n <= 1"),
        Input::LatestTwo => format!("SELECT * FROM ({RANKED}) t WHERE n <= 2"),
        Input::Aggregate => "SELECT MAX(id) AS id, k, g, SUM(v) AS v FROM $a GROUP BY k, g".to_owned(),
        Input::IntervalJoin => format!("{ENRICHED} $a a JOIN $b b ON {NEARBY}"),
        Input::LeftIntervalJoin => format!("{ENRICHED} $a a LEFT JOIN $b b ON {NEARBY}"),
        Input::TemporalJoin => match dialect {
            Dialect::Weir => format!("{ENRICHED} $a a JOIN b_versions FOR SYSTEM_TIME AS OF a.ts AS b ON a.k = b.k"),
            Dialect::DuckDb => format!("{ENRICHED} $a a ASOF JOIN $b b ON a.k = b.k AND a.ts >= b.ts"),
        },
        Input::Lookup => {
            let version = if dialect == Dialect::Weir { " FOR SYSTEM_TIME AS OF a.pt" } else { "" };
            format!("{ENRICHED} $a a LEFT JOIN $c{version} AS b ON a.k = b.k")
        }
        Input::ScanJoin => "SELECT a.id, a.k, b.g, a.v FROM $a a JOIN $c b ON a.k = b.k".to_owned(),
    }
}

fn operation(job: &Job, dialect: Dialect) -> String {
    let key = select(KEYS, job.clauses.key);
    let limit = select(&[1, 2, 3, 4], job.clauses.limit);
    let filter = job.clauses.filter();
    let rows = format!("input_rows WHERE {filter}");
    let list = |first: &str, choices: &[&str], suffix: &str| {
        let with_suffix =
            |item: &str| if item.contains(FRAME) { item.replace(FRAME, suffix) } else { format!("{item}{suffix}") };
        let items = job.clauses.items.iter().map(|item| with_suffix(select(choices, *item)));
        let all = [first.to_owned()].into_iter().chain(items).chain(std::iter::repeat("NULL".to_owned()));
        let named = (0..COLUMNS).zip(all).map(|(number, item)| format!("CAST({item} AS BIGINT) AS c{number}"));
        format!("SELECT {}", named.collect::<Vec<_>>().join(", "))
    };
    let group = format!("COALESCE({key}, -1)");
    let has_python_calls = job.setup.aggregates == Aggregates::Python;
    let in_dialect = |calls: &[[&'static str; 2]]| calls.iter().map(|call| call[dialect as usize]).collect::<Vec<_>>();
    let mixed_calls = in_dialect(MIXED_CALLS);
    let long_frame_calls = in_dialect(&LONG_FRAME_CALLS);
    let calls = match job.setup.arguments {
        _ if job.setup.frames != Frames::Short => &long_frame_calls,
        Arguments::Mixed => &mixed_calls,
        Arguments::Integers if has_python_calls && dialect == Dialect::Weir => PYTHON_CALLS,
        Arguments::Integers => CALLS,
    };
    let is_large = job.setup.extent == Extent::Large;
    let frame = |order| {
        let start = match job.setup.frames {
            // An updating frame has an accumulator only if it starts at the first row.
            Frames::Short if has_python_calls && order == "id" && limit > 1 => "UNBOUNDED".to_owned(),
            Frames::Short if !is_large => limit.to_string(),
            Frames::Short | Frames::Long => (300 + limit).to_string(),
            Frames::Unbounded => "UNBOUNDED".to_owned(),
        };
        format!(" OVER (PARTITION BY {key} ORDER BY {order} ROWS {start} PRECEDING)")
    };
    match job.setup.operation {
        _ if job.setup.sink_key == SinkKey::Merging => {
            let (rows, arrival) = match dialect {
                Dialect::Weir => (rows, None),
                Dialect::DuckDb => (
                    format!("(SELECT id, arrival FROM $a) a JOIN input_rows USING (id) WHERE {filter}"),
                    Some("arrival"),
                ),
            };
            let merged = format!("MOD({group} + 1, 2)");
            let last_change =
                |time: String| format!(" QUALIFY ROW_NUMBER() OVER (PARTITION BY c0 ORDER BY {time} DESC) = 1");
            if job.setup.operation == Operation::Group {
                // The count makes every row a change of its group.
                let last = arrival.map(|arrival| last_change(format!("MAX({arrival})"))).unwrap_or_default();
                format!("{} FROM {rows} GROUP BY {key}{last}", list(&merged, calls, " + COUNT(*) * 1000000"))
            } else {
                let last = arrival.map(|arrival| last_change(arrival.to_owned())).unwrap_or_default();
                format!("{} FROM {rows}{last}", list(&merged, VALUES, " + id * 1000"))
            }
        }
        Operation::Latest if job.setup.rollup == Rollup::Yes => {
            let last_value = |value: &&str| match dialect {
                Dialect::Weir => format!("LAST_VALUE({value})"),
                Dialect::DuckDb => format!("LAST({value} ORDER BY id) FILTER ({value} IS NOT NULL)"),
            };
            let calls: Vec<String> = VALUES.iter().map(last_value).collect();
            let windows = match dialect {
                Dialect::Weir => format!(
                    "TABLE(TUMBLE(TABLE short_windows, DESCRIPTOR(closed_at), INTERVAL '{PERIOD}' SECOND(3))) \
                     GROUP BY window_start, window_end, span"
                ),
                Dialect::DuckDb => "short_windows GROUP BY span".to_owned(),
            };
            format!("{} FROM {windows}", list("span", &calls.iter().map(String::as_str).collect::<Vec<_>>(), ""))
        }
        Operation::Select => format!("{} FROM {rows}", list("id", VALUES, "")),
        Operation::Group if !job.clauses.has_having() => {
            let rows = match job.expired_before.filter(|_| dialect == Dialect::DuckDb) {
                Some(id) => {
                    format!("(SELECT * FROM {rows} QUALIFY id >= {id} OR MAX(id) OVER (PARTITION BY {key}) < {id})")
                }
                None => rows,
            };
            format!("{} FROM {rows} GROUP BY {key}", list(&group, calls, ""))
        }
        Operation::Group => {
            format!("{} FROM {rows} GROUP BY {key} HAVING COUNT(*) >= {limit}", list(&group, calls, ""))
        }
        Operation::TopN => {
            let (function, order, limit) = match job.setup.ranks {
                Ranks::RowNumbers => ("ROW_NUMBER", "v DESC NULLS LAST, id", limit + if is_large { 150 } else { 0 }),
                Ranks::Rising => ("DENSE_RANK", "id - MOD(id, 20) DESC", 60 + limit),
                Ranks::Scattered => ("DENSE_RANK", "MOD(id * 7919, 1000)", 60 + limit),
            };
            format!(
                "{} FROM (SELECT *, {function}() OVER (PARTITION BY {key} ORDER BY {order}) n FROM {rows}) t WHERE n <= {limit}",
                list(&group, VALUES, "")
            )
        }
        Operation::Over if is_large => {
            format!("{} FROM {rows}", list(&group, PARTITION_CALLS, &format!(" OVER (PARTITION BY {key})")))
        }
        Operation::Over => format!("{} FROM {rows}", list(&group, &calls[..OVER_CALLS], &frame("id"))),
        Operation::EventTimeOver if job.setup.sequence == Sequence::Pattern => {
            format!(
                "{} FROM {}",
                list("last_id", VALUES, ""),
                matches(&format!("SELECT *, {key} AS p FROM {rows}"), job.setup.extent, dialect)
            )
        }
        Operation::EventTimeOver => format!("{} FROM {rows}", list("id", &calls[..OVER_CALLS], &frame("ts"))),
        Operation::Latest => {
            let results = match job.setup.merged {
                Merged::Over => format!("{} FROM {rows}", list("id - MOD(id, 10)", &calls[..OVER_CALLS], &frame("ts"))),
                _ => format!("{} FROM ({}) w", list("span", VALUES, ""), row_per_window(job, dialect)),
            };
            let span = if job.setup.merged == Merged::Over { 10 } else { PERIOD };
            match job.setup.keeps_last_results() && dialect == Dialect::DuckDb {
                true => format!("{results} QUALIFY ROW_NUMBER() OVER (PARTITION BY id // {span} ORDER BY id DESC) = 1"),
                false => results,
            }
        }
        Operation::Session => {
            format!("{} FROM {} GROUP BY window_start, window_end, k", list("MAX(id)", calls, ""), sessions(dialect))
        }
        Operation::Tumble | Operation::Hop | Operation::Cumulate => {
            let end = match dialect {
                Dialect::Weir => "TIMESTAMPDIFF(SECOND, TIMESTAMP '1970-01-01 00:00:00', window_end)",
                Dialect::DuckDb => "window_end",
            };
            format!(
                "{} FROM {} WHERE {filter} GROUP BY window_start, window_end, {key}",
                list(&format!("{end} - 1"), calls, ""),
                windows(job, dialect)
            )
        }
    }
}

/// Returns a relation with at most one row for each window of ten seconds. `span` is the start of the row's period.
fn row_per_window(job: &Job, dialect: Dialect) -> String {
    let filter = job.clauses.filter();
    let table = match dialect {
        Dialect::Weir => "TABLE(TUMBLE(TABLE input_rows, DESCRIPTOR(ts), INTERVAL '10' SECOND))",
        Dialect::DuckDb => "(SELECT *, 0 AS window_start, id // 10 AS window_end, 0 AS window_time FROM input_rows)",
    };
    let rows = format!("SELECT *, id - MOD(id, {PERIOD}) AS span FROM {table} WHERE");
    match job.setup.merged {
        Merged::WindowJoin => format!(
            "SELECT a.span, a.id, a.k, b.g, b.v, a.window_time AS closed_at FROM ({rows} MOD(id, 10) = 3) a LEFT JOIN ({rows} MOD(id, 10) = 7 AND {filter}) b \
             ON a.span = b.span AND a.window_start = b.window_start AND a.window_end = b.window_end"
        ),
        Merged::WindowTopN | Merged::Over => format!(
            "SELECT span, id, k, g, v, window_time AS closed_at FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end, span ORDER BY id) n \
             FROM ({rows} {filter}) r) t WHERE n <= 1"
        ),
    }
}

/// Assigns the rows to windows. The longest `HOP` and `CUMULATE` windows consist of two slices.
fn windows(job: &Job, dialect: Dialect) -> String {
    let slice = job.clauses.window_size();
    let long = 2 * slice;
    let one_interval = format!("INTERVAL '{slice}' SECOND");
    let two_intervals = format!("{one_interval}, INTERVAL '{long}' SECOND(3)");
    let (function, intervals, condition) = match job.setup.operation {
        Operation::Hop => ("HOP", two_intervals, "TRUE".to_owned()),
        Operation::Cumulate => ("CUMULATE", two_intervals, format!("n = 1 OR id % {long} < {slice}")),
        _ => ("TUMBLE", one_interval, "n = 1".to_owned()),
    };
    match dialect {
        Dialect::Weir => format!("TABLE({function}(TABLE input_rows, DESCRIPTOR(ts), {intervals}))"),
        Dialect::DuckDb => format!(
            "(SELECT *, 0 AS window_start, (id // {slice} + n) * {slice} AS window_end \
             FROM input_rows, (VALUES (1), (2)) slices (n) WHERE {condition})"
        ),
    }
}

/// Returns the `rows` with `g = 0` that a row with a certain value follows in their partition `p`. `last_id` is the id of that row.
fn matches(rows: &str, extent: Extent, dialect: Dialect) -> String {
    let ends = |table: &str| match extent {
        Extent::Small => format!("{table}v > 9"),
        Extent::Large => format!("MOD({table}id, 211) = 0"),
    };
    match dialect {
        Dialect::Weir => format!(
            "({rows}) MATCH_RECOGNIZE (PARTITION BY p ORDER BY ts MEASURES C.id AS last_id, A.id AS id, A.k AS k, A.g AS g, A.v AS v \
             AFTER MATCH SKIP TO NEXT ROW PATTERN (A B*? C) DEFINE A AS A.g = 0, C AS {}) m",
            ends("C.")
        ),
        Dialect::DuckDb => format!(
            "(SELECT *, MIN(id) FILTER ({}) OVER (PARTITION BY p ORDER BY id ROWS BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING) \
             AS last_id FROM ({rows})) WHERE g = 0 AND last_id IS NOT NULL",
            ends("")
        ),
    }
}

fn sessions(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Weir => "TABLE(SESSION(TABLE input_rows PARTITION BY k, DESCRIPTOR(ts), INTERVAL '7.5' SECOND))",
        Dialect::DuckDb => {
            "(SELECT *, 0 AS window_start, COUNT(*) FILTER (gap > 7.5) OVER (PARTITION BY k ORDER BY id) AS window_end \
             FROM (SELECT *, id - LAG(id) OVER (PARTITION BY k ORDER BY id) AS gap FROM input_rows))"
        }
    }
}
