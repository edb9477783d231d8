//! A multi-call executable for packages, which runs the program under whose name it is invoked. The four programs share
//! most of their code, so separate executables would take three times the space.

use std::path::Path;
use std::process::ExitCode;

use weir_service::{report, version};

const COMMIT: &str = env!("WEIR_COMMIT");

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let started = std::env::args_os().next().unwrap_or_default();
    match Path::new(&started).file_name().and_then(|name| name.to_str()) {
        Some("weir-jobmanager") => report::exit(weir_jobmanager::daemon::start(&version::parse(COMMIT))),
        Some("weir-taskmanager") => report::exit(weir_taskmanager::start(&version::parse(COMMIT))),
        Some("weir-store") => report::exit(weir_stream_store::server::daemon::start(&version::parse(COMMIT))),
        _ => weir_cli::main(COMMIT),
    }
}
