//! The `weir-taskmanager` executable, which runs `weir` as a TaskManager.

fn main() -> std::process::ExitCode {
    weir::launch("weir-taskmanager")
}
