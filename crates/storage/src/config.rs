//! The endpoints and credentials of object stores.
//!
//! Invariant: only the configuration of the process can refer to the environment, to files or to the machine's identity.
//! The options of a table are taken literally, but an admin can lend it an [identity](crate::CloudIdentity).

use std::fmt;
use std::path::PathBuf;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use weir_net::outbound::Proxy;
use weir_types::location::Provider;
use weir_types::{Code, Error, Result};

use crate::profiles;

static PROCESS: RwLock<Option<StorageConfig>> = RwLock::new(None);

/// Explains when a table has other credentials than its own.
pub(crate) const BORROWING_HINT: &str = "A table without an endpoint or keys of its own uses the variables with which a local \
    cluster was started, or the identity that access.cloud_identities gives its namespace.";

/// How a process reaches object stores. A credential of the form `file:PATH` is read from that file for every request.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// The URL of an S3-compatible server.
    pub s3_endpoint: Option<String>,
    /// The region of the S3 buckets.
    pub s3_region: Option<String>,
    /// The S3 access key id.
    pub s3_access_key: Option<String>,
    /// The S3 secret access key.
    pub s3_secret_key: Option<String>,
    /// The session token of temporary S3 credentials.
    pub s3_session_token: Option<String>,
    /// Whether the bucket is part of the path instead of the host name. The default is true if there is an endpoint.
    pub s3_path_style: Option<bool>,
    /// The server-side encryption of new S3 objects: `AES256`, `aws:kms` or `aws:kms:dsse`.
    pub s3_server_side_encryption: Option<String>,
    /// The KMS key that encrypts new S3 objects.
    pub s3_sse_kms_key_id: Option<String>,
    /// The checksum that S3 verifies and stores for each upload: `SHA256` or `CRC64NVME`.
    pub s3_checksum_algorithm: Option<String>,
    /// The URL of the Azure blob service.
    pub azure_endpoint: Option<String>,
    /// The Azure storage account.
    pub azure_account: Option<String>,
    /// The key of the Azure storage account.
    pub azure_account_key: Option<String>,
    /// An Azure shared access signature.
    pub azure_sas_token: Option<String>,
    /// The URL of Google Cloud Storage.
    pub gcs_endpoint: Option<String>,
    /// The JSON key of a Google service account.
    pub gcs_service_account_key: Option<String>,
    /// A PEM file with certificates that are trusted in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The URL of an HTTP proxy for all object stores, including those of tables.
    pub proxy: Option<String>,
    /// The comma-separated domains and addresses that are reached without the proxy.
    pub no_proxy: Option<String>,
    /// Whether the machine's cloud identity is used where there are no credentials.
    pub machine_identity: bool,
}

/// Sets the configuration that [`Storage::process`](crate::Storage::process) uses.
pub fn configure(config: &StorageConfig) {
    *PROCESS.write() = Some(config.clone());
}

impl StorageConfig {
    /// Rejects an endpoint with a path. A server would take that path for the bucket and the start of each object's name,
    /// which leads out of a namespace's roots. An Azure emulator expects the account there.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`, which names the option.
    pub fn check_endpoints(&self) -> Result<()> {
        for (option, endpoint, account) in [
            ("s3.endpoint", &self.s3_endpoint, None),
            ("gcs.endpoint", &self.gcs_endpoint, None),
            ("azure.endpoint", &self.azure_endpoint, self.azure_account.as_deref()),
        ] {
            let path = endpoint.as_deref().and_then(|url| url.trim_end_matches('/').splitn(4, '/').nth(3));
            if path.is_some() && path != account {
                let message = format!("option '{option}' cannot contain a path in a namespace with root directories");
                return Err(Error::new(Code::PermissionDenied, message).with_hint(
                    "Use the form http[s]://HOST[:PORT]. An Azure endpoint may end with the value of 'azure.account'.",
                ));
            }
        }
        Ok(())
    }

    /// Returns the configuration of the process, completed from the environment and from files.
    pub(crate) fn of_process(provider: Provider) -> Result<Self> {
        Self::configured().resolve(provider, variable)
    }

    /// Returns the configuration of the process as it was given.
    pub(crate) fn configured() -> Self {
        PROCESS.read().clone().unwrap_or_default()
    }

    /// Takes the settings that describe the network, and not a store, from `process`.
    pub(crate) fn with_network_of(self, process: &Self) -> Self {
        Self {
            ca_file: process.ca_file.clone(),
            proxy: process.proxy.clone(),
            no_proxy: process.no_proxy.clone(),
            ..self
        }
    }

