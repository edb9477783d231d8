//! `weir`: jobs, snapshots, streams and groups of a cluster, and a local cluster to try them on.

mod args;
mod cluster;
mod commands;
mod connect;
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

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use weir_service::report;
use weir_types::Error;

/// The whole program, with the arguments of this process.
pub fn main() -> ExitCode {
    let args = match args::Args::try_parse() {
        Ok(args) => args,
        Err(error) => return usage(&error),
    };
    let as_json = args.global.json;
    let result = weir_service::runtime::build("cli", 1).and_then(|runtime| runtime.block_on(commands::run(args)));
    if as_json { report::exit_in_json(result) } else { report::exit(result) }
}

/// All of its commands and options, for manual pages and the like.
pub fn command() -> clap::Command {
    args::Args::command()
}

/// What is wrong with the command line, or its help. A value that does not parse says why and how, as people write it.
fn usage(error: &clap::Error) -> ExitCode {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<Error>());
    // It is what could not be read that says how to show it.
    if error.use_stderr() && std::env::args_os().any(|argument| argument == "--json") {
        let rendered = error.render().to_string();
        let (message, detail) = rendered.trim().split_once("\n").unwrap_or((rendered.trim(), ""));
        let message = message.trim_start_matches("error: ");
        let refused = match cause {
            Some(cause) => {
                let message = message.replace(&cause.to_string(), &cause.message);
                Error { message, ..cause.clone() }
            }
            None => Error::invalid(message).with_detail(detail.trim()),
        };
        return report::exit_in_json(Err(refused));
    }
    if error.kind() == ErrorKind::MissingSubcommand {
        return help();
    }
    let Some(cause) = cause else { error.exit() };
    let rendered = error.render();
    let text = if std::io::stderr().is_terminal() { rendered.ansi().to_string() } else { rendered.to_string() };
    report::say(&text.replace(&cause.to_string(), &cause.message));
    if let Some(hint) = &cause.hint {
        report::say(&format!("hint: {hint}\n"));
    }
    ExitCode::from(2)
}

/// The help of a command that lacks a subcommand. Clap shows it by itself, but not where an environment variable stands for an option.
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
