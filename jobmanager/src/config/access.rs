//! The configuration of authentication, and of the paths and secrets that jobs may access.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_access::jwt::Issuer;
use weir_connector_control::bounds::Bounds;
use weir_net::outbound::HostPolicy;
use weir_storage::CloudIdentity;
use weir_types::access::Rights;
use weir_types::location::{Location, is_object_url};
use weir_types::quota::check_namespace;
use weir_types::{Error, Result};

/// The placeholder in a root that is replaced by the name of the namespace.
const NAMESPACE: &str = "{namespace}";

/// The settings for logins, paths and secrets. They must be the same on every JobManager.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessConfig {
    /// A file with a token that grants admin rights.
    pub admin_token_file: Option<PathBuf>,
    /// The directories that must contain all user-supplied paths: `DIR` applies to all namespaces, and `NAMESPACE=DIR`
    /// to one. `{namespace}` in a directory is replaced by the namespace's name. In a namespace without roots, only
    /// admins may use paths.
    pub roots: Vec<String>,
    /// The hosts that tables may connect to: `HOST` for all namespaces, or `NAMESPACE=HOST` for one. A namespace without
    /// entries may connect to any address that is not link-local.
    pub hosts: Vec<String>,
    /// The identity that tables without credentials use: `IDENTITY` for all namespaces, or `NAMESPACE=IDENTITY` for one. An
    /// identity is `servers` or `profile:NAME`.
    pub cloud_identities: Vec<String>,
    /// Whether the tables of admins use the servers' identity in a namespace that has none.
    pub admins_use_server_identity: bool,
    /// The directory of secrets on JobManagers and TaskManagers. `'secret:NAME'` is read from `<dir>/<namespace>/NAME`.
    pub secrets_dir: Option<PathBuf>,
    /// The operating system users that run Python and Java functions, as `NAMESPACE=USER`. In a namespace without an
    /// entry, only admins may use such functions, and they run as the server's user.
    pub function_users: Vec<String>,
    /// Authentication with tokens from an identity provider.
    pub oidc: OidcConfig,
}

/// The OIDC issuer whose JSON Web Tokens are accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OidcConfig {
    /// The required value of the `iss` claim, which is also the URL for key discovery.
    pub issuer: Option<String>,
    /// The value that the `aud` claim must equal or contain.
    pub audience: Option<String>,
    /// A file with a JSON Web Key Set, which is used instead of discovery.
    pub keys_file: Option<PathBuf>,
    /// The claim with the user's name.
    pub user_claim: String,
    /// The claim with roles, written as for `weir token create`.
    pub roles_claim: String,
    /// The claim with the user's groups.
    pub groups_claim: String,
    /// The roles of groups, each as `GROUP=ROLE`.
    pub groups: Vec<String>,
}

impl Default for OidcConfig {
    fn default() -> Self {
        Self {
            issuer: None,
            audience: None,
            keys_file: None,
            user_claim: "sub".to_owned(),
            roles_claim: "weir_roles".to_owned(),
            groups_claim: "groups".to_owned(),
            groups: Vec::new(),
        }
    }
}

impl AccessConfig {
    /// Validates the settings. `own` lists the server's files and directories, which must not be under any root.
    pub(super) fn validate(&self, own: &[&Path]) -> Result<()> {
        if let Some(directory) = self.secrets_dir.as_ref().filter(|directory| !directory.is_absolute()) {
            return Err(Error::invalid(format!("access.secrets_dir {} is not absolute", directory.display())));
        }
        let secret = [&self.admin_token_file, &self.secrets_dir].into_iter().flatten().map(PathBuf::as_path);
        let absolute = |path: &Path| {
            if path.to_str().is_some_and(is_object_url) { Ok(path.to_owned()) } else { std::path::absolute(path) }
        };
        let own: Vec<PathBuf> = secret.chain(own.iter().copied()).flat_map(absolute).collect();
        for root in &self.roots {
            let (namespace, directory) = split(root);
            let is_url = is_object_url(directory) && Location::parse(&directory.replace(NAMESPACE, "x")).is_ok();
            let is_plain = (is_url || directory.starts_with('/')) && !directory.contains('\n');
            if !is_plain || namespace.is_some_and(|namespace| check_namespace(namespace).is_err()) {
                return Err(Error::invalid(format!("access.roots has an invalid entry {root:?}"))
                    .with_hint("Write an absolute directory or the URL of a bucket, or NAMESPACE=DIRECTORY."));
            }
            // The placeholder can match any name, so check the nearest ancestor without it.
            let widest = Path::new(directory).ancestors().find(|above| !above.to_string_lossy().contains(NAMESPACE));
            let bounds = Bounds::new(widest.map(Path::to_owned));
            if let Some(reached) = own.iter().find(|path| bounds.resolve(path).is_ok()) {
                return Err(Error::invalid(format!("the root {directory} contains {}", reached.display()))
                    .with_hint("Jobs could read and write that path: use dedicated directories for access.roots."));
            }
        }
        for (namespace, host) in self.hosts.iter().map(|entry| split(entry)) {
            if let Some(namespace) = namespace
                && check_namespace(namespace).is_err()
            {
                return Err(Error::invalid(format!("access.hosts has an invalid namespace {namespace:?}"))
                    .with_hint("Write HOST or NAMESPACE=HOST."));
            }
            HostPolicy::parse([host])?;
        }
        let mut namespaces = BTreeSet::new();
        for entry in &self.cloud_identities {
            let (namespace, identity) = split(entry);
            let is_valid =
                identity.parse::<CloudIdentity>().is_ok() && namespace.is_none_or(|name| check_namespace(name).is_ok());
            if !is_valid || !namespaces.insert(namespace) {
                return Err(Error::invalid(format!(
                    "access.cloud_identities has an invalid or duplicate entry {entry:?}"
                ))
                .with_hint("Write NAMESPACE=servers or NAMESPACE=profile:NAME, once for each namespace."));
            }
        }
        for entry in &self.function_users {
            let is_valid = entry.split_once('=').is_some_and(|(namespace, user)| {
                check_namespace(namespace).is_ok() && !user.is_empty() && self.function_user(namespace) == Some(user)
            });
            if !is_valid {
                return Err(Error::invalid(format!(
                    "access.function_users has an invalid or duplicate entry {entry:?}"
                ))
                .with_hint("Write NAMESPACE=USER, once for each namespace."));
            }
        }
        self.oidc.issuer().map(drop)
    }

