//! A multi-call executable for packages, which runs the program under whose name it is invoked. The four programs share
//! most of their code, so separate executables would take three times the space.

use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use weir_service::report;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let started = std::env::args_os().next().unwrap_or_default();
    match Path::new(&started).file_name().and_then(|name| name.to_str()) {
        Some("weir-jobmanager") => report::exit(weir_jobmanager::daemon::start(&Parser::parse())),
        Some("weir-taskmanager") => report::exit(weir_taskmanager::start(&Parser::parse())),
        Some("weir-store") => report::exit(weir_stream_store::server::daemon::start(&Parser::parse())),
        _ => weir_cli::main(),
    }
}
