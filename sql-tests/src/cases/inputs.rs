//! Provides the input for tables that are declared without a connector: the files that hold their rows, and the kind of
//! changelog in which the rows arrive.

use std::fmt::Write as _;
use std::path::Path;

use weir_types::{Error, Result};

/// The form in which a table's rows arrive. All forms produce the same final table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// One insert per row.
    Inserts,
    /// A Debezium changelog, including transient rows and rows that are updated to their final values.
    Changes,
    /// Upserts by `id`, the last of which has the final values.
    Versions,
}

/// The number of files, and thus splits, over which rows are distributed.
const FILES: usize = 3;

/// Completes a declaration: a table without `WITH` gets a connector and input files.
pub(super) fn declare(statement: &str, tables: &Path, directory: &Path, way: super::Way) -> Result<String> {
    let statement = statement.trim().trim_end_matches(';');
    let is_whole = !statement.starts_with("CREATE TABLE ") || statement.contains(" WITH (");
    let Some((name, columns)) = statement.strip_prefix("CREATE TABLE ").and_then(|rest| rest.split_once(" (")) else {
        return Ok(statement.to_owned());
    };
    if is_whole {
        return Ok(statement.to_owned());
    }
    let source = tables.join(format!("{name}.jsonl"));
    let text = std::fs::read_to_string(&source)
        .map_err(|error| Error::io(format!("no rows for table {name}: {}", source.display()), &error))?;
    let rows: Vec<&str> = text.lines().collect();
    // Tables with event time are always append-only.
    let input = if statement.contains("WATERMARK") { Input::Inserts } else { way.input };
    let folder = directory.join(name);
    std::fs::create_dir_all(&folder).map_err(|error| Error::io("no directory for a table", &error))?;
    let mut noise = Noise(way.seed);
    for part in 0..FILES {
        let mine: Vec<&str> = rows.iter().skip(part).step_by(FILES).copied().collect();
        let lines = match input {
            Input::Inserts => mine.iter().map(|row| format!("{row}\n")).collect(),
            Input::Changes => changes(&mine, &mut noise),
            Input::Versions => versions(&mine, &mut noise),
        };
        let path = folder.join(format!("{part}.json"));
        std::fs::write(path, lines).map_err(|error| Error::io("rows cannot be written", &error))?;
    }
    let format = if input == Input::Changes { "debezium-json" } else { "json" };
    let with = format!("WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = '{format}')", folder.display());
    Ok(match input {
        Input::Inserts | Input::Changes => format!("{statement} {with}"),
        Input::Versions => {
            let names = names(columns).join(", ");
            format!(
                "CREATE TABLE all_{name} ({columns} {with};\nCREATE VIEW {name} AS SELECT {names} FROM (SELECT *, \
                 ROW_NUMBER() OVER (PARTITION BY id ORDER BY PROCTIME() DESC) AS version FROM all_{name}) WHERE version = 1"
            )
        }
    })
}

/// The names of the columns between a declaration's parentheses.
fn names(columns: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut depth = 0;
    let mut start = 0;
    for (place, letter) in columns.char_indices() {
        match letter {
            '(' | '<' => depth += 1,
            ')' | '>' => depth -= 1,
            _ => {}
        }
        if depth < 0 || depth == 0 && letter == ',' {
            names.extend(columns[start..place].split_whitespace().next().filter(|name| !matches!(*name, "PRIMARY")));
            start = place + 1;
        }
        if depth < 0 {
            break;
        }
    }
    names
}

/// Returns a changelog that results in `rows`, with random intermediate values and transient rows of other ids.
fn changes(rows: &[&str], noise: &mut Noise) -> String {
    let mut lines = String::new();
    let mut waiting = Vec::new();
    let mut change = |before: &str, after: &str, op: char| {
        // Writing to a string cannot fail.
        let _ = writeln!(lines, "{{\"before\":{before},\"after\":{after},\"op\":\"{op}\"}}");
    };
    for (place, row) in rows.iter().enumerate() {
        let other = rows[noise.below(rows.len())];
        match noise.below(4) {
            0 => {
                let wrong = with_id(row, other, "");
                change("null", &wrong, 'c');
                change(&wrong, row, 'u');
            }
            1 => {
                let passing = with_id(row, other, "-");
                change("null", &passing, 'c');
                change("null", row, 'r');
                waiting.push(passing);
            }
            _ => change("null", row, 'c'),
        }
        if place % 5 == 4 || place + 1 == rows.len() {
            waiting.drain(..).for_each(|row| change(&row, "null", 'd'));
        }
    }
    lines
}

/// Returns upserts that result in `rows`. Some rows first have other values.
fn versions(rows: &[&str], noise: &mut Noise) -> String {
    let mut lines = String::new();
    for row in rows {
        let other = rows[noise.below(rows.len())];
        if noise.below(3) == 0 {
            let _ = writeln!(lines, "{}", with_id(row, other, ""));
        }
        let _ = writeln!(lines, "{row}");
    }
    lines
}

/// Returns `other` with the `id` of `row`. The id is the first column.
fn with_id(row: &str, other: &str, sign: &str) -> String {
    let id = row.split(',').next().and_then(|id| id.split_once(':')).map_or("", |(_, id)| id.trim());
    let rest = other.split_once(',').map_or("", |(_, rest)| rest);
    format!("{{\"id\":{sign}{id},{rest}")
}

/// A deterministic random number generator.
pub(crate) struct Noise(pub(crate) u64);

impl Noise {
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((self.0 >> 33) as usize) % limit.max(1)
    }
}