    /// Returns the operating system user that runs the functions of a namespace.
    pub(crate) fn function_user(&self, namespace: &str) -> Option<&str> {
        self.function_users.iter().find_map(|entry| entry.strip_prefix(namespace)?.strip_prefix('='))
    }

    /// Returns the identity that the tables of a namespace may use. Its own entry takes precedence over the common one.
    pub(crate) fn cloud_identity(&self, namespace: &str) -> Option<CloudIdentity> {
        let entries = self.cloud_identities.iter().map(|entry| split(entry));
        let (_, identity) =
            entries.filter(|(of, _)| of.is_none_or(|of| of == namespace)).max_by_key(|(of, _)| of.is_some())?;
        identity.parse().ok()
    }

    /// Returns the allowed hosts of a namespace, in the form that [`HostPolicy::of`] reads.
    pub(crate) fn hosts_of(&self, namespace: &str) -> String {
        let entries = self.hosts.iter().map(|entry| split(entry)).filter(|(of, _)| of.is_none_or(|of| of == namespace));
        entries.map(|(_, host)| host).collect::<Vec<_>>().join(" ")
    }

    /// Returns the path roots of a namespace.
    pub(crate) fn bounds(&self, namespace: &str) -> Bounds {
        let roots = self.roots.iter().map(|root| split(root)).filter(|(of, _)| of.is_none_or(|of| of == namespace));
        Bounds::new(roots.map(|(_, directory)| directory.replace(NAMESPACE, namespace).into()))
    }
}

/// Splits an entry of a list such as `roots` into its optional namespace and its value.
fn split(root: &str) -> (Option<&str>, &str) {
    match root.split_once('=') {
        Some((namespace, directory)) if !root.starts_with('/') && !is_object_url(root) => (Some(namespace), directory),
        _ => (None, root),
    }
}

impl OidcConfig {
    /// Returns the issuer with an empty key set, or `None` if OIDC is not configured.
    pub(crate) fn issuer(&self) -> Result<Option<Issuer>> {
        let (name, audience) = match (&self.issuer, &self.audience) {
            (None, None) if self.keys_file.is_none() => return Ok(None),
            (Some(name), Some(audience)) if !name.is_empty() && !audience.is_empty() => {
                (name.clone(), audience.clone())
            }
            _ => {
                return Err(Error::invalid("access.oidc needs both an issuer and an audience")
                    .with_hint("Without an audience, tokens issued for any other application would be accepted."));
            }
        };
        if self.keys_file.is_none() {
            crate::access::issuer::safe_url(&name)?;
        }
        let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for entry in &self.groups {
            // Split at the last `=`, because group names can contain one, as in LDAP.
            let (group, grant) = entry.rsplit_once('=').ok_or_else(|| {
                Error::invalid(format!("access.oidc.groups has an invalid entry {entry:?}"))
                    .with_hint("Write GROUP=ROLE.")
            })?;
            Rights::default().grant(grant)?;
            groups.entry(group.to_owned()).or_default().push(grant.to_owned());
        }
        let Self { user_claim, roles_claim, groups_claim, .. } = self.clone();
        Ok(Some(Issuer { name, audience, user_claim, roles_claim, groups_claim, groups, keys: Vec::new() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_roots(roots: &[&str]) -> AccessConfig {
        AccessConfig { roots: roots.iter().map(|root| (*root).to_owned()).collect(), ..AccessConfig::default() }
    }

    #[test]
    fn a_namespace_has_the_roots_of_all_and_its_own() {
        let config = with_roots(&["/all=x", "/each/{namespace}", "shop=/shop"]);
        assert_eq!(config.bounds("shop"), Bounds::new(["/all=x", "/each/shop", "/shop"].map(PathBuf::from)));
        assert_eq!(config.bounds("bank"), Bounds::new(["/all=x", "/each/bank"].map(PathBuf::from)));
    }

    #[test]
    fn roots_must_be_absolute_and_exclude_server_directories() {
        let own = [Path::new("/nowhere/weir/data")];
        for wrong in ["data", "a/b=/data", "shop=", "/", "/nowhere/weir", "shop=/nowhere", "/nowhere/{namespace}"] {
            assert!(with_roots(&[wrong]).validate(&own).is_err(), "{wrong}");
        }
        with_roots(&["/nowhere/weir/files/{namespace}"]).validate(&own).unwrap();
    }

    #[test]
    fn issuer_requires_an_audience_and_a_secure_url() {
        let config = |issuer: &str, audience: Option<&str>| {
            let issuer = Some(issuer.to_owned());
            let audience = audience.map(str::to_owned);
            OidcConfig { issuer, audience, ..OidcConfig::default() }.issuer().is_ok()
        };
        assert!(config("https://issuer.invalid", Some("weir")) && config("http://127.0.0.1:1", Some("weir")));
        assert!(!config("https://issuer.invalid", None) && !config("http://issuer.invalid", Some("weir")));
    }
}
