//! The `weir-jobmanager` executable, which runs a JobManager.

use std::process::ExitCode;

use weir_jobmanager::daemon::{Args, start};
use weir_service::{report, version};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    report::exit(start(&version::parse::<Args>(env!("WEIR_COMMIT"))))
}
