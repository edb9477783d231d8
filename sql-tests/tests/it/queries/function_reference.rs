//! Checks that the function reference is complete, that its examples are correct, and that its page is current.
//!
//! `UPDATE_REFERENCE=1` rewrites the page.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use weir_sql::reference::{self, CATEGORIES, Example, FunctionDoc};
use weir_sql::{PlanContext, plan};
use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

const INTRODUCTION: &str = "\
# Function reference

<!-- Generated from crates/sql/src/reference. To update: UPDATE_REFERENCE=1 cargo xtask test reference -->

This page lists every built-in function. `DESCRIBE FUNCTION name` shows the same information in the SQL shell.
[Functions](functions.md) describes operators, regular expressions and JSON paths, and
[Differences from Flink](flink-differences.md) lists the cases in which results differ from Flink's.

In a signature, brackets enclose optional parts, `…` repeats the preceding part, and `→` precedes the result type. Where
no result type is given, it usually depends on the arguments. Results are shown as `CAST(… AS STRING)` formats them in
the time zone UTC. If an example has one result per input row, the results are separated by semicolons.
";

fn workspace_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn table_row(function: &FunctionDoc) -> String {
    let mut description = function.description.to_owned();
    if !function.aliases.is_empty() {
        description += &format!(" Also named `{}`.", function.aliases.join("` and `"));
    }
    let example = match (function.example, function.section) {
        (Some(Example { expression, result }), _) => format!("`{expression}` → `{result}`"),
        (None, Some(section)) => format!("See [usage]({section})."),
        (None, None) => panic!("{} needs an example", function.name()),
    };
    let cells = [format!("`{}`", function.signature), description, example];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
}

#[test]
fn the_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for category in CATEGORIES {
        page += &format!("\n## {}\n\n", category.title);
        page.extend(category.input.map(|input| format!("The examples select from `{input}`.\n\n")));
        page += "| Function | Description | Example |\n| --- | --- | --- |\n";
        page.extend(category.functions.iter().map(table_row));
    }
    let path = workspace_path("docs/sql/function-reference.md");
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        fs::write(&path, &page).expect("a writable page");
    }
    assert!(fs::read_to_string(path).expect("the page") == page, "the page is outdated; set UPDATE_REFERENCE=1");
}

/// Evaluates examples in a single job. The rows are sorted by the first example's result.
fn evaluate(examples: &[Example], input: Option<&str>) -> weir_types::Result<Vec<String>> {
    let column = |(index, example): (usize, &Example)| format!("CAST({} AS STRING) AS c{index}", example.expression);
    let columns = examples.iter().enumerate().map(column).collect::<Vec<_>>().join(",\n");
    let from = input.map(|input| format!(" FROM {input}")).unwrap_or_default();
    let script = format!("CREATE TABLE out WITH ('connector' = 'print') AS SELECT {columns}{from};");
    let mut rows = texts(&run(&script, &[Leg::to_the_end(1)])?.table("out")?.folded()?)?;
    rows.sort();
    let result = |index| rows.iter().filter_map(|row| row.split('|').nth(index)).collect::<Vec<_>>().join("; ");
    Ok((0..examples.len()).map(result).collect())
}

#[test]
fn the_examples_have_their_documented_results() {
    let mut mismatches = Vec::new();
    for category in CATEGORIES {
        let examples: Vec<Example> = category.functions.iter().filter_map(|function| function.example).collect();
        if examples.is_empty() {
            continue;
        }
        match evaluate(&examples, category.input) {
            Ok(results) => {
                let wrong = examples.iter().zip(results).filter(|(example, result)| example.result != result);
                mismatches.extend(wrong.map(|(example, result)| format!("{example:?} gives {result}")));
            }
            Err(error) => mismatches.push(format!("{}: {error:?}", category.title)),
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// The binder recognises its functions in `match` arms, so there is no list of them. This test tries to call each
/// undocumented upper-case string literal of the binder instead.
#[test]
fn every_function_that_the_binder_expands_is_documented() {
    const ARGUMENTS: [&str; 9] = [
        "()",
        "(1)",
        "('a')",
        "(NOW())",
        "(ARRAY[1])",
        "(1, 1)",
        "('a', 'a')",
        "('a', 'a', 'a')",
        "() OVER (ORDER BY n)",
    ];
    let files = fs::read_dir(workspace_path("crates/sql/src/bind")).expect("the binder's directory");
    let files = files.map(|entry| entry.expect("an entry").path()).filter(|path| path.is_file());
    let source: String = files.map(|path| fs::read_to_string(path).expect("a source file")).collect();
    let is_name = |word: &&str| word.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'));
    let is_callable = |name: &&str| {
        ARGUMENTS.iter().any(|arguments| {
            let script = format!("EXPLAIN SELECT `{name}`{arguments} FROM (VALUES (1)) AS t (n);");
            plan(&script, &PlanContext::default()).is_ok()
        })
    };
    let names: BTreeSet<&str> = source.split('"').filter(is_name).collect();
    assert!(["NVL", "STDDEV", "DENSE_RANK"].iter().all(|name| names.contains(name) && is_callable(name)));
    let undocumented = names.into_iter().filter(|name| reference::lookup(name).is_none());
    assert_eq!(undocumented.filter(is_callable).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn describe_function_resolves_aliases_and_created_functions() {
    let shown = |script: &str| plan(script, &PlanContext::default()).map(|planned| planned.shown);
    assert_eq!(
        shown("DESC FUNCTION EXTENDED ucase;").expect("an alias").trim_end(),
        "signature    UPPER(s) → STRING\n\
         aliases      UCASE\n\
         description  Converts a string to upper case.\n\
         example      SELECT UPPER('Weir')\n\
         result       WEIR"
    );
    let created = shown("CREATE FUNCTION f AS 'com.github.nexmark.flink.udf.CountChar'; DESCRIBE FUNCTION F;");
    assert_eq!(created.expect("a created function"), shown("DESCRIBE FUNCTION count_char;").expect("a function"));
    let error = shown("DESCRIBE FUNCTION coalesc;").expect_err("an unknown function");
    assert_eq!(error.hint.as_deref(), Some("Did you mean COALESCE?"));
}
