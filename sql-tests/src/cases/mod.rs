//! Runs cases in the sqllogictest format: queries with expected results that were computed independently of Weir.
//!
//! A table is declared without `WITH`, and its rows are the JSON lines of `cases/tables/NAME.jsonl`. The [`Way`] in
//! which a file's cases are run determines how the rows arrive: as inserts, as changes with retractions, or as
//! successive versions. It also determines whether the job has one subtask or three, and whether it runs straight
//! through or is restored from a checkpoint. The result must always be the same.

mod difference;
mod file;
pub mod flink;
mod inputs;
pub mod random;
pub mod related;
pub mod scripts;
mod values;

use std::collections::BTreeMap;
use std::path::Path;

use tempfile::TempDir;
use weir_types::{Error, Result};

use crate::job::{Leg, run};

pub use file::{Cases, Question};
pub use inputs::Input;
pub(crate) use inputs::Noise;
pub use values::{Exactness, rows_left, same};

/// Marks a case where Weir's result differs, by design or because support is missing.
const SKIPPED: &str = "skipif weir";

/// Queries per job. Batching saves time, and a failing batch is bisected to find the cause.
const QUESTIONS_MAX: usize = 24;
/// Expressions per job. Unlike queries, they share one sink.
const EXPRESSIONS_MAX: usize = 40;

/// The input form and execution mode of a run. The default is inserts only, one subtask and no restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Way {
    /// The form of the input.
    pub input: Input,
    /// How many subtasks there are.
    pub parallelism: u32,
    /// Whether the job is killed midway and resumes from a checkpoint with one subtask fewer.
    pub is_killed: bool,
    /// Whether the state memory is zero, so that state spills every few rows.
    pub spills: bool,
    /// The seed for the random changes in the input.
    pub seed: u64,
}

impl Default for Way {
    fn default() -> Self {
        Self { input: Input::Inserts, parallelism: 1, is_killed: false, spills: false, seed: 0 }
    }
}

/// A case whose result differs from the expected one.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The file and the line.
    pub place: String,
    /// The query.
    pub sql: String,
    /// A description of the difference.
    pub why: String,
}

/// Runs the queries of a file that apply to `way`, and returns the failures. It runs one query in every `stride`.
///
/// # Errors
/// If the file cannot be read or its tables cannot be written.
pub fn check(path: &Path, way: Way, stride: usize) -> Result<Vec<Failure>> {
    let cases = Cases::read(path)?;
    let tables = path.parent().and_then(Path::parent).unwrap_or(Path::new(".")).join("tables");
    let run = Run::new(&cases.statements, &tables, way)?;
    let questions: Vec<&Question> =
        cases.questions.iter().filter(|question| question.is_for(way)).step_by(stride).collect();
    let mut failures = Vec::new();
    for group in groups(&questions) {
        let asked: Vec<Asked> = group.iter().map(|question| question.asked()).collect();
        let answers = run.ask(&asked);
        failures.extend(group.iter().zip(answers).filter_map(|(question, answer)| question.judge(answer)));
    }
    Ok(failures)
}

/// Groups expressions by table, and other queries with their neighbours.
fn groups<'a>(questions: &[&'a Question]) -> Vec<Vec<&'a Question>> {
    let mut expressions: BTreeMap<&str, Vec<&Question>> = BTreeMap::new();
    let mut others = Vec::new();
    for question in questions {
        match question.asked().expression() {
            Some((_, table)) => expressions.entry(table).or_default().push(question),
            None => others.push(*question),
        }
    }
    let mut groups: Vec<Vec<&Question>> = others.chunks(QUESTIONS_MAX).map(<[_]>::to_vec).collect();
    for of_table in expressions.values() {
        groups.extend(of_table.chunks(EXPRESSIONS_MAX).map(<[_]>::to_vec));
    }
    groups
}

/// A query and its column count, which is 0 if unknown.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    /// The query.
    pub sql: &'a str,
    /// The column count, or 0 if the query should be rejected.
    pub columns: usize,
}

impl<'a> Asked<'a> {
    /// Returns `x` and `t` if the query has the form `SELECT id, x FROM t`.
    fn expression(self) -> Option<(&'a str, &'a str)> {
        let (text, table) = self.sql.strip_prefix("SELECT id, ")?.rsplit_once(" FROM ")?;
        let is_name = !table.is_empty() && table.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        (self.columns == 2 && is_name && !text.contains(" OVER (")).then_some((text, table))
    }

