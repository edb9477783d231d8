//! Runs the DuckDB command-line client to compute expected results.

use std::path::{Path, PathBuf};
use std::process::Command;

use weir_types::{Error, Result};

use crate::programs::installed;

/// The DuckDB executable, which computes reference results.
pub struct DuckDb(PathBuf);

impl DuckDb {
    /// Finds DuckDB through `WEIR_DUCKDB`, or among the fetched servers. Reports a skip otherwise.
    ///
    /// # Panics
    /// If `CI` is set and DuckDB is not found.
    pub fn find() -> Option<Self> {
        let given = std::env::var_os("WEIR_DUCKDB").map(PathBuf::from);
        given.or_else(|| Some(installed("duckdb")?.join("duckdb"))).map(Self)
    }

    /// Returns a statement that creates a table from a JSON lines file. `columns` uses Weir's syntax.
    pub fn table(name: &str, columns: &str, path: &Path) -> String {
        let columns = columns.replace("STRING", "VARCHAR");
        let named: Vec<String> = columns.split(", ").map(|column| column.replacen(' ', ": '", 1) + "'").collect();
        format!(
            "CREATE TABLE {name} AS SELECT * FROM read_json('{}', format = 'newline_delimited', columns = {{{}}});\n",
            path.display(),
            named.join(", ")
        )
    }

    /// Runs queries, each given with its number of columns. Returns each query's rows as space-separated JSON values,
    /// or the reason why DuckDB rejected it.
    ///
    /// # Errors
    /// `IO` if DuckDB cannot be started.
    pub fn answers(&self, declarations: &str, queries: &[(String, usize)]) -> Result<Vec<Result<Vec<String>, String>>> {
        let failed = |error| Error::io("DuckDB cannot be asked", &error);
        let directory = tempfile::tempdir().map_err(failed)?;
        let answer = |number: usize| directory.path().join(format!("{number}.txt"));
        let mut script = declarations.to_owned();
        for (number, (query, columns)) in queries.iter().enumerate() {
            let names: Vec<String> = (0..*columns).map(|column| format!("c{column}")).collect();
            let values: Vec<String> =
                names.iter().map(|name| format!("COALESCE(to_json({name})::VARCHAR, 'null')")).collect();
            script.push_str(&format!(
                "COPY (SELECT concat({}) FROM ({query}) AS answers ({})) TO '{}' (FORMAT csv, HEADER false, QUOTE '', DELIMITER '\t');\n",
                values.join(", ' ', "),
                names.join(", "),
                answer(number).display()
            ));
        }
        let file = directory.path().join("script.sql");
        std::fs::write(&file, script).map_err(failed)?;
        let input = std::fs::File::open(&file).map_err(failed)?;
        let ran = Command::new(&self.0).arg(":memory:").stdin(input).output().map_err(failed)?;
        let said = String::from_utf8_lossy(&ran.stderr).into_owned();
        let rows = |number: usize| {
            let text = std::fs::read_to_string(answer(number)).map_err(|_| said.clone())?;
            Ok(text.lines().map(str::to_owned).collect())
        };
        Ok((0..queries.len()).map(rows).collect())
    }
}
