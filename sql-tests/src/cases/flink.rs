//! Runs the cases on Flink and writes its results into the case files. Weir's own results are never written there,
//! and the reason and expected result of a case that is marked `skipif weir` are kept.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Token, Tokenizer};
use tempfile::TempDir;
use weir_types::{Code, Error, Result};

use super::difference;
use super::scripts::{Scripts, expanded, rows};
use super::values::fields;

/// The official Python package that contains Flink's libraries.
const PACKAGE: &str = "apache-flink-libraries==2.2.1";

/// Expressions per job. Starting a job takes longer than evaluating them.
const TOGETHER: usize = 40;

/// Records Flink's results for the case files whose path contains one of `wanted`, or for all if it is empty. Flink is
/// installed in `directory` if necessary.
///
/// # Errors
/// If files cannot be read or written, or Flink does not run.
pub fn answer(directory: &Path, wanted: &[String]) -> Result<()> {
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("cases");
    let mut flink = Flink::start(directory)?;
    for folder in ["expressions", "scripts"] {
        for file in files(&cases.join(folder))? {
            let name = file.to_string_lossy();
            if !wanted.is_empty() && !wanted.iter().any(|part| name.contains(part.as_str())) {
                continue;
            }
            let tables = cases.join("tables");
            let text = match folder {
                "scripts" => scripts(&mut flink, &tables, &file)?,
                _ => expressions(&mut flink, &tables, &file)?,
            };
            std::fs::write(&file, text).map_err(|error| Error::io("answers cannot be written", &error))?;
        }
    }
    Ok(())
}

fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let unreadable = |error: std::io::Error| Error::io("a folder of cases cannot be read", &error);
    let entries = std::fs::read_dir(folder).map_err(unreadable)?;
    let mut files = entries.map(|entry| Ok(entry.map_err(unreadable)?.path())).collect::<Result<Vec<PathBuf>>>()?;
    files.sort();
    Ok(files)
}

/// A Flink process that runs `sql-tests/flink/Flink.java`. It exits when its stdin is closed.
struct Flink(Child);

impl Flink {
    fn start(directory: &Path) -> Result<Self> {
        let failed = |error: std::io::Error| Error::io("Flink cannot be started", &error);
        let libraries = directory.join("pyflink/lib");
        if !libraries.is_dir() {
            let mut pip = Command::new("pip");
            pip.args(["install", "--quiet", "--no-deps", PACKAGE, "--target"]).arg(directory);
            if !pip.status().map_err(failed)?.success() {
                return Err(Error::unavailable(format!("pip could not install {PACKAGE}")));
            }
        }
        let mut java = Command::new("java");
        java.args([
            "-Xmx3g",
            "--add-opens=java.base/java.lang=ALL-UNNAMED",
            "--add-opens=java.base/java.util=ALL-UNNAMED",
        ]);
        java.arg("-cp").arg(libraries.join("*")).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("flink/Flink.java"));
        Ok(Self(java.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().map_err(failed)?))
    }

    /// Sends a command to Flink and returns the response. Flink's own errors have the code `INVALID_SQL`.
    fn ask(&mut self, verb: &str, objects: &[&str]) -> Result<String> {
        let order = [&[verb], objects].concat().join("\0");
        let answer = self.exchange(order.as_bytes()).map_err(|error| Error::io("Flink has gone away", &error))?;
        match answer.split_at_checked(1) {
            Some(("=", result)) => Ok(result.to_owned()),
            Some((_, reason)) => Err(Error::new(Code::InvalidSql, reason)),
            None => Err(Error::internal("Flink says nothing")),
        }
    }

    fn exchange(&mut self, order: &[u8]) -> std::io::Result<String> {
        let (Some(orders), Some(answers)) = (&mut self.0.stdin, &mut self.0.stdout) else { return Ok(String::new()) };
        orders.write_all(&[&(order.len() as u32).to_be_bytes(), order].concat())?;
        let mut length = [0; 4];
        answers.read_exact(&mut length)?;
        let mut answer = vec![0; u32::from_be_bytes(length) as usize];
        answers.read_exact(&mut answer)?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    /// Runs statements in a new session.
    fn run(&mut self, script: &str) -> Result<()> {
        self.ask("begin", &[])?;
        for statement in statements(script)? {
            let quoted: Vec<&str> = statement.split('\'').collect();
            match quoted.as_slice() {
                [set, key, _, value, ..] if set.trim().eq_ignore_ascii_case("set") => self.ask("set", &[key, value])?,
                _ => self.ask("execute", &[&statement])?,
            };
        }
        Ok(())
    }
}

