//! TLS setup for a local cluster. The CA is stored in the cluster's directory, and each process gets a new certificate
//! whenever it starts.

use std::path::{Path, PathBuf};

use weir_net::authority::{Authority, DAYS_DEFAULT, Layout};
use weir_net::{Credentials, NodeName};
use weir_types::Result;

use crate::cluster::file::ClusterFile;

/// Returns the settings that point a node to its security files.
pub(crate) fn settings(layout: &Layout, node: &NodeName) -> Vec<(&'static str, PathBuf)> {
    let mut settings = vec![("security.ca", layout.ca_of(node)), ("security.certificate", layout.certificate(node))];
    settings.extend(layout.admin_token_of(node).map(|token| ("access.admin_token_file", token)));
    settings
}

/// The CA of a cluster that is being started.
pub(crate) struct Certificates {
    layout: Layout,
    authority: Authority,
}

impl Certificates {
    /// Opens or creates the CA of the cluster in `dir`, and makes it the only CA that this process trusts. Returns
    /// `None` unless `secured` is set.
    ///
    /// # Errors
    /// See [`Authority::open`].
    pub(crate) fn open(dir: &Path, secured: bool) -> Result<Option<Self>> {
        if !secured {
            Credentials::NONE.install();
            return Ok(None);
        }
        let layout = ClusterFile::security(dir);
        let authority = Authority::open(&layout)?;
        Credentials::trusting(&layout.ca())?.install();
        Ok(Some(Self { layout, authority }))
    }

    /// Issues a certificate for `node`, and returns the command-line arguments that configure the node to use it.
    ///
    /// # Errors
    /// `IO`.
    pub(crate) fn arguments(&self, node: &NodeName) -> Result<Vec<String>> {
        self.authority.issue(node, &[], DAYS_DEFAULT)?;
        let set = |(key, path): (&str, PathBuf)| ["--set".to_owned(), format!("{key}={}", path.display())];
        Ok(settings(&self.layout, node).into_iter().flat_map(set).collect())
    }
}