    /// Returns the proxy for a provider. That of the environment serves only public clouds, because an endpoint is
    /// usually in the local network.
    pub(crate) fn proxy(&self, provider: Provider, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Proxy>> {
        let either_case = |name: &str| variable(&name.to_ascii_lowercase()).or_else(|| variable(name));
        let url = match &self.proxy {
            None if self.endpoint(provider).is_none() => either_case("HTTPS_PROXY"),
            configured => configured.clone(),
        };
        let bypassed = self.no_proxy.clone().or_else(|| either_case("NO_PROXY")).unwrap_or_default();
        url.filter(|url| !url.is_empty()).map(|url| Ok(url.parse::<Proxy>()?.bypassing(&bypassed))).transpose()
    }

    pub(crate) fn endpoint(&self, provider: Provider) -> Option<&str> {
        match provider {
            Provider::S3 => self.s3_endpoint.as_deref(),
            Provider::Azure => self.azure_endpoint.as_deref(),
            Provider::Gcs => self.gcs_endpoint.as_deref(),
        }
    }

    /// Reads the options of a table. Options that do not concern storage are ignored.
    pub fn from_options<'a>(options: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut config = Self::default();
        for (key, value) in options {
            let value = value.trim();
            let text = Some(value.to_owned());
            match key {
                "s3.endpoint" => config.s3_endpoint = text,
                "s3.region" => config.s3_region = text,
                "s3.access-key" => config.s3_access_key = text,
                "s3.secret-key" => config.s3_secret_key = text,
                "s3.session-token" => config.s3_session_token = text,
                "s3.server-side-encryption" => config.s3_server_side_encryption = text,
                "s3.sse-kms-key-id" => config.s3_sse_kms_key_id = text,
                "s3.checksum-algorithm" => config.s3_checksum_algorithm = text,
                "azure.endpoint" => config.azure_endpoint = text,
                "azure.account" => config.azure_account = text,
                "azure.account-key" => config.azure_account_key = text,
                "azure.sas-token" => config.azure_sas_token = text,
                "gcs.endpoint" => config.gcs_endpoint = text,
                "gcs.service-account-key" => config.gcs_service_account_key = text,
                "s3.path-style-access" | "s3.path.style.access" => {
                    config.s3_path_style = Some(value.eq_ignore_ascii_case("true"))
                }
                _ => {}
            }
        }
        config
    }

    pub(crate) fn has_credentials(&self, provider: Provider) -> bool {
        match provider {
            Provider::S3 => self.s3_access_key.is_some() || self.s3_secret_key.is_some(),
            Provider::Azure => self.azure_account_key.is_some() || self.azure_sas_token.is_some(),
            Provider::Gcs => self.gcs_service_account_key.is_some(),
        }
    }

    /// Rejects unsigned writes to a public cloud. If the user has only forgotten the endpoint, they would send the data
    /// to a stranger's bucket of the same name.
    pub(crate) fn check_writable(&self, provider: Provider) -> Result<()> {
        let options = match provider {
            Provider::S3 => "'s3.access-key' and 's3.secret-key', or 's3.endpoint'",
            Provider::Azure => "'azure.account-key', 'azure.sas-token' or 'azure.endpoint'",
            Provider::Gcs => "'gcs.service-account-key' or 'gcs.endpoint'",
        };
        if self.endpoint(provider).is_some() || self.machine_identity || self.has_credentials(provider) {
            return Ok(());
        }
        Err(Error::new(Code::Unauthenticated, "a table without credentials cannot be written to the default endpoint")
            .with_hint(format!("Set {options}. {BORROWING_HINT}")))
    }

    pub(crate) fn check_credentials(&self, provider: Provider) -> Result<()> {
        if self.has_credentials(provider) || self.machine_identity { Ok(()) } else { Err(no_credentials(provider)) }
    }

    /// Like [`StorageConfig::complete`], but requires credentials.
    pub(crate) fn resolve(self, provider: Provider, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let config = self.complete(provider, variable)?;
        config.check_credentials(provider).map(|()| config)
    }

