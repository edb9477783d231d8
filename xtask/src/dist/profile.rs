//! Profile-guided optimisation of the packages. An instrumented build runs the jobs of `deploy/package/training.sql`, and
//! the final build uses their profile.
//!
//! Only the workspace's own crates get the flags. They contain the hot code, and the dependencies then compile once.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::SERVERS;
use crate::run::{cargo, root, succeed, write_executable};

/// Runs `build`, a release build into `target`, once or twice. `directory` receives the files of the training.
pub(super) fn build_optimised(mut build: Command, target: &Path, directory: &Path) -> Result<()> {
    let Some(merger) = find_merger()? else {
        eprintln!(
            "the programs are built without a profile: there is no llvm-profdata (rustup component add llvm-tools)"
        );
        return succeed(&mut build);
    };
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    fs::create_dir_all(directory)?;
    // The wrapper's path is part of every symbol, so both builds must use the same one.
    let wrapper = directory.join("rustc-wrapper");
    write_executable(&wrapper, "#!/bin/sh\nexec \"$@\" \"$WEIR_PROFILE_FLAG\"\n")?;
    build.env("RUSTC_WORKSPACE_WRAPPER", &wrapper);
    let mut build_with = |flag: &str, path: &Path| {
        // Cargo does not see the wrapper's flag, and would reuse the other build.
        succeed(cargo().args(["clean", "--release", "--workspace", "--target-dir"]).arg(target))?;
        succeed(build.env("WEIR_PROFILE_FLAG", format!("-C{flag}={}", path.display())))
    };
    let counts = directory.join("counts");
    build_with("profile-generate", &counts)?;
    train(&target.join("release/weir"), directory).context("the training jobs have failed")?;
    let profile = directory.join("weir.profdata");
    succeed(Command::new(merger).arg("merge").arg("--output").arg(&profile).arg(&counts))?;
    build_with("profile-use", &profile)
}

/// Returns the path of `llvm-profdata`. It must have the compiler's version of LLVM, so `PATH` is not searched.
fn find_merger() -> Result<Option<PathBuf>> {
    if let Some(given) = std::env::var_os("LLVM_PROFDATA") {
        return Ok(Some(given.into()));
    }
    let printed = Command::new("rustc").args(["--print", "target-libdir"]).output().context("could not start rustc")?;
    let libraries = PathBuf::from(String::from_utf8(printed.stdout)?.trim_end());
    Ok(Some(libraries.with_file_name("bin").join("llvm-profdata")).filter(|path| path.exists()))
}

/// Runs the training jobs on a local cluster. Each server writes its counts when it exits.
fn train(programs: &Path, directory: &Path) -> Result<()> {
    let weir = directory.join("weir");
    fs::copy(programs, &weir)?;
    for server in SERVERS {
        symlink("weir", directory.join(server))?;
    }
    let script = directory.join("training.sql");
    let template = fs::read_to_string(root().join("deploy/package/training.sql"))?;
    fs::write(&script, template.replace("${DIRECTORY}", &directory.join("tables").display().to_string()))?;
    let client = || {
        let mut command = Command::new(&weir);
        // These variables would direct the commands to another cluster.
        command.env_remove("WEIR_JOBMANAGER").env_remove("WEIR_STORE").arg("--dir").arg(directory.join("cluster"));
        command
    };
    succeed(client().args(["cluster", "start", "--port", "0", "--taskmanagers", "1", "--slots", "2"]))?;
    let trained = succeed(client().arg("run").arg(&script));
    succeed(client().args(["cluster", "stop"])).and(trained)
}
