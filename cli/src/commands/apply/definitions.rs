//! The tables, views and functions that the scripts of a directory share.
//!
//! Each script receives a copy of the definitions that it uses. An edit of a definition is thus an edit of exactly those
//! scripts, and the stored script of a job is complete.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::{Error, Result};

use super::names::{self, DeclaredKind};
use crate::sql::statements::{split, words};

/// The shared `CREATE` statements, by name.
#[derive(Debug, Default)]
pub(super) struct Definitions(BTreeMap<String, String>);

impl Definitions {
    /// Adds the statements of a file if all of them are definitions, and returns whether they are. That includes a file whose
    /// statements are all commented out.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a name is already defined, or if the other statements only set options.
    pub(super) fn add_file(&mut self, text: &str) -> Result<bool> {
        let mut found = Vec::new();
        let mut has_settings = false;
        for statement in split(text) {
            match names::declared(statement.text) {
                Some(declared) if declared.kind == DeclaredKind::Definition => {
                    found.push((declared.name, statement.text))
                }
                _ if words(statement.text, 1) == ["SET"] => has_settings = true,
                _ => return Ok(false),
            }
        }
        if has_settings {
            return Err(Error::invalid("the file has SET statements, but nothing to run").with_hint(
                "Move them to the scripts that need them, where a variable can supply a common value. To remove a job, \
                 delete its file or comment out all of it.",
            ));
        }
        for (name, statement) in &found {
            if self.0.insert(name.clone(), (*statement).to_owned()).is_some() {
                return Err(Error::invalid(format!("{name} is the name of two shared definitions")).with_hint(
                    "Rename one of them. The names must differ in more than their case or their database.",
                ));
            }
        }
        Ok(true)
    }

    /// Returns a script with the definitions that it uses and does not declare itself. They follow its leading `SET`
    /// statements, and each follows the tables that it reads.
    pub(super) fn included_in(&self, script: &str) -> String {
        let statements = split(script);
        let start_of = |index: usize| {
            statements.get(index).map_or(script.len(), |it| it.text.as_ptr().addr() - script.as_ptr().addr())
        };
        let first = statements.iter().position(|statement| words(statement.text, 1) != ["SET"]).map_or(0, start_of);
        // The offset from which each name is declared.
        let mut offsets = BTreeMap::new();
        for (index, statement) in statements.iter().enumerate() {
            offsets.extend(names::declared(statement.text).map(|own| (own.name, start_of(index + 1))));
        }
        let mut seen: BTreeSet<String> = offsets.keys().cloned().collect();
        let mut included = BTreeMap::<usize, String>::new();
        let mut pending: Vec<_> = names::mentioned(script).into_iter().rev().map(|name| (name, false)).collect();
        while let Some((name, is_expanded)) = pending.pop() {
            let Some(statement) = self.0.get(&name) else { continue };
            if is_expanded {
                let offset = names::read_tables(statement)
                    .iter()
                    .filter_map(|input| offsets.get(input).copied())
                    .fold(first, usize::max);
                offsets.insert(name, offset);
                // The statement may end with a comment.
                let ends_with_comment = statement.lines().next_back().is_some_and(|line| line.contains("--"));
                let text = included.entry(offset).or_default();
                *text += statement;
                *text += if ends_with_comment { "\n;\n" } else { ";\n" };
            } else if seen.insert(name.clone()) {
                pending.push((name, true));
                pending.extend(names::mentioned(statement).into_iter().rev().map(|input| (input, false)));
            }
        }
        let mut complete = script.to_owned();
        // No statement can use a definition that would follow the last one.
        for (offset, text) in included.range(..script.len()).rev() {
            complete.insert_str(*offset, text);
        }
        complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_follows_the_table_of_the_script_that_it_reads() {
        let mut definitions = Definitions::default();
        assert_eq!(definitions.add_file("CREATE VIEW total AS SELECT * FROM m"), Ok(true));
        let table = "CREATE MATERIALIZED TABLE m AS SELECT 1 AS total;\n";
        assert_eq!(definitions.included_in(table), table);
        let reader = "INSERT INTO t SELECT * FROM total";
        assert_eq!(
            definitions.included_in(&format!("{table}{reader}")),
            format!("{table}CREATE VIEW total AS SELECT * FROM m;\n{reader}")
        );
    }

    #[test]
    fn a_script_receives_the_definitions_that_it_uses_after_their_inputs() {
        let mut definitions = Definitions::default();
        let shared = "CREATE VIEW large AS SELECT * FROM orders -- all\n; CREATE TABLE orders (a INT);
            CREATE TABLE unused (a INT); CREATE TABLE sink (a INT)";
        assert_eq!(definitions.add_file(shared), Ok(true));
        let own = "CREATE TABLE sink (b INT); INSERT INTO sink SELECT * FROM large;";
        assert_eq!(definitions.add_file(own), Ok(false));
        assert_eq!(definitions.add_file("-- Nothing."), Ok(true));
        assert!(definitions.add_file("SET 'a' = 'b'; CREATE TABLE other (a INT)").is_err());
        assert_eq!(
            definitions.included_in(&format!("SET 'a' = 'b';\n{own}")),
            format!(
                "SET 'a' = 'b';\nCREATE TABLE orders (a INT);\nCREATE VIEW large AS SELECT * FROM orders -- all\n;\n{own}"
            )
        );
        assert!(definitions.add_file("CREATE VIEW Orders AS SELECT 1").is_err());
    }
}
