//! The `[security]` section of a server's configuration, and the loading of its certificates.

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::{Error, Result};

use crate::dial::Credentials;
use crate::name::{NodeName, Whom};
use crate::tls::{Files, Tls};

/// A server's certificate settings. The files are reloaded when they change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Security {
    /// The PEM file with the cluster's CA certificate. It may hold several during a CA rotation.
    pub ca: Option<PathBuf>,
    /// The PEM file with this node's certificate, followed by any intermediate certificates.
    pub certificate: Option<PathBuf>,
    /// The file with the node's private key. Defaults to the certificate file.
    pub key: Option<PathBuf>,
    /// Whether root and the user of this process are admins over loopback.
    pub trust_local_users: bool,
}

impl Default for Security {
    fn default() -> Self {
        Self { ca: None, certificate: None, key: None, trust_local_users: true }
    }
}

/// A node's identity and loaded certificates.
#[derive(Clone, Debug)]
pub struct Secured {
    pub(crate) tls: Arc<Tls>,
    pub(crate) trusts_local_users: bool,
    name: NodeName,
}

impl Security {
    /// Returns whether any certificate setting is present.
    pub fn is_on(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some() || self.key.is_some()
    }

    /// Returns the warning for a server without certificates. `what` describes the actions that anyone can then
    /// perform.
    pub fn warning(&self, what: &str) -> Option<String> {
        (!self.is_on()).then(|| {
            format!(
                "not secured: anyone who can reach its ports, including any local user, can {what}, and nothing \
                 is encrypted; to secure it, run `weir certificates DIR`, which creates the files and prints \
                 the settings"
            )
        })
    }

    /// Loads the server's certificates and checks that they identify one of `whom`. Returns `None` if none are
    /// configured.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the settings are incomplete, the files do not match each other, or the certificate belongs
    /// to another node. `IO` if a file cannot be read.
    pub fn open(&self, whom: &Whom) -> Result<Option<Secured>> {
        let (ca, certificate) = match (&self.ca, &self.certificate) {
            (Some(ca), Some(certificate)) => (ca.clone(), certificate.clone()),
            _ if !self.is_on() => return Ok(None),
            _ => {
                return Err(Error::invalid("security.ca and security.certificate must be set together")
                    .with_hint("`weir certificates DIR` creates both files and prints the settings."));
            }
        };
        let key = self.key.clone().unwrap_or_else(|| certificate.clone());
        let tls = Tls::open(Files { ca, own: Some((certificate.clone(), key)) })?;
        match tls.current().name.clone() {
            Some(name) if whom.includes(&name) => {
                Ok(Some(Secured { tls: Arc::new(tls), trusts_local_users: self.trust_local_users, name }))
            }
            name => {
                let name = name.map_or_else(|| "nobody".to_owned(), |name| name.to_string());
                Err(Error::invalid(format!("this is {whom}, but its certificate was issued for {name}"))
                    .with_detail(format!("security.certificate is {}", certificate.display()))
                    .with_hint(
                        "Give each server the certificate issued for its own name; `weir certificates` creates \
                         them.",
                    ))
            }
        }
    }

    /// Loads the certificates and installs them as the credentials for this process's outgoing connections. Without
    /// certificates, logs a warning that anyone can do `what`.
    ///
    /// # Errors
    /// The same as [`Security::open`].
    pub fn install(&self, whom: &Whom, what: &str) -> Result<Option<Secured>> {
        let secured = self.open(whom)?;
        if let Some(secured) = &secured {
            secured.credentials().install();
            tracing::info!(node = %secured.name, "secured");
        }
        if let Some(warning) = self.warning(what) {
            tracing::warn!("{warning}");
        }
        Ok(secured)
    }
}

impl Secured {
    /// Returns the node name from the certificate.
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Returns the credentials for this node's outgoing connections.
    pub fn credentials(&self) -> Credentials {
        Credentials { tls: Some(self.tls.clone()), token: None, trusts_local_users: self.trusts_local_users }
    }
}