impl Drop for Flink {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ended = self.0.wait();
    }
}

/// Splits a script into statements without comments. A BEGIN … END block is one statement.
fn statements(script: &str) -> Result<Vec<String>> {
    let tokens = Tokenizer::new(&GenericDialect {}, script).with_unescape(false).tokenize();
    let tokens = tokens.map_err(|error| Error::new(Code::InvalidSql, error.to_string()))?;
    let mut all = vec![String::new()];
    let mut open = 0_usize;
    for token in tokens {
        match &token {
            Token::SemiColon if open == 0 => {
                all.push(String::new());
                continue;
            }
            Token::Word(word) if word.quote_style.is_none() => match word.value.to_uppercase().as_str() {
                "BEGIN" | "CASE" => open += 1,
                "END" => open = open.saturating_sub(1),
                _ => {}
            },
            _ => {}
        }
        if let Some(statement) = all.last_mut() {
            statement.push_str(&token.to_string());
        }
    }
    let all = all.into_iter().map(|statement| statement.trim().to_owned());
    Ok(all.filter(|statement| !statement.is_empty()).collect())
}

/// A query block of an expression file: `SELECT id, x FROM t`.
struct Question {
    block: usize,
    /// `skipif weir`, if it is there.
    conditions: String,
    expression: String,
    table: String,
    /// The lines with the reason and Weir's result, if that differs from Flink's.
    weir_section: Vec<String>,
    /// The expression's type, and its value for each row, prefixed with the row's id.
    answer: Result<(String, Vec<String>)>,
}

impl Question {
    fn read((block, text): (usize, &String)) -> Option<Self> {
        let asked = text.lines().find_map(|line| line.strip_prefix("SELECT id, "))?;
        let (expression, table) = asked.rsplit_once(" FROM ")?;
        let conditions = text.lines().take_while(|line| line.contains("if ")).map(|line| format!("{line}\n")).collect();
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        let weir_section = difference::split(&lines).1.to_vec();
        let answer = Err(Error::internal("not asked"));
        Some(Self {
            block,
            conditions,
            expression: expression.to_owned(),
            table: table.to_owned(),
            weir_section,
            answer,
        })
    }

    /// Formats the block with Flink's result.
    fn answered(&self, data_type: &str, rows: &[String]) -> String {
        let kind = match data_type.trim_end_matches(" NOT NULL") {
            "INT" | "BIGINT" | "SMALLINT" | "TINYINT" => "II",
            other if other.contains("DOUBLE") => "IR",
            other if other.contains("FLOAT") => "I?",
            _ => "IT",
        };
        let Self { conditions, expression, table, weir_section, .. } = self;
        let results = [rows, weir_section.as_slice()].concat().join("\n");
        format!("{conditions}query {kind} rowsort\nSELECT id, {expression} FROM {table}\n----\n{results}")
    }
}

fn expressions(flink: &mut Flink, tables: &Path, file: &Path) -> Result<String> {
    let text = std::fs::read_to_string(file).map_err(|error| Error::io("cases cannot be read", &error))?;
    let mut blocks: Vec<String> = text.trim_end().split("\n\n").map(str::to_owned).collect();
    let declared = blocks.iter().filter_map(|block| block.strip_prefix("statement ok\nCREATE TABLE "));
    let declaration = |table: &str| {
        let name = table.split(' ').next().unwrap_or_default();
        expanded(&format!("CREATE TABLE {table} WITH ${{{name}.jsonl}};\n"), tables, "")
    };
    flink.run(&declared.map(declaration).collect::<String>())?;
    let mut questions: Vec<Question> = blocks.iter().enumerate().filter_map(Question::read).collect();
    for alike in questions.chunk_by_mut(|one, next| one.table == next.table) {
        alike.chunks_mut(TOGETHER).try_for_each(|some| compute(flink, some))?;
    }
    let mut refused = Vec::new();
    for question in &questions {
        match &question.answer {
            Ok((data_type, rows)) => blocks[question.block] = question.answered(data_type, rows),
            Err(error) => {
                eprintln!("left out, as Flink does not answer it: {}\n   {}", question.expression, error.message);
                refused.push(question.block);
            }
        }
    }
    let kept = blocks.iter().enumerate().filter(|(block, _)| !refused.contains(block)).map(|(_, text)| text.as_str());
    Ok(kept.collect::<Vec<_>>().join("\n\n") + "\n")
}

