//! What secures the processes of a local cluster: a CA in its directory, and a new certificate for each whenever it starts.

use std::path::{Path, PathBuf};

use weir_net::authority::{Authority, DAYS_DEFAULT, Layout};
use weir_net::{Credentials, NodeName};
use weir_types::Result;

use crate::cluster::file::ClusterFile;

/// The configuration keys that give a node its files.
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
    /// Opens or makes that of the cluster in `dir`, if it is to be `secured`. This process trusts it from now on, and no other.
    ///
    /// # Errors
    /// As [`Authority::open`].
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

    /// Issues a node's certificate; the arguments that give it to its process.
    ///
    /// # Errors
    /// `IO`.
    pub(crate) fn arguments(&self, node: &NodeName) -> Result<Vec<String>> {
        self.authority.issue(node, &[], DAYS_DEFAULT)?;
        let set = |(key, path): (&str, PathBuf)| ["--set".to_owned(), format!("{key}={}", path.display())];
        Ok(settings(&self.layout, node).into_iter().flat_map(set).collect())
    }
}
