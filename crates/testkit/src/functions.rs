//! Locates the libraries that user-defined functions need, and builds their jars.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::external;
use crate::programs::installed;

/// Returns whether the default interpreter of Python functions is installed, and reports a skip otherwise. Until a test
/// calls this function, `cargo xtask test` hides the interpreter from it.
pub fn has_python() -> bool {
    if !external::is_enabled() {
        return false;
    }
    external::reveal("python3");
    let check = Command::new("python3").args(["-Sc", "import sys; assert sys.version_info >= (3, 9)"]).output();
    let is_installed = check.is_ok_and(|output| output.status.success());
    if !is_installed {
        crate::skips::report("python3 is not on the PATH. Install Python 3.9 or later.");
    }
    is_installed
}

/// Returns the directory of Flink's jars, or `None` if the test must be skipped.
pub fn flink_lib() -> Option<PathBuf> {
    Some(installed("flink")?.join("lib"))
}

/// Returns an interpreter with pandas and pyarrow, or `None` if the test must be skipped.
pub fn pandas_python() -> Option<PathBuf> {
    Some(installed("pandas")?.join("bin/python"))
}

/// Compiles sources, each with its file name, against Flink into `functions.jar` in `directory`.
///
/// # Errors
/// If Flink or the JDK is missing, or the sources do not compile.
pub fn build_jar(directory: &Path, sources: &[(&str, &str)]) -> io::Result<PathBuf> {
    let libraries = flink_lib().ok_or(io::ErrorKind::NotFound)?;
    let build = tempfile::tempdir()?;
    let mut compiler = Command::new("javac");
    compiler.args(["-g", "-proc:none", "-d", "classes", "-cp"]).arg(libraries.join("*"));
    for (name, source) in sources {
        fs::write(build.path().join(name), source)?;
        compiler.arg(name);
    }
    let jar = directory.join("functions.jar");
    let mut archiver = Command::new("jar");
    archiver.arg("cf").arg(&jar).args(["-C", "classes", "."]);
    for mut tool in [compiler, archiver] {
        let output =
            tool.args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"]).current_dir(build.path()).output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()));
        }
    }
    Ok(jar)
}
