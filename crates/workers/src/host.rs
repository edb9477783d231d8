//! Prepares the files and the command line of a worker.

use std::path::Path;
use std::sync::Arc;

use weir_types::Result;
use weir_types::function::{FunctionDefinition, Language};

use crate::artifacts::ArtifactStore;
use crate::config::WorkerConfig;
use crate::exposure::Exposure;
use crate::identity::{Account, WorkerIdentity};
use crate::java::JavaInstaller;
use crate::process::WorkerProcess;
use crate::protocol::artifact_path;
use crate::python;
use crate::workspace::Workspace;

/// The resources that all workers of a server share.
#[derive(Debug)]
pub struct WorkerHost {
    pub(crate) config: WorkerConfig,
    exposure: Exposure,
    java: JavaInstaller,
}

impl WorkerHost {
    /// Creates a host. It starts no process until a function is used.
    pub fn new(config: WorkerConfig, exposure: Exposure) -> Arc<Self> {
        Arc::new(Self { config, exposure, java: JavaInstaller::default() })
    }
}

/// The work for which a worker is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Planning,
    Execution,
}

/// Starts the workers of one job or script.
#[derive(Clone, Debug)]
pub(crate) struct Launcher {
    pub(crate) host: Arc<WorkerHost>,
    pub(crate) checkpoint_root: String,
    pub(crate) identity: WorkerIdentity,
    pub(crate) purpose: Purpose,
    /// Whether the job's restart strategy applies to the exceptions of its functions.
    pub(crate) restarts_after_exceptions: bool,
}

impl Launcher {
    /// Starts a process that can load `function`. This blocks while artifacts are copied.
    pub(crate) fn launch(&self, function: &FunctionDefinition) -> Result<WorkerProcess> {
        let config = &self.host.config;
        self.host.exposure.check(config)?;
        let account = self.identity.user.as_deref().map(Account::look_up).transpose()?;
        let workspace = Workspace::new()?;
        let store = ArtifactStore::new(&self.checkpoint_root, &self.identity.namespace)?;
        for artifact in &function.artifacts {
            store.copy_to(&artifact.hash, &mut workspace.create(&artifact_path(artifact))?)?;
        }
        let command = match function.language {
            Language::Python => {
                python::install(&workspace, function.executable.as_deref().map_or(config.python.as_path(), Path::new))?
            }
            Language::Java => self.host.java.install(&workspace, config, self.purpose)?,
        };
        WorkerProcess::spawn(workspace, &command, account)
    }
}

/// Returns whether two functions can run in one process, which has a single search path.
pub(crate) fn can_share_process(left: &FunctionDefinition, right: &FunctionDefinition) -> bool {
    left.language == right.language && left.executable == right.executable && left.artifacts == right.artifacts
}
