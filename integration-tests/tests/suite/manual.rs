//! The examples in the manual print the output that the manual shows.
//!
//! An example is a `sql` block that is directly followed by an `output` block. The examples of a page run in order and in a namespace
//! of their own, so a later one can use the tables of an earlier one.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::has_python;

#[derive(Debug, PartialEq)]
struct Example<'a> {
    script: &'a str,
    output: &'a str,
}

fn examples(page: &str) -> Vec<Example<'_>> {
    let examples = page.split("\n```sql\n").skip(1).filter_map(|block| {
        let (script, rest) = block.split_once("\n```")?;
        let (output, _) = rest.trim_start().strip_prefix("```output\n")?.split_once("```")?;
        Some(Example { script, output })
    });
    examples.collect()
}

fn pages(section: &str) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(section);
    fs::read_dir(directory).expect("a section of the manual").map(|entry| entry.expect("a page").path()).collect()
}

/// Spaces are ignored, because the widths of columns depend on which rows arrive together.
fn words_by_line(output: &str) -> Vec<Vec<&str>> {
    output.trim_end().lines().map(|line| line.split_whitespace().collect()).collect()
}

fn check_section(section: &str) {
    let cluster = Cluster::start(1, 4);
    let mut examples_run = 0;
    let mut mismatches = Vec::new();
    for path in pages(section) {
        let page = fs::read_to_string(&path).expect("a readable page");
        let name = path.file_stem().expect("a file name").to_string_lossy().to_lowercase();
        let namespace = format!("{section}-{name}");
        for Example { script, output } in examples(&page) {
            if script.contains("LANGUAGE PYTHON") && !has_python() {
                continue;
            }
            let input = File::open(cluster.write("example.sql", script)).expect("the file just written");
            let ran = cluster.weir_with_input(&["sql", "--namespace", &namespace, "-f", "-"], input.into());
            examples_run += 1;
            if ran.code != 0 || words_by_line(&ran.stdout) != words_by_line(output) {
                mismatches.push(format!("{}:\n{script}\nprinted\n{}{}", path.display(), ran.stdout, ran.stderr));
            }
        }
    }
    assert!(examples_run > 0, "{section} has no examples");
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn the_sql_examples_print_their_documented_output() {
    check_section("sql");
}

#[test]
fn the_connector_examples_print_their_documented_output() {
    check_section("connectors");
}

#[test]
fn a_sql_block_without_output_is_not_an_example() {
    let page = "Text\n```sql\nSELECT …\n```\n\n```sql\nSELECT 1;\n```\n\n```output\n1\n```\n";
    assert_eq!(examples(page), [Example { script: "SELECT 1;", output: "1\n" }]);
}
