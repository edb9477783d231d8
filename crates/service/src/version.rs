//! The parsing of a command line whose `--version` names the commit. The executables pass the commit in, so that no
//! library has to be rebuilt when it changes.

use clap::Parser;
use weir_types::release::PROTOCOL;

/// Parses the arguments of this process. After `--help`, `--version` or a usage error, prints the text and exits.
pub fn parse<A: Parser>(commit: &str) -> A {
    try_parse(commit).unwrap_or_else(|error| error.exit())
}

/// Parses the arguments of this process.
///
/// # Errors
/// A usage error, or the text of `--help` or `--version`.
pub fn try_parse<A: Parser>(commit: &str) -> Result<A, clap::Error> {
    // Clap needs a static string, and a process parses its arguments only once.
    let version: &'static str = format!("{} (commit {commit}, protocol {PROTOCOL})", env!("CARGO_PKG_VERSION")).leak();
    let mut command = A::command().version(version);
    let mut matches = command.try_get_matches_from_mut(std::env::args_os())?;
    A::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}
