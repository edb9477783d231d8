//! Who may come in, and what their jobs may touch.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_access::jwt::Issuer;
use weir_connector_control::bounds::Bounds;
use weir_types::access::Rights;
use weir_types::quota::check_namespace;
use weir_types::{Error, Result};

/// In a root: the name of whichever namespace it is used in.
const NAMESPACE: &str = "{namespace}";

/// Logins, paths and secrets; the same on each JobManager.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessConfig {
    /// A file with a token that makes an admin of whoever has it.
    pub admin_token_file: Option<PathBuf>,
    /// The directories below which all paths lie that people name: `DIR` for all namespaces, `NAMESPACE=DIR` for one; `{namespace}` in
    /// a directory stands for each one's own name. In a namespace without any, admins alone name paths.
    pub roots: Vec<String>,
    /// Where `'secret:NAME'` is looked for, as `<dir>/<namespace>/NAME`, on JobManagers and TaskManagers.
    pub secrets_dir: Option<PathBuf>,
    /// Logins by the tokens of an identity provider.
    pub oidc: OidcConfig,
}

/// The issuer whose JSON Web Tokens count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OidcConfig {
    /// What the claim `iss` must be; its keys are discovered at this URL.
    pub issuer: Option<String>,
    /// What the claim `aud` must be, or have.
    pub audience: Option<String>,
    /// A JSON Web Key Set, in place of discovery.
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
    /// Refuses what cannot be meant; `own` are the server's files and directories, which no job is to reach.
    pub(super) fn validate(&self, own: &[&Path]) -> Result<()> {
        if let Some(directory) = self.secrets_dir.as_ref().filter(|directory| !directory.is_absolute()) {
            return Err(Error::invalid(format!("access.secrets_dir {} is not absolute", directory.display())));
        }
        let secret = [&self.admin_token_file, &self.secrets_dir].into_iter().flatten().map(PathBuf::as_path);
        let own: Vec<PathBuf> = secret.chain(own.iter().copied()).flat_map(std::path::absolute).collect();
        for root in &self.roots {
            let (namespace, directory) = split(root);
            let is_plain = directory.starts_with('/') && !directory.contains('\n');
            if !is_plain || namespace.is_some_and(|namespace| check_namespace(namespace).is_err()) {
                return Err(Error::invalid(format!("access.roots has an invalid entry {root:?}"))
                    .with_hint("Write an absolute directory, or NAMESPACE=DIRECTORY."));
            }
            // Any name may be that of a namespace.
            let widest = Path::new(directory).ancestors().find(|above| !above.to_string_lossy().contains(NAMESPACE));
            let bounds = Bounds::new(widest.map(Path::to_owned));
            if let Some(reached) = own.iter().find(|path| bounds.resolve(path).is_ok()) {
                return Err(Error::invalid(format!("the root {directory} contains {}", reached.display()))
                    .with_hint("Jobs could read and write that path: use dedicated directories for access.roots."));
            }
        }
        self.oidc.issuer().map(drop)
    }

    /// The roots of a namespace.
    pub(crate) fn bounds(&self, namespace: &str) -> Bounds {
        let roots = self.roots.iter().map(|root| split(root)).filter(|(of, _)| of.is_none_or(|of| of == namespace));
        Bounds::new(roots.map(|(_, directory)| directory.replace(NAMESPACE, namespace).into()))
    }
}

/// The namespace that a root is for, if for one, and its directory.
fn split(root: &str) -> (Option<&str>, &str) {
    match root.split_once('=') {
        Some((namespace, directory)) if !root.starts_with('/') => (Some(namespace), directory),
        _ => (None, root),
    }
}

impl OidcConfig {
    /// The issuer, without its keys yet; none: there is none.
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
            // Names of groups may have the sign in them, as those of LDAP do.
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
    fn no_root_is_relative_or_holds_what_is_the_servers_own() {
        let own = [Path::new("/nowhere/weir/data")];
        for wrong in ["data", "a/b=/data", "shop=", "/", "/nowhere/weir", "shop=/nowhere", "/nowhere/{namespace}"] {
            assert!(with_roots(&[wrong]).validate(&own).is_err(), "{wrong}");
        }
        with_roots(&["/nowhere/weir/files/{namespace}"]).validate(&own).unwrap();
    }

    #[test]
    fn an_issuer_needs_an_audience_and_keys_that_nobody_can_swap_on_their_way() {
        let config = |issuer: &str, audience: Option<&str>| {
            let issuer = Some(issuer.to_owned());
            let audience = audience.map(str::to_owned);
            OidcConfig { issuer, audience, ..OidcConfig::default() }.issuer().is_ok()
        };
        assert!(config("https://issuer.invalid", Some("weir")) && config("http://127.0.0.1:1", Some("weir")));
        assert!(!config("https://issuer.invalid", None) && !config("http://issuer.invalid", Some("weir")));
    }
}