    /// Fills an unset S3 endpoint and region from environment variables.
    pub(crate) fn complete_s3_location(&mut self, variable: &impl Fn(&str) -> Option<String>) {
        let first = |names: &[&str]| names.iter().find_map(|name| variable(name));
        self.s3_endpoint = self.s3_endpoint.take().or_else(|| first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        self.s3_region = self.s3_region.take().or_else(|| first(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
    }

    /// Fills unset keys from environment variables, and reads the credentials that are in files.
    pub(crate) fn complete(mut self, provider: Provider, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let first = |names: &[&str]| names.iter().find_map(|name| variable(name));
        self.complete_s3_location(&variable);
        self.s3_server_side_encryption =
            self.s3_server_side_encryption.or_else(|| variable("AWS_SERVER_SIDE_ENCRYPTION"));
        self.s3_sse_kms_key_id = self.s3_sse_kms_key_id.or_else(|| variable("AWS_SSE_KMS_KEY_ID"));
        self.azure_endpoint = self.azure_endpoint.or_else(|| variable("AZURE_STORAGE_ENDPOINT"));
        self.azure_account =
            self.azure_account.or_else(|| first(&["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"]));
        // The parts of a credential belong together, so they all come from one source.
        if !self.has_credentials(provider) {
            self.s3_access_key = variable("AWS_ACCESS_KEY_ID");
            self.s3_secret_key = variable("AWS_SECRET_ACCESS_KEY");
            self.s3_session_token = variable("AWS_SESSION_TOKEN");
            self.azure_account_key = first(&["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY"]);
            self.azure_sas_token = variable("AZURE_STORAGE_SAS_TOKEN");
            self.gcs_service_account_key =
                variable("GOOGLE_APPLICATION_CREDENTIALS").map(|path| format!("file:{path}"));
        }
        if provider == Provider::S3
            && !self.has_credentials(provider)
            && !self.machine_identity
            && let Some(profile) = variable("AWS_PROFILE")
        {
            profiles::apply(&profile, &mut self, &variable)?;
        }
        let credentials = match provider {
            Provider::S3 => vec![&mut self.s3_access_key, &mut self.s3_secret_key, &mut self.s3_session_token],
            Provider::Azure => vec![&mut self.azure_account_key, &mut self.azure_sas_token],
            Provider::Gcs => vec![&mut self.gcs_service_account_key],
        };
        for credential in credentials.into_iter().flatten() {
            if let Some(path) = credential.strip_prefix("file:") {
                let text = std::fs::read_to_string(path)
                    .map_err(|error| Error::io(format!("could not read the credential in {path}"), &error))?;
                *credential = text.trim().to_owned();
            }
        }
        Ok(self)
    }
}

/// Returns an environment variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn no_credentials(provider: Provider) -> Error {
    let variables = match provider {
        Provider::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        Provider::Azure => "AZURE_STORAGE_ACCOUNT_KEY",
        Provider::Gcs => "GOOGLE_APPLICATION_CREDENTIALS",
    };
    Error::new(Code::Unauthenticated, "there are no credentials for the object store")
        .with_hint(format!("Set {variables}, or the keys in the section [object_storage] of a server's configuration."))
}

/// Omits the credentials.
impl fmt::Debug for StorageConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StorageConfig").field("machine_identity", &self.machine_identity).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_without_credentials_uses_its_identity_only_if_that_is_enabled() {
        for provider in [Provider::S3, Provider::Azure, Provider::Gcs] {
            assert_eq!(StorageConfig::default().resolve(provider, |_| None).unwrap_err().code, Code::Unauthenticated);
            StorageConfig { machine_identity: true, ..Default::default() }.resolve(provider, |_| None).unwrap();
        }
    }

    #[test]
    fn the_proxy_of_the_environment_serves_only_public_clouds() {
        let has_proxy = |config: StorageConfig| {
            config
                .proxy(Provider::S3, |name| (name == "HTTPS_PROXY").then(|| "proxy:3128".to_owned()))
                .unwrap()
                .is_some()
        };
        let private = StorageConfig::from_options([("s3.endpoint", "http://minio")]);
        assert!(has_proxy(StorageConfig::default()) && !has_proxy(private.clone()));
        assert!(has_proxy(StorageConfig { proxy: Some("proxy:8080".to_owned()), ..private }));
        assert!(!has_proxy(StorageConfig { proxy: Some(String::new()), ..StorageConfig::default() }));
    }

    #[test]
    fn configured_keys_are_not_mixed_with_those_of_the_environment() {
        let resolve = |config: StorageConfig| config.resolve(Provider::S3, |name| Some(name.to_owned())).unwrap();
        assert_eq!(resolve(StorageConfig::default()).s3_session_token.unwrap(), "AWS_SESSION_TOKEN");
        let config = resolve(StorageConfig::from_options([("s3.access-key", "a"), ("s3.secret-key", "sesame")]));
        assert_eq!(config.s3_session_token, None);
        assert!(!format!("{config:?}").contains("sesame"));
    }
}
