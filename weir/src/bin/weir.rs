//! The executable that contains the CLI and all servers, and runs the program under whose name it is invoked. The four
//! programs share most of their code, so linking each would take three times the time and the space.

use std::ffi::CString;
use std::path::PathBuf;
use std::process::ExitCode;

use weir_service::{report, version};

const COMMIT: &str = env!("WEIR_COMMIT");

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let invoked = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let name = invoked.file_name().and_then(|name| name.to_str()).unwrap_or("weir");
    // After a launcher, `top` and `pkill` would otherwise know every server as `weir`.
    if rustix::thread::name().is_ok_and(|current| current == c"weir")
        && let Ok(name) = CString::new(name)
    {
        let _renamed = rustix::thread::set_name(&name);
    }
    match name {
        "weir-jobmanager" => report::exit(weir_jobmanager::daemon::start(&version::parse(COMMIT))),
        "weir-taskmanager" => report::exit(weir_taskmanager::start(&version::parse(COMMIT))),
        "weir-store" => report::exit(weir_stream_store::server::daemon::start(&version::parse(COMMIT))),
        _ => weir_cli::main(COMMIT),
    }
}
