//! The section `[security]` of a server's configuration, and what comes of it.

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::{Error, Result};

use crate::dial::Credentials;
use crate::name::{NodeName, Whom};
use crate::tls::{Files, Tls};

/// A server's certificates. Their files are read again when they change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Security {
    /// The certificates of the cluster's CA, in PEM; several while one replaces another.
    pub ca: Option<PathBuf>,
    /// This node's certificate, in PEM, followed by those between it and the CA.
    pub certificate: Option<PathBuf>,
    /// Its private key, unless that is in the certificate's file.
    pub key: Option<PathBuf>,
    /// Whether root and the user of this process are admins over loopback.
    pub trust_local_users: bool,
}

impl Default for Security {
    fn default() -> Self {
        Self { ca: None, certificate: None, key: None, trust_local_users: true }
    }
}

/// A node with its certificates.
#[derive(Clone, Debug)]
pub struct Secured {
    pub(crate) tls: Arc<Tls>,
    pub(crate) trusts_local_users: bool,
    name: NodeName,
}

impl Security {
    /// Whether there are certificates.
    pub fn is_on(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some() || self.key.is_some()
    }

    /// What people have to know of a server without certificates, which lets them do `what`.
    pub fn warning(&self, what: &str) -> Option<String> {
        (!self.is_on()).then(|| {
            format!(
                "not secured: anyone who can reach its ports, including any local user, can {what}, and nothing \
                 is encrypted; to secure it, run `weir certificates DIR`, which creates the files and prints \
                 the settings"
            )
        })
    }

    /// Reads the certificates of a server that is one of `whom`; none if none are configured.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if only some are, if they do not fit each other, or are another node's; `IO`.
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

    /// Makes this process that server: its dials show its certificate from now on. Without one, warns that everybody can do `what`.
    ///
    /// # Errors
    /// As [`Security::open`].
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
    /// The node that its certificate names.
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// What its dials prove themselves with.
    pub fn credentials(&self) -> Credentials {
        Credentials { tls: Some(self.tls.clone()), token: None, trusts_local_users: self.trusts_local_users }
    }
}
