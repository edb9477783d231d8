//! A class data sharing archive of Kafka's classes, which halves the CPU time that a broker or a tool needs to start.
//!
//! The first broker of an installation lists the classes that it loads. Java ignores a missing or outdated archive.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;

const ARCHIVE: &str = "classes.jsa";
const CLASS_LIST: &str = "classes.list";

/// Returns the option with which Java uses the archive of the installation `jars`.
pub(super) fn usage_option(jars: &Path) -> Option<String> {
    let archive = jars.join(ARCHIVE);
    archive.exists().then(|| format!("-XX:SharedArchiveFile={}", archive.display()))
}

/// Returns the option with which Java lists the classes that it loads in `directory`.
pub(super) fn listing_option(directory: &Path) -> String {
    format!("-XX:DumpLoadedClassList={}", directory.join(CLASS_LIST).display())
}

/// Creates the archive from the list in `directory`, unless it exists or another test is creating it.
pub(super) fn create(mut java: Command, jars: &Path, directory: &Path) -> io::Result<()> {
    let lock = File::create(jars.join("classes.lock"))?;
    if lock.try_lock().is_err() || jars.join(ARCHIVE).exists() {
        return Ok(());
    }
    let incomplete = jars.join("classes.incomplete");
    java.arg("-Xshare:dump");
    java.arg(format!("-XX:SharedClassListFile={}", directory.join(CLASS_LIST).display()));
    java.arg(format!("-XX:SharedArchiveFile={}", incomplete.display()));
    if java.output()?.status.success() {
        fs::rename(incomplete, jars.join(ARCHIVE))?;
    }
    Ok(())
}
