//! The `weir-store` executable, which runs `weir` as the stream store.

fn main() -> std::process::ExitCode {
    weir::launch("weir-store")
}
