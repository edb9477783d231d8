//! Sets `WEIR_COMMIT` for `--version`. Only this package reads it, so a new commit rebuilds nothing but the executables.
//!
//! Outside a Git checkout, the commit is the value of that variable at build time, or else `unknown`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=WEIR_COMMIT");
    let given = std::env::var("WEIR_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out_commit).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo:rustc-env=WEIR_COMMIT={commit}");
    // The tests start thousands of debug programs, which would each apply hundreds of thousands of relocations first.
    let is_set = |name: &str, value: &str| std::env::var(name).is_ok_and(|actual| actual == value);
    if is_set("PROFILE", "debug") && is_set("CARGO_CFG_TARGET_OS", "linux") && is_set("CARGO_CFG_TARGET_ENV", "gnu") {
        println!("cargo:rustc-link-arg-bins=-no-pie");
    }
}

fn checked_out_commit() -> Option<String> {
    // An unpacked source archive may be inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    // The branch has no file of its own while it is packed, but the log of HEAD then shows the next commit.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo would run this script in every build if it watched a missing file.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