/// Evaluates expressions over one table in one job, bisecting on failure.
fn compute(flink: &mut Flink, questions: &mut [Question]) -> Result<()> {
    let Some(table) = questions.first().map(|first| first.table.clone()) else { return Ok(()) };
    let out = tempfile::tempdir().map_err(|error| Error::io("no directory for answers", &error))?;
    let columns =
        questions.iter().enumerate().map(|(number, question)| format!(", {} AS c{number}", question.expression));
    let job = format!(
        "CREATE TABLE answers WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json', 'json.map-null-key.mode' = 'LITERAL') \
         AS SELECT id{} FROM {table}",
        out.path().display(),
        columns.collect::<String>()
    );
    let computed = flink.ask("execute", &[&job]);
    flink.ask("execute", &["DROP TABLE IF EXISTS answers"])?;
    match computed {
        Ok(_) => {
            let rows = written(out.path())?;
            for (number, question) in questions.iter_mut().enumerate() {
                let data_type = flink.ask("type", &[&format!("SELECT {} FROM {table}", question.expression)]);
                let values = rows.iter().map(|row| format!("{} {}", row[0], row[number + 1])).collect();
                question.answer = data_type.map(|data_type| (data_type, values));
            }
            Ok(())
        }
        Err(error) if error.code != Code::InvalidSql => Err(error),
        Err(error) if questions.len() == 1 => {
            questions[0].answer = Err(error);
            Ok(())
        }
        Err(_) => {
            let (one, other) = questions.split_at_mut(questions.len() / 2);
            compute(flink, one)?;
            compute(flink, other)
        }
    }
}

/// Reads the values of the rows in a directory's files, sorted by the first column.
fn written(directory: &Path) -> Result<Vec<Vec<String>>> {
    let unreadable = |error: std::io::Error| Error::io("answers cannot be read", &error);
    let mut rows = Vec::new();
    for file in files(directory)? {
        for line in std::fs::read_to_string(file).map_err(unreadable)?.lines() {
            rows.push(fields(line)?);
        }
    }
    rows.sort_by_key(|row| row.first().and_then(|id| id.parse::<i64>().ok()));
    Ok(rows)
}

fn scripts(flink: &mut Flink, tables: &Path, file: &Path) -> Result<String> {
    let Scripts { declarations, scripts } = Scripts::read(file)?;
    let mut answered = Vec::new();
    for script in scripts {
        let out: TempDir = tempfile::tempdir().map_err(|error| Error::io("no directory for tables", &error))?;
        let text = expanded(&format!("{declarations}\n{}", script.text), tables, &out.path().display().to_string());
        match flink.run(&text).and_then(|()| rows(out.path(), out.path())) {
            Ok(rows) => answered.push(script.answered(&rows)),
            Err(error) if error.code == Code::InvalidSql => {
                eprintln!("left out, as Flink does not answer it: {}\n   {}", script.name, error.message);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Scripts { declarations, scripts: answered }.write())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewriting_an_expression_replaces_only_the_rows_of_flink() {
        for block in [
            "query IT rowsort\nSELECT id, x FROM t\n----\n1 old",
            "skipif weir\nquery IT rowsort\nSELECT id, x FROM t\n----\n1 old\n---- weir: A reason.\n1 a\n2 b",
        ] {
            let question = Question::read((0, &block.to_owned())).unwrap();
            assert_eq!(question.answered("STRING", &["1 new".to_owned()]), block.replace("old", "new"));
        }
    }

    #[test]
    fn rewriting_scripts_replaces_only_the_rows_of_flink() {
        let text = "-- Declarations.\n\n=== marked\nskipif weir\nSELECT 1;\n--- about\nout [old]\n\
                    ---- weir: A reason.\nerror UNSUPPORTED: x\n\n===\nSELECT 2;\n---\nout [old]\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let Scripts { declarations, scripts } = Scripts::read(file.path()).unwrap();
        let scripts = scripts.into_iter().map(|script| script.answered(&["out [new]".to_owned()])).collect();
        assert_eq!(Scripts { declarations, scripts }.write(), text.replace("old", "new"));
    }
}
