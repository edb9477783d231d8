//! Checks the examples in the help, and keeps the command reference current. `UPDATE_REFERENCE=1` rewrites the page.

use std::path::Path;

use clap::{Arg, Command};

const INTRODUCTION: &str = "\
# Command reference

<!-- Generated from cli/src/args. To update: UPDATE_REFERENCE=1 cargo xtask test reference -->

This page lists every command of `weir`. `weir COMMAND --help` shows the same information. The options of
[`weir`](#weir) itself are global, so every command accepts them. See [Error codes](errors.md) for exit codes, and
[Configuration](configuration.md) for the server programs.
";

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| command.get_name() != "help" && !command.is_hide_set())
}

/// Returns `weir` and all its subcommands, each before its own subcommands.
fn commands() -> Vec<Command> {
    fn flatten(command: &Command) -> Vec<Command> {
        std::iter::once(command.clone()).chain(subcommands(command).flat_map(flatten)).collect()
    }
    let mut root = crate::command();
    root.build();
    flatten(&root)
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn examples(command: &Command) -> Vec<String> {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    help.lines().skip(1).map(|line| line.trim().to_owned()).collect()
}

/// Splits a command line into words. Single quotes may enclose a whole word.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').enumerate();
    parts
        .flat_map(|(index, part)| if index % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
        .collect()
}

fn argument_row(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut help = format!("{}.", argument.get_help().unwrap_or_else(|| panic!("{argument} has no help")));
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        if !values.is_empty() {
            help += &format!(" Values: `{}`.", values.join("`, `"));
        }
        let defaults: Vec<_> = argument.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        if !defaults.is_empty() {
            help += &format!(" Default: {}.", defaults.join(" "));
        }
    }
    help.extend(argument.get_env().map(|variable| format!(" Environment: `{}`.", variable.display())));
    format!("| {} |\n", [format!("`{short}{argument}`"), help].map(|cell| cell.replace('|', "\\|")).join(" | "))
}

fn subcommand_row(command: &Command) -> String {
    let anchor = full_name(command).replace(' ', "-");
    format!("| [`{}`](#{anchor}) | {}. |\n", command.get_name(), command.get_about().expect("a description"))
}

fn table(heading: &str, rows: String) -> String {
    if rows.is_empty() { rows } else { format!("| {heading} | Description |\n| --- | --- |\n{rows}\n") }
}

fn section(mut command: Command) -> String {
    let usage = command.render_usage();
    let name = full_name(&command);
    let level = if name.split(' ').count() > 2 { "###" } else { "##" };
    let mut section = format!("\n{level} {name}\n\n");
    let about = command.get_long_about().or(command.get_about()).expect("a description").to_string();
    section.extend(about.split("\n\n").map(|paragraph| format!("{}.\n\n", paragraph.trim_end_matches('.'))));
    section += &format!("```text\n{usage}\n```\n\n");
    section += &table("Command", subcommands(&command).map(subcommand_row).collect());
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help");
    let arguments = arguments.filter(|argument| name == "weir" || !argument.is_global_set());
    section += &table("Argument", arguments.map(argument_row).collect());
    section + &format!("```sh\n{}\n```\n", examples(&command).join("\n"))
}

#[test]
fn every_command_has_examples_that_parse() {
    for command in commands() {
        let name = full_name(&command);
        let examples = examples(&command);
        assert!(!examples.is_empty(), "{name} has no example");
        for example in examples {
            assert!(words(&example).starts_with(&words(name)), "{example} is not an example of {name}");
            if let Err(error) = crate::command().try_get_matches_from(words(&example)) {
                panic!("{example}: {error}");
            }
        }
    }
}

#[test]
fn the_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    page.extend(commands().into_iter().map(section));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/commands.md");
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page, "the page is outdated; set UPDATE_REFERENCE=1");
}
