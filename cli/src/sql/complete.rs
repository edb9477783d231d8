//! Tab completion of keywords, function names, table names, column names, connectors and options in the SQL shell.

use std::collections::{BTreeMap, BTreeSet};

use super::options;
use super::statements::split;

/// The SQL keywords, separated by spaces.
const KEYWORDS: &str = "\
    ALTER AND ARRAY AS ASC BEGIN BETWEEN BIGINT BOOLEAN BY CASE CAST COMMENT CREATE CUMULATE DATABASE DATABASES \
    DATE DECIMAL DESC DESCRIBE DESCRIPTOR DISTINCT DOUBLE DRAIN DROP ELSE END EXCEPT EXECUTE EXISTS EXIT EXPLAIN FALSE \
    FETCH FILTER FLOAT FOR FROM FULL FUNCTION FUNCTIONS GROUP HAVING HELP HOP IF IN INNER INSERT INT INTERSECT \
    INTERVAL INTO IS JOB JOBS JOIN KEY LATERAL LEFT LIKE LIMIT MAP METADATA NOT NULL OFFSET ON OR ORDER OUTER OVER \
    PARTITION PARTITIONED PRIMARY QUIT RENAME REPLACE RESET RIGHT ROW ROWS SAVEPOINT SELECT SESSION SET SHOW STATEMENT \
    STOP STRING SYSTEM_TIME TABLE TABLES TEMPORARY THEN TIMESTAMP TIMESTAMP_LTZ TO TRUE TUMBLE UNION UNNEST USE VALUES \
    VARCHAR VIEW VIEWS WATERMARK WHEN WHERE WITH";

/// Iterates over the keywords.
pub(super) fn keywords() -> impl Iterator<Item = &'static str> {
    KEYWORDS.split(' ')
}

/// The maximum number of completions offered.
const OFFERED_MAX: usize = 100;

/// The names available for completion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Names {
    /// Tables and views with their columns.
    pub(super) tables: BTreeMap<String, Vec<String>>,
    /// The built-in functions, in upper case.
    pub(super) functions: BTreeSet<&'static str>,
}

impl Names {
    /// Parses `DESCRIBE` output, in which each table name is followed by one indented line per column.
    pub(super) fn described(text: &str) -> BTreeMap<String, Vec<String>> {
        let mut tables: Vec<(String, Vec<String>)> = Vec::new();
        // The line editor writes completions to the terminal itself.
        let text = weir_service::escape::lines(text);
        for line in text.lines().filter(|line| !line.is_empty()) {
            match (line.strip_prefix("  "), tables.last_mut()) {
                (Some(column), Some((_, columns))) => {
                    columns.extend(column.split(' ').next().map(str::to_owned));
                }
                _ => tables.push((line.to_owned(), Vec::new())),
            }
        }
        tables.into_iter().collect()
    }
}

/// Returns the length in bytes of the partial word at the end of `text`, and the completions that can replace it.
pub(super) fn complete(text: &str, names: &Names) -> (usize, Vec<String>) {
    let statement = split(text).pop().filter(|statement| !statement.is_whole).map_or("", |statement| statement.text);
    if statement.matches('\'').count() % 2 == 1 {
        // The cursor is inside a string literal.
        let begun = text.rsplit('\'').next().unwrap_or_default();
        let found = options::candidates(statement).into_iter().filter(|option| option.starts_with(begun));
        return (begun.len(), found.take(OFFERED_MAX).map(str::to_owned).collect());
    }
    let begun = &text[text.rfind(|letter| !is_part(letter)).map_or(0, |end| end + next_letter(&text[end..]))..];
    if let Some(of) = text[..text.len() - begun.len()].strip_suffix('.') {
        // Complete the columns of the table or alias before the dot.
        let table = &of[of.rfind(|letter| !is_part(letter)).map_or(0, |end| end + next_letter(&of[end..]))..];
        let named = aliased(statement, table);
        let columns = names.tables.get(table).or_else(|| names.tables.get(named?));
        let found = columns.into_iter().flatten().filter(|column| starts(column, begun));
        return (begun.len(), found.take(OFFERED_MAX).cloned().collect());
    }
    if begun.is_empty() {
        return (0, Vec::new());
    }
    let named = names.tables.iter().filter(|(table, _)| has_word(statement, table));
    let columns: BTreeSet<&String> = named.flat_map(|(_, columns)| columns).collect();
    let own = columns.into_iter().chain(names.tables.keys()).filter(|name| starts(name, begun)).cloned();
    let in_capitals = begun.chars().all(|letter| !letter.is_lowercase());
    let functions = names.functions.iter().copied().filter(|function| keywords().all(|keyword| keyword != *function));
    let keywords = keywords().chain(functions).filter(|keyword| starts(keyword, begun));
    let keywords = keywords.map(|keyword| if in_capitals { keyword.to_owned() } else { keyword.to_lowercase() });
    (begun.len(), own.chain(keywords).take(OFFERED_MAX).collect())
}

