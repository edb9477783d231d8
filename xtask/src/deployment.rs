//! The tests of deployments, which are too slow for CI: the Helm chart, and the rolling upgrade from an earlier release.
//! They are scripts in `deploy/tests`, which this module runs with current programs.

use std::process::Command;

use anyhow::Result;

use crate::run::{BIN_DIR_VARIABLE, Profile, build_binaries, root, succeed};

/// Runs the script `name`. The programs are built first, unless `WEIR_BIN_DIR` provides them.
pub(crate) fn test(name: &str, arguments: &[String]) -> Result<()> {
    let binaries = match std::env::var_os(BIN_DIR_VARIABLE) {
        Some(given) => std::path::absolute(given)?,
        None => build_binaries(Profile::Dev)?,
    };
    let script = root().join("deploy/tests").join(name);
    succeed(Command::new("python3").arg(script).args(arguments).env(BIN_DIR_VARIABLE, binaries))
}
