//! The `weir` command-line client, which manages a cluster's jobs, snapshots, streams and reader groups, and can run a
//! local cluster.

mod args;
mod artifacts;
mod cluster;
mod commands;
mod connect;
mod corrections;
mod identity;
mod login;
mod output;
mod quickstart;
mod rows;
mod sql;
mod time;

use std::error::Error as _;
use std::io::IsTerminal;
use std::process::ExitCode;

use clap::CommandFactory;
use clap::error::ErrorKind;
use weir_service::report;
use weir_types::Error;

/// Runs the CLI with the arguments of this process. `commit` is the commit that `--version` prints.
pub fn main(commit: &str) -> ExitCode {
    let args = match weir_service::version::try_parse::<args::Args>(commit) {
        Ok(args) => args,
        Err(error) => return usage(&error),
    };
    let as_json = args.global.json;
    let result = weir_service::runtime::build("cli", 1).and_then(|runtime| runtime.block_on(commands::run(args)));
    if as_json { report::exit_in_json(result) } else { report::exit(result) }
}

/// Returns the definition of all commands and options, for example to generate manual pages.
pub fn command() -> clap::Command {
    args::Args::command()
}

/// Prints a usage error or the requested help. For an invalid value, prints the reason and a hint on the expected
/// syntax.
fn usage(error: &clap::Error) -> ExitCode {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<Error>());
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let correction = corrections::hint(error, &arguments);
    // Parsing failed, so look for `--json` in the raw arguments.
    if error.use_stderr() && arguments.iter().any(|argument| argument == "--json") {
        let rendered = error.render().to_string();
        let (message, detail) = rendered.trim().split_once("\n").unwrap_or((rendered.trim(), ""));
        let message = message.trim_start_matches("error: ");
        let refused = match cause {
            Some(cause) => {
                let message = message.replace(&cause.to_string(), &cause.message);
                Error { message, ..cause.clone() }
            }
            None if correction.is_some() => Error { hint: correction, ..Error::invalid(message) },
            None => Error::invalid(message).with_detail(detail.trim()),
        };
        return report::exit_in_json(Err(refused));
    }
    if let Some(hint) = correction {
        // Clap's own tips are omitted, because they go by spelling and would point elsewhere.
        let rendered = error.render().to_string();
        report::say(&format!("{}\nhint: {hint}\n", rendered.lines().next().unwrap_or_default()));
        return ExitCode::from(2);
    }
    if error.kind() == ErrorKind::MissingSubcommand {
        return help();
    }
    let Some(cause) = cause else { error.exit() };
    let rendered = error.render();
    let text = if std::io::stderr().is_terminal() { rendered.ansi().to_string() } else { rendered.to_string() };
    report::say_unescaped(&text.replace(&cause.to_string(), &cause.message));
    if let Some(hint) = &cause.hint {
        report::say(&format!("hint: {hint}\n"));
    }
    ExitCode::from(2)
}

/// Prints the help of a command that was given no subcommand. Clap does this itself, except when an environment
/// variable sets an option.
fn help() -> ExitCode {
    let mut command = args::Args::command();
    command.build();
    for argument in std::env::args_os().skip(1) {
        if let Some(subcommand) = command.find_subcommand(argument) {
            command = subcommand.clone();
        }
    }
    report::say(&command.render_help().to_string());
    ExitCode::from(2)
}
