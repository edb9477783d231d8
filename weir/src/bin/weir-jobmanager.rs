//! The `weir-jobmanager` executable, which runs `weir` as a JobManager.

fn main() -> std::process::ExitCode {
    weir::launch("weir-jobmanager")
}
