//! The configuration of worker processes, which JobManagers and TaskManagers have in common.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weir_service::units::{ByteSize, TimeSpan};
use weir_types::{Error, Result};

const MEMORY_LIMIT_MIN: ByteSize = ByteSize::mib(64);

/// The programs and limits of the workers on one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkerConfig {
    /// The Python interpreter of jobs that do not set `python.executable`.
    pub python: PathBuf,
    /// The `java` program of a JDK.
    pub java: PathBuf,
    /// Additional options for the JVM.
    pub java_options: Vec<String>,
    /// The `lib` directory of a Flink distribution. Defaults to `$FLINK_HOME/lib`.
    pub flink_lib: Option<PathBuf>,
    /// The maximum resident memory of one worker and its child processes.
    pub memory_limit: ByteSize,
    /// How long a worker may take to load and open its functions.
    pub start_timeout: TimeSpan,
    /// How long one call of a function may take.
    pub call_timeout: TimeSpan,
    /// Whether a server without certificates runs functions although it listens on an address other than loopback.
    pub allow_unsecured: bool,
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            python: "python3".into(),
            java: "java".into(),
            java_options: Vec::new(),
            flink_lib: None,
            memory_limit: ByteSize::mib(1024),
            start_timeout: TimeSpan::secs(120),
            call_timeout: TimeSpan::secs(60),
            allow_unsecured: false,
        }
    }
}

impl WorkerConfig {
    /// Checks the limits. The programs need to exist only when a function uses them.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a limit within which no worker could run.
    pub fn validate(&self) -> Result<()> {
        if self.memory_limit < MEMORY_LIMIT_MIN {
            return Err(Error::invalid(format!("functions.memory_limit must be at least {MEMORY_LIMIT_MIN}")));
        }
        if self.start_timeout.min(self.call_timeout) < TimeSpan::secs(1) {
            return Err(Error::invalid("functions.start_timeout and functions.call_timeout must be at least 1s"));
        }
        Ok(())
    }
}