/// Returns whether `letter` can be part of an identifier.
fn is_part(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '_' | '$')
}

fn next_letter(text: &str) -> usize {
    text.chars().next().map_or(0, char::len_utf8)
}

fn starts(name: &str, begun: &str) -> bool {
    name.get(..begun.len()).is_some_and(|first| first.eq_ignore_ascii_case(begun))
}

fn has_word(text: &str, word: &str) -> bool {
    text.split(|letter: char| !letter.is_alphanumeric() && !matches!(letter, '_' | '$' | '.')).any(|part| part == word)
}

/// Resolves an alias to its table, such as `o` to `orders` in `FROM orders AS o`.
fn aliased<'s>(statement: &'s str, alias: &str) -> Option<&'s str> {
    let words: Vec<&str> = statement.split(|letter: char| letter.is_whitespace() || letter == ',').collect();
    let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
    let place = words.iter().skip(1).position(|word| *word == alias)? + 1;
    match words[place - 1] {
        before if before.eq_ignore_ascii_case("AS") => words.get(place.checked_sub(2)?).copied(),
        before => Some(before),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> Names {
        let tables = Names::described("clicks\n  page STRING\n  at TIMESTAMP(3), event time\n\npages\n  id BIGINT\n");
        Names { tables, functions: ["CAST", "UPPER"].into() }
    }

    fn offered(text: &str) -> Vec<String> {
        complete(text, &names()).1
    }

    #[test]
    fn names_come_before_keywords_and_columns_where_their_table_is_named() {
        assert_eq!(offered("SELECT * FROM pa"), ["pages", "partition", "partitioned"]);
        assert_eq!(offered("SELECT PA"), ["pages", "PARTITION", "PARTITIONED"]);
        assert_eq!(offered("SELECT count(*) FROM clicks WHERE pa")[..2], ["page", "pages"]);
        assert_eq!(offered("SELECT 1; SELECT * FROM cl"), ["clicks"]);
        assert_eq!(complete("SELECT ", &names()), (0, Vec::new()));
    }

    #[test]
    fn functions_are_offered_once_and_in_the_typed_case() {
        assert_eq!(offered("SELECT upp"), ["upper"]);
        assert_eq!(offered("SELECT CAS"), ["CASE", "CAST"]);
    }

    #[test]
    fn dot_after_a_table_or_alias_completes_columns() {
        assert_eq!(offered("SELECT clicks."), ["page", "at"]);
        assert_eq!(offered("SELECT 1 FROM clicks AS c WHERE c.p"), ["page"]);
        assert_eq!(offered("SELECT 1 FROM pages p WHERE p."), ["id"]);
        assert_eq!(offered("SELECT x."), [""; 0]);
    }

    #[test]
    fn within_quotes_options_are_meant() {
        assert_eq!(complete("CREATE TABLE t (a INT) WITH ('conn", &names()), (4, vec!["connector".to_owned()]));
        assert_eq!(offered("CREATE TABLE t WITH ('connector' = 'fi"), ["filesystem"]);
        assert_eq!(offered("CREATE TABLE t WITH ('connector' = 'filesystem', 'format' = 'pa"), ["parquet"]);
        assert_eq!(offered("CREATE TABLE t WITH ('connector' = 'datagen', 'top"), [""; 0]);
        assert_eq!(offered("CREATE TABLE t WITH ('json.ignore-parse-errors' = 't"), ["true"]);
        assert_eq!(offered("SET 'table.exec.source.i"), ["table.exec.source.idle-timeout"]);
        assert_eq!(offered("SET 'conn "), [""; 0]);
        assert_eq!(offered("SET 'a' = 'b"), [""; 0]);
    }
}
