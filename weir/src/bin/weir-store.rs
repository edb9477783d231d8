//! The `weir-store` executable, which runs the stream store server.

use std::process::ExitCode;

use weir_service::{report, version};
use weir_stream_store::server::daemon::{Args, start};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    report::exit(start(&version::parse::<Args>(env!("WEIR_COMMIT"))))
}
