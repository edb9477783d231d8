//! Compares the rows, the column names, the types and the SQLSTATE of queries with those of PostgreSQL.
//!
//! Each line of a file in `queries` is a query over `tables.sql`. The order of its rows counts if it ends with ORDER BY. A file
//! whose name starts with `times` runs in several time zones. `ORACLE_FILE` selects one file. A line can end with:
//!
//! - `-- fails`, if PostgreSQL raises an error;
//! - `-- any rows`, if only the columns can be compared, as in most queries of the system catalogs;
//! - `-- with a|b`, to give the parameters their values.

use std::fmt::Write as _;
use std::io::{Seek, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use weir_pg_catalog::{Column, MemoryTable, Table};
use weir_pg_types::{Context, Datum, Modifier, Scalar, Type, io};
use weir_testkit::database::{DatabaseServer, Product};

use crate::database::{Answer, Database};
use crate::indexed::IndexedTable;

const CREATE_DATABASE: &str = "CREATE DATABASE oracle TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C' LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'";
const TIME_ZONES: [&str; 3] = ["UTC", "America/New_York", "Asia/Kolkata"];
/// The characters with which psql prints results. No value contains them.
const FIELD_SEPARATOR: &str = "\x1f";
const ROW_SEPARATOR: &str = "\x1e";
const NULL: &str = "\x1d";
const END: &str = "\x1c";

/// An answer, or an SQLSTATE.
type Outcome = Result<Answer, String>;

/// A PostgreSQL server and a session of Weir that have the same tables.
pub(crate) struct Oracle {
    postgres: DatabaseServer,
    pub(crate) weir: Arc<Database>,
}

/// A line of a file.
struct Case<'a> {
    sql: &'a str,
    remark: &'a str,
}

impl<'a> Case<'a> {
    fn parse(line: &'a str) -> Self {
        let (sql, remark) = line.rsplit_once(" -- ").unwrap_or((line, ""));
        Self { sql: sql.trim_end().trim_end_matches(';'), remark }
    }

    fn parameters(&self) -> Vec<&'a str> {
        self.remark.strip_prefix("with ").map_or(Vec::new(), |values| values.split('|').collect())
    }

    fn comparable(&self, mut answer: Answer) -> Answer {
        let uppercase = self.sql.to_uppercase();
        let is_outermost = |(_, rest): (&str, &str)| rest.matches('(').count() == rest.matches(')').count();
        if self.remark == "any rows" {
            answer.rows.clear();
        } else if !uppercase.rsplit_once("ORDER BY").is_some_and(is_outermost) {
            answer.rows.sort();
        }
        answer
    }
}

impl Oracle {
    /// Returns `None` if PostgreSQL is not installed.
    pub(crate) fn start() -> Option<Self> {
        let postgres = DatabaseServer::start(Product::Postgres)?;
        postgres.sql(&format!(
            "{CREATE_DATABASE};\n\\connect oracle\nSET TIME ZONE 'UTC';\n{}",
            include_str!("tables.sql")
        ));
        let mut oracle = Self { postgres, weir: Arc::new(Database { tables: Vec::new() }) };
        let names = oracle.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public'");
        oracle.weir =
            Arc::new(Database { tables: names.iter().flatten().flatten().map(|name| oracle.copy(name)).collect() });
        Some(oracle)
    }

    fn rows(&self, sql: &str) -> Vec<Vec<Option<String>>> {
        self.ask(&[Case::parse(sql)], "UTC").remove(0).expect(sql).rows
    }

    fn copy(&self, name: &str) -> Arc<dyn Table> {
        let mut columns = Vec::new();
        let mut primary_key = Vec::new();
        for row in self.rows(&format!(
            "SELECT attname, atttypid, atttypmod - 4, attnotnull FROM pg_attribute
             WHERE attrelid = '{name}'::regclass AND attnum > 0 ORDER BY attnum"
        )) {
            let [name, oid, arguments, is_key] = [0, 1, 2, 3].map(|index| row[index].as_deref().unwrap());
            let data_type = Type::with_oid(oid.parse().unwrap()).unwrap();
            let modifier = arguments.parse::<u32>().ok().map(|arguments| match data_type.scalar() {
                Some(Scalar::Numeric) => Modifier::Decimal((arguments >> 16) as u16, arguments as i16),
                _ => Modifier::Length(arguments),
            });
            primary_key.extend((is_key == "t").then_some(columns.len()));
            columns.push(Column { modifier, is_nullable: is_key != "t", ..Column::new(name, data_type) });
        }
        let parse = |(text, column): (&Option<String>, &Column)| {
            text.as_ref().map_or(Datum::Null, |text| io::input(text, &column.data_type, &Context::default()).unwrap())
        };
        let rows = self
            .rows(&format!("TABLE {name}"))
            .iter()
            .map(|row| row.iter().zip(&columns).map(parse).collect())
            .collect();
        let table = Arc::new(MemoryTable::new(name, columns, primary_key, rows));
        Arc::new(IndexedTable::new(Arc::clone(&table) as _, table.row_estimate(), Vec::new()))
    }

