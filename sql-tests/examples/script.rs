//! Runs scripts in this process and prints the final contents of their `print` and `blackhole` tables. It is a quick
//! way to see the result of a query.
//!
//! ```text
//! cargo run --example script -- [-p PARALLELISM] FILE…
//! ```

use std::process::ExitCode;

use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;
use weir_types::{Error, Result};

const SHOWN: usize = 10;

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1).peekable();
    let parallelism = match arguments.next_if(|argument| argument == "-p") {
        Some(_) => arguments.next().and_then(|number| number.parse().ok()),
        None => Some(1),
    };
    let (Some(parallelism), true) = (parallelism, arguments.peek().is_some()) else {
        eprintln!("usage: script [-p PARALLELISM] FILE…");
        return ExitCode::from(2);
    };
    let mut code = ExitCode::SUCCESS;
    for path in arguments {
        match show(&path, parallelism) {
            Ok(text) => println!("{path}\n{text}"),
            Err(error) => {
                println!("{path}\n  error: {error}\n  hint: {}", error.hint.as_deref().unwrap_or("none"));
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}

/// Runs a script and formats each table's final row count and first rows.
fn show(path: &str, parallelism: u32) -> Result<String> {
    let script = std::fs::read_to_string(path).map_err(|error| Error::io(format!("could not read {path}"), &error))?;
    let output = run(&script, &[Leg::to_the_end(parallelism)])?;
    let mut text = String::new();
    for (name, written) in output.tables() {
        let changes: usize = written.batches.iter().map(|batch| batch.len()).sum();
        // Without before images the changelog cannot be materialised, so show the changes.
        let rows = written.folded().or_else(|_| written.changes())?;
        text.push_str(&format!("  {name}: {changes} changes, {} rows\n", rows.num_rows()));
        for row in texts(&rows.slice(0, rows.num_rows().min(SHOWN)))? {
            text.push_str(&format!("    {row}\n"));
        }
    }
    Ok(text)
}