    /// Returns the query with a unique name for each column.
    fn named_columns(self) -> String {
        if self.columns == 0 {
            return self.sql.to_owned();
        }
        let names = (0..self.columns).map(|number| format!("c{number}")).collect::<Vec<_>>().join(", ");
        format!("SELECT * FROM ({}) AS answers ({names})", self.sql)
    }
}

/// A set of file-backed tables, and the mode in which queries over them run.
pub struct Run {
    declarations: String,
    directory: TempDir,
    way: Way,
}

impl Run {
    /// Declares tables; the rows of those without `WITH` are in `tables`.
    ///
    /// # Errors
    /// `IO` if they cannot be read or written.
    pub fn new(statements: &[String], tables: &Path, way: Way) -> Result<Self> {
        let directory = tempfile::tempdir().map_err(|error| Error::io("no directory for tables", &error))?;
        let declared = statements.iter().map(|statement| inputs::declare(statement, tables, directory.path(), way));
        let declarations = declared.collect::<Result<Vec<_>>>()?.join(";\n");
        Ok(Self { declarations, directory, way })
    }

    /// Returns the rows of each query. Runs them in one job, bisecting on failure.
    pub fn ask(&self, queries: &[Asked]) -> Vec<Result<Vec<String>>> {
        let answered = match queries {
            [] => return Vec::new(),
            [first, ..] if first.expression().is_some() => self.expressions(queries),
            _ => self.queries(queries),
        };
        match answered {
            Ok(answers) => answers.into_iter().map(Ok).collect(),
            Err(error) if queries.len() == 1 => vec![Err(error)],
            Err(_) => {
                let (one, other) = queries.split_at(queries.len() / 2);
                let mut answers = self.ask(one);
                answers.extend(self.ask(other));
                answers
            }
        }
    }

    /// Evaluates many `SELECT id, x FROM t` queries as one, with a column per expression.
    fn expressions(&self, questions: &[Asked]) -> Result<Vec<Vec<String>>> {
        let parts: Vec<(&str, &str)> = questions.iter().filter_map(|question| question.expression()).collect();
        let Some((_, table)) = parts.first() else { return Ok(Vec::new()) };
        let columns =
            parts.iter().enumerate().map(|(number, (text, _))| format!(", {text} AS c{number}")).collect::<String>();
        let rows = self.rows(&[format!("SELECT id{columns} FROM {table}")])?.remove(0);
        let mut answers = vec![Vec::with_capacity(rows.len()); questions.len()];
        for row in &rows {
            let values = values::fields(row)?;
            let Some((id, values)) = values.split_first() else { continue };
            for (answer, value) in answers.iter_mut().zip(values) {
                answer.push(format!("{id} {value}"));
            }
        }
        Ok(answers)
    }

    fn queries(&self, questions: &[Asked]) -> Result<Vec<Vec<String>>> {
        let queries: Vec<String> = questions.iter().map(|question| question.named_columns()).collect();
        let answers = self.rows(&queries)?.into_iter();
        let text = |row: String| values::fields(&row).map(|values| values.join(" "));
        answers.map(|rows| rows.into_iter().map(text).collect()).collect()
    }

    /// The rows of each query, as JSON objects.
    fn rows(&self, queries: &[String]) -> Result<Vec<Vec<String>>> {
        let out = tempfile::tempdir_in(self.directory.path())
            .map_err(|error| Error::io("no directory for results", &error))?;
        let mut script = format!("{};\n", self.declarations);
        for (number, query) in queries.iter().enumerate() {
            let path = out.path().join(number.to_string());
            script.push_str(&format!(
                "CREATE TABLE answer_{number} WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json') AS {query};\n",
                path.display()
            ));
        }
        run(&script, &self.legs())?;
        (0..queries.len()).map(|number| values::left(&out.path().join(number.to_string()))).collect()
    }

    fn legs(&self) -> Vec<Leg> {
        let Way { parallelism, is_killed, spills, .. } = self.way;
        if spills {
            // Barriers split batches, so that keys are spilled and reloaded even with so few rows.
            let first = Leg::killed_at(parallelism, 12).with_checkpoints(&[2, 3, 5, 8]);
            let second = Leg::to_the_end(parallelism.saturating_sub(1).max(1)).with_checkpoints(&[11, 15]);
            return [first, second].into_iter().skip((!is_killed).into()).map(|leg| leg.with_memory(0)).collect();
        }
        match is_killed {
            false => vec![Leg::to_the_end(parallelism)],
            true => vec![
                Leg::killed_at(parallelism, 12).with_checkpoints(&[5]),
                Leg::to_the_end(parallelism.saturating_sub(1).max(1)),
            ],
        }
    }
}
