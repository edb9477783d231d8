//! The interactive SQL prompt, which reads semicolon-terminated statements and executes them in order. An error aborts
//! a statement and Ctrl-C cancels a query, but neither exits the prompt.

use std::collections::BTreeMap;
use std::time::Instant;

use weir_service::report;
use weir_types::Result;
use weir_types::spelling::plural;

use super::complete::Names;
use super::editor::{Editor, Line};
use super::session::{Next, Session};
use super::statements::{split, words};
use crate::output;

const HELP: &str = "\
A statement ends with a semicolon and may span several lines.

  SELECT …                      Run a query; Ctrl-C stops it
  INSERT INTO t SELECT …        Start a background job
  SHOW JOBS                     List the jobs
  STOP JOB 'j' WITH SAVEPOINT   Take a savepoint and stop a job
  CREATE TABLE|VIEW|FUNCTION …  Create an object that the cluster stores
  CREATE TEMPORARY …            Create an object for this session only
  SHOW TABLES|VIEWS|FUNCTIONS   List objects
  SHOW CREATE TABLE t           Show the definition of a table
  DESCRIBE t                    Show the columns of a table or view
  DESCRIBE FUNCTION f           Show the signature of a function
  EXPLAIN SELECT …              Show the plan of a query
  SET 'key' = 'value'           Set an option for later statements
  SET, RESET                    List or reset the options
  CLEAR                         Clear the screen
  HELP                          Show this text
  QUIT, EXIT, Ctrl-D            Exit the shell
";

/// The maximum number of tables whose columns are loaded for completion.
const DESCRIBED_MAX: usize = 200;

/// Reads and executes statements until the user quits.
pub(super) async fn run(mut session: Session) -> Result<()> {
    let functions = weir_sql::reference::names().collect();
    let mut editor = Editor::open(Names { functions, ..Names::default() })?;
    output::print("Statements end with a semicolon. Tab completes names. Type HELP or QUIT.\n")?;
    editor.set_tables(tables(&session).await);
    loop {
        // Blocking is fine, because nothing else needs to run during input.
        let text = match editor.read()? {
            Line::Text(text) => text,
            Line::Dropped => continue,
            Line::End => return Ok(()),
        };
        if carry_out(&mut session, &text).await? == Next::Stop {
            return Ok(());
        }
        if split(&text).iter().any(|statement| changes_names(statement.text)) {
            editor.set_tables(tables(&session).await);
        }
    }
}

fn changes_names(statement: &str) -> bool {
    let first = words(statement, 1);
    first.first().is_some_and(|first| ["CREATE", "DROP", "ALTER", "USE"].contains(&first.as_str()))
}

/// Fetches the tables and their columns. Errors are ignored, because they only reduce the available completions.
async fn tables(session: &Session) -> BTreeMap<String, Vec<String>> {
    let names = session.ask("SHOW TABLES").await.unwrap_or_default();
    let describe = |table: &str| format!("DESCRIBE `{}`;", table.replace('`', "``"));
    let asked: String = names.lines().take(DESCRIBED_MAX).map(describe).collect();
    let described = if asked.is_empty() { String::new() } else { session.ask(&asked).await.unwrap_or(names) };
    Names::described(&described)
}

/// Returns whether the input is complete: every statement ends with a semicolon or is a shell command.
pub(super) fn is_whole(text: &str) -> bool {
    split(text).iter().all(|statement| statement.is_whole || command(statement.text).is_some())
}

/// Executes statements until one fails. Returns `Next::Stop` if the user quits.
async fn carry_out(session: &mut Session, text: &str) -> Result<Next> {
    for statement in split(text) {
        match command(statement.text) {
            Some(Command::Quit) => return Ok(Next::Stop),
            Some(Command::Help) => output::print(HELP)?,
            Some(Command::Clear) => output::print_unescaped(b"\x1b[H\x1b[2J")?,
            None => {
                let begun = Instant::now();
                match session.execute(&statement).await {
                    Ok(Next::On) => {
                        let done = match session.rows {
                            Some(1) => "1 row".to_owned(),
                            Some(rows) => plural(output::count(rows), "row"),
                            None => "Done".to_owned(),
                        };
                        report::say(&format!("{done} in {:.2?}\n", begun.elapsed()));
                    }
                    Ok(Next::Stop) => {
                        report::say("\nEnded by Ctrl-C\n");
                        break;
                    }
                    Err(error) => {
                        report::report(&error);
                        break;
                    }
                }
            }
        }
    }
    Ok(Next::On)
}

/// A command that the shell handles locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Quit,
    Help,
    Clear,
}

fn command(statement: &str) -> Option<Command> {
    let words = words(statement, 2);
    match words.as_slice() {
        [word] => match word.as_str() {
            "QUIT" | "EXIT" => Some(Command::Quit),
            "HELP" => Some(Command::Help),
            "CLEAR" => Some(Command::Clear),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_go_on_until_their_semicolon_and_commands_need_none() {
        for (text, expected) in [
            ("SELECT 1", false),
            ("SELECT 1;", true),
            ("SELECT ';", false),
            ("SELECT 1; -- done", true),
            ("SELECT 1; SELECT", false),
            ("quit", true),
            ("help;", true),
            ("help me", false),
            ("", true),
        ] {
            assert_eq!(is_whole(text), expected, "{text}");
        }
    }
}
