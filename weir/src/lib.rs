//! The launcher of the servers. Packages have symbolic links to `weir` instead, which Cargo cannot build or install.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

/// Replaces this process with the `weir` executable of the same directory, invoked as `server`. It returns only if that
/// fails.
pub fn launch(server: &str) -> ExitCode {
    let error = match env::current_exe() {
        Ok(own) => Command::new(own.with_file_name("weir"))
            .arg0(own.with_file_name(server))
            .args(env::args_os().skip(1))
            .exec(),
        Err(error) => error,
    };
    eprintln!("error[IO]: {server} could not start the executable weir: {error}");
    eprintln!("  hint: Install weir in the same directory as {server}.");
    ExitCode::FAILURE
}
