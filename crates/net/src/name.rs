//! The node names used in certificates.

use std::fmt;
use std::str::FromStr;

use rustls::pki_types::CertificateDer;
use weir_types::ids::TaskManagerId;
use weir_types::{Error, Result};

/// The scheme of the URI subject alternative name that identifies a node, as in `weir://jobmanager/2`.
const SCHEME: &str = "weir://";

/// A node identity, as certified by the cluster's CA.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum NodeName {
    /// `jobmanager/2`: the member with this number.
    JobManager(u64),
    /// `taskmanager/tm-1`: the TaskManager with this id.
    TaskManager(String),
    /// `taskmanagers`: a TaskManager with any id. TaskManagers that are started on demand share such a certificate.
    AnyTaskManager,
    /// `store`.
    Store,
}

impl NodeName {
    pub(crate) fn uri(&self) -> String {
        format!("{SCHEME}{self}")
    }

    /// Extracts the node name from a certificate, or returns `None` unless it has exactly one. Does not verify the
    /// certificate.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
        let mut names = certificate.valid_uri_names().filter_map(|uri| uri.strip_prefix(SCHEME));
        let name = names.next()?.parse().ok()?;
        names.next().is_none().then_some(name)
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::JobManager(member) => write!(f, "jobmanager/{member}"),
            Self::TaskManager(id) => write!(f, "taskmanager/{id}"),
            Self::AnyTaskManager => f.write_str("taskmanagers"),
            Self::Store => f.write_str("store"),
        }
    }
}

impl FromStr for NodeName {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let name = match text.split_once('/') {
            None if text == "store" => Some(Self::Store),
            None if text == "taskmanagers" => Some(Self::AnyTaskManager),
            Some(("jobmanager", member)) => member.parse().ok().filter(|member| *member > 0).map(Self::JobManager),
            Some(("taskmanager", id)) => TaskManagerId::new(id).ok().map(|id| Self::TaskManager(id.to_string())),
            _ => None,
        };
        name.ok_or_else(|| {
            Error::invalid(format!("{text:?} is not a valid node name")).with_hint(
                "Use store, jobmanager/N (the JobManager's number), taskmanager/ID (the TaskManager's id), or \
                 taskmanagers for a certificate that all TaskManagers share.",
            )
        })
    }
}

/// The nodes that are acceptable at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whom {
    /// Any node of the cluster.
    Nodes,
    /// Any JobManager.
    JobManagers,
    /// Any TaskManager.
    TaskManagers,
    /// One specific node.
    Node(NodeName),
}

impl Whom {
    /// The stream store.
    pub const STORE: Self = Self::Node(NodeName::Store);

    /// Returns whether `node` is acceptable.
    pub fn includes(&self, node: &NodeName) -> bool {
        match self {
            Self::Nodes => true,
            Self::JobManagers => matches!(node, NodeName::JobManager(_)),
            Self::TaskManagers => matches!(node, NodeName::TaskManager(_) | NodeName::AnyTaskManager),
            Self::Node(NodeName::TaskManager(_)) if *node == NodeName::AnyTaskManager => true,
            Self::Node(name) => name == node,
        }
    }
}

impl From<NodeName> for Whom {
    fn from(name: NodeName) -> Self {
        Self::Node(name)
    }
}

impl fmt::Display for Whom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes => f.write_str("a node of the cluster"),
            Self::JobManagers => f.write_str("a JobManager"),
            Self::TaskManagers | Self::Node(NodeName::AnyTaskManager) => f.write_str("a TaskManager"),
            Self::Node(NodeName::JobManager(member)) => write!(f, "JobManager {member}"),
            Self::Node(NodeName::TaskManager(id)) => write!(f, "TaskManager {id}"),
            Self::Node(NodeName::Store) => f.write_str("the stream store"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_round_trip_and_invalid_ones_are_rejected() {
        for name in ["store", "jobmanager/2", "taskmanager/tm-1.a", "taskmanagers"] {
            assert_eq!(name.parse::<NodeName>().unwrap().to_string(), name);
        }
        for text in ["", "store/1", "jobmanager", "jobmanager/0", "jobmanager/x", "taskmanager/", "taskmanager/../a"] {
            assert!(text.parse::<NodeName>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_shared_name_stands_for_every_task_manager_and_no_other_node() {
        let accepts = |name: &str| Whom::Node(name.parse().unwrap()).includes(&NodeName::AnyTaskManager);
        assert_eq!(
            ["taskmanager/a", "taskmanager/b", "jobmanager/1", "store"].map(accepts),
            [true, true, false, false]
        );
        assert!(Whom::TaskManagers.includes(&NodeName::AnyTaskManager));
        assert!(!Whom::JobManagers.includes(&NodeName::AnyTaskManager));
    }
}
