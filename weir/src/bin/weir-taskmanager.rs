//! The `weir-taskmanager` executable, which runs the subtasks of jobs.

use std::process::ExitCode;

use weir_service::{report, version};
use weir_taskmanager::{Args, start};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    report::exit(start(&version::parse::<Args>(env!("WEIR_COMMIT"))))
}