    /// Runs all queries in one session of psql.
    fn ask(&self, cases: &[Case<'_>], time_zone: &str) -> Vec<Outcome> {
        let mut script = tempfile::tempfile().unwrap();
        writeln!(script, "\\connect oracle\n\\set ON_ERROR_STOP off\nSET TIME ZONE '{time_zone}'; SET jit = off;")
            .unwrap();
        for case in cases {
            let values: String =
                case.parameters().iter().map(|value| format!(" '{}'", value.replace('\'', "''"))).collect();
            let sql = case.sql;
            writeln!(script, "{sql} \\gdesc\n\\echo '{END}'\n{sql} \\bind{values} \\g\n\\echo '{END}':SQLSTATE'{END}'")
                .unwrap();
        }
        script.rewind().unwrap();
        let mut psql = self.postgres.client();
        let output = psql
            .args(["-F", FIELD_SEPARATOR, "-R", ROW_SEPARATOR, "-P", &format!("null={NULL}")])
            .stdin(script)
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).replace(&format!("{END}\n"), END);
        let parts: Vec<&str> = printed.split_terminator(END).collect();
        assert_eq!(parts.len(), 3 * cases.len(), "{}", String::from_utf8_lossy(&output.stderr));
        let outcome = |parts: &[&str]| {
            let column =
                |row: Vec<Option<String>>| Some([row.first()?.clone()?, without_modifier(row.get(1)?.as_ref()?)]);
            let answer =
                Answer { columns: table(parts[0]).into_iter().filter_map(column).collect(), rows: table(parts[1]) };
            if parts[2] == "00000" { Ok(answer) } else { Err(parts[2].to_owned()) }
        };
        parts.chunks(3).map(outcome).collect()
    }

    /// Returns a description of each line for which Weir's outcome is not PostgreSQL's. Unless the lines are `annotated`, any
    /// of them may fail.
    pub(crate) fn differences(&self, lines: &[&str], time_zone: &str, annotated: bool) -> Vec<String> {
        let cases: Vec<Case<'_>> = lines.iter().map(|line| Case::parse(line)).collect();
        let difference = |(case, expected): (&Case<'_>, Outcome)| {
            let actual = catch_unwind(AssertUnwindSafe(|| self.weir.query(case.sql, &case.parameters(), time_zone)));
            let detail = match (expected, actual) {
                (expected, _) if annotated && expected.is_err() != (case.remark == "fails") => {
                    format!("the remark does not fit PostgreSQL's outcome: {:?}", expected.err())
                }
                (_, Err(_)) => "Weir has panicked".to_owned(),
                (Ok(expected), Ok(Ok(actual))) => compare(&case.comparable(expected), &case.comparable(actual))?,
                (Err(expected), Ok(Err(actual))) if expected == actual.state().0 => return None,
                (Err(expected), Ok(Err(actual))) => format!("PostgreSQL fails with {expected}, and Weir with {actual}"),
                (Err(expected), Ok(Ok(_))) => format!("only PostgreSQL fails, with {expected}"),
                (Ok(_), Ok(Err(actual))) => format!("only Weir fails, with {actual}"),
            };
            Some(format!("{} ({time_zone})\n    {detail:.600}", case.sql))
        };
        cases.iter().zip(self.ask(&cases, time_zone)).filter_map(difference).collect()
    }
}

fn table(printed: &str) -> Vec<Vec<Option<String>>> {
    let value = |text: &str| (text != NULL).then(|| text.to_owned());
    let rows = printed.strip_suffix('\n').into_iter().flat_map(|rows| rows.split(ROW_SEPARATOR));
    rows.map(|row| row.split(FIELD_SEPARATOR).map(value).collect()).collect()
}

fn without_modifier(name: &str) -> String {
    // The fields of an interval, as in `interval day`, are its modifier.
    let name = if name.starts_with("interval ") { "interval" } else { name };
    name.split(['(', ')']).step_by(2).collect::<String>().replace("bpchar", "character")
}

fn compare(expected: &Answer, actual: &Answer) -> Option<String> {
    let mut detail = String::new();
    if expected.columns != actual.columns {
        write!(detail, "PostgreSQL has the columns {:?}, and Weir {:?}. ", expected.columns, actual.columns).unwrap();
    }
    if expected.rows.len() != actual.rows.len() {
        write!(detail, "PostgreSQL has {} rows, and Weir {}. ", expected.rows.len(), actual.rows.len()).unwrap();
    }
    if let Some((expected, actual)) =
        expected.rows.iter().zip(&actual.rows).find(|(expected, actual)| expected != actual)
    {
        let text = |row: &[Option<String>]| {
            row.iter().map(|value| value.as_deref().unwrap_or("NULL")).collect::<Vec<_>>().join("|")
        };
        write!(detail, "PostgreSQL has the row {}, and Weir {}", text(expected), text(actual)).unwrap();
    }
    Some(detail).filter(|detail| !detail.is_empty())
}

#[test]
fn queries_have_the_answers_of_postgresql() {
    let Some(oracle) = Oracle::start() else { return };
    let selected = std::env::var_os("ORACLE_FILE").map(PathBuf::from);
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/queries");
    let all = || directory.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    let mut differences = Vec::new();
    let mut count = 0;
    for path in selected.clone().map_or_else(all, |path| vec![path]) {
        let text = std::fs::read_to_string(&path).unwrap();
        let lines: Vec<&str> = text.lines().filter(|line| !line.is_empty() && !line.starts_with("--")).collect();
        let depends_on_zone = path.file_name().unwrap().to_string_lossy().starts_with("times");
        for time_zone in TIME_ZONES.iter().take(if depends_on_zone { TIME_ZONES.len() } else { 1 }) {
            differences.extend(oracle.differences(&lines, time_zone, path.starts_with(&directory)));
            count += lines.len();
        }
    }
    assert!(differences.is_empty(), "{}\n{} of {count} queries differ", differences.join("\n"), differences.len());
}
