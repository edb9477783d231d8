//! The `weir` executable, which is the command-line client.

use std::process::ExitCode;

fn main() -> ExitCode {
    weir_cli::main(env!("WEIR_COMMIT"))
}
