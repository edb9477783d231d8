//! The identities that an admin can lend to the tables of a namespace.
//!
//! Invariant: a borrowed identity is sent only to its own endpoint. A table that names an endpoint, an account or a
//! credential of its own borrows no credential.

use std::fmt;
use std::str::FromStr;

use weir_net::outbound::HostPolicy;
use weir_types::connector::settings::CLOUD_IDENTITY;
use weir_types::graph::ConnectorSpec;
use weir_types::location::{Bucket, Provider};
use weir_types::{Code, Error, Result};

use crate::requests::{Requester, run};
use crate::{StorageConfig, profiles};

/// A source of credentials on the servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloudIdentity {
    /// The settings with which the servers reach their snapshots.
    Servers,
    /// A profile in the shared AWS configuration files.
    Profile(String),
}

/// The keys with which requests to AWS are signed.
pub struct AwsKeys {
    /// The access key id.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of temporary keys.
    pub token: Option<String>,
}

impl CloudIdentity {
    /// Returns the identity that a table may use, if any.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the stored name is malformed.
    pub fn of(table: &ConnectorSpec) -> Result<Option<Self>> {
        table.text_setting(&CLOUD_IDENTITY).map(str::parse).transpose()
    }

    /// Returns the identity's current AWS keys. This call blocks.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` if there are none, and `UNAVAILABLE` if the machine's metadata service fails.
    pub fn aws_keys(&self) -> Result<AwsKeys> {
        let config = self.settings(Provider::S3, &StorageConfig::configured(), crate::config::variable)?;
        config.check_credentials(Provider::S3)?;
        // The library's providers belong to the client of a bucket. No request is sent to this one.
        let bucket = Bucket { provider: Provider::S3, name: "identity".to_owned(), account: None };
        let client = Requester::new(HostPolicy::default(), move |_| Ok(config.clone())).client(&bucket)?;
        let provider =
            client.aws_credentials.clone().ok_or_else(|| Error::internal("an S3 client has no credentials"))?;
        let keys = run(async move { provider.get_credential().await })?.map_err(|error| {
            Error::unavailable("could not obtain the keys of the machine's identity").with_detail(error.to_string())
        })?;
        Ok(AwsKeys { id: keys.key_id.clone(), secret: keys.secret_key.clone(), token: keys.token.clone() })
    }

    /// Returns the identity's settings, which may lack credentials.
    fn settings(
        &self,
        provider: Provider,
        process: &StorageConfig,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<StorageConfig> {
        let mut config = StorageConfig::default().with_network_of(process);
        match self {
            Self::Servers => process.clone().complete(provider, variable),
            Self::Profile(name) if provider == Provider::S3 => {
                profiles::apply(name, &mut config, &variable)?;
                Ok(config)
            }
            Self::Profile(_) => Ok(config),
        }
    }
}

/// Returns the settings of a table whose own options are `own`.
pub(crate) fn table_settings(
    mut own: StorageConfig,
    identity: Option<&CloudIdentity>,
    provider: Provider,
    process: &StorageConfig,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<StorageConfig> {
    let names_account = provider == Provider::Azure && own.azure_account.is_some();
    let is_self_sufficient = own.has_credentials(provider) || own.endpoint(provider).is_some() || names_account;
    let Some(identity) = identity.filter(|_| !is_self_sufficient) else {
        let mut ca_file = None;
        // Flink scripts name only their keys, and leave the endpoint to the cluster's configuration.
        if provider == Provider::S3 && own.s3_endpoint.is_none() && identity == Some(&CloudIdentity::Servers) {
            own.s3_endpoint.clone_from(&process.s3_endpoint);
            own.s3_region = own.s3_region.take().or_else(|| process.s3_region.clone());
            own.s3_path_style = own.s3_path_style.or(process.s3_path_style);
            own.complete_s3_location(&variable);
            ca_file.clone_from(&process.ca_file);
        }
        return Ok(StorageConfig { machine_identity: false, ca_file, ..own.with_network_of(process) });
    };
    let mut config = identity.settings(provider, process, variable)?;
    // A store that expects the bucket in the path would take the start of the key for it, which bypasses the roots.
    let expects_path_style =
        provider == Provider::S3 && config.s3_endpoint.is_some() && config.s3_path_style != Some(false);
    if expects_path_style && own.s3_path_style == Some(false) {
        return Err(Error::invalid("a table cannot disable path-style access to the endpoint of a cloud identity")
            .with_hint("Remove the option, or give the table its own endpoint and keys."));
    }
    config.s3_path_style = own.s3_path_style.or(config.s3_path_style);
    config.s3_region = own.s3_region.or(config.s3_region);
    config.s3_checksum_algorithm = own.s3_checksum_algorithm.or(config.s3_checksum_algorithm);
    if own.s3_server_side_encryption.is_some() || own.s3_sse_kms_key_id.is_some() {
        config.s3_server_side_encryption = own.s3_server_side_encryption;
        config.s3_sse_kms_key_id = own.s3_sse_kms_key_id;
    }
    Ok(config)
}

impl FromStr for CloudIdentity {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.strip_prefix("profile:") {
            Some(name) if !name.is_empty() => Ok(Self::Profile(name.to_owned())),
            None if text == "servers" => Ok(Self::Servers),
            _ => Err(Error::new(Code::InvalidArgument, format!("{text:?} is not a cloud identity"))
                .with_hint("Write servers or profile:NAME.")),
        }
    }
}

impl fmt::Display for CloudIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Servers => f.write_str("servers"),
            Self::Profile(name) => write!(f, "profile:{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_borrows_an_identity_only_together_with_its_endpoint() {
        let process = StorageConfig { machine_identity: true, ..StorageConfig::default() };
        let settings = |identity: Option<CloudIdentity>, options: &[(&str, &str)]| {
            let own = StorageConfig::from_options(options.iter().copied());
            let config = table_settings(own, identity.as_ref(), Provider::S3, &process, |name| Some(name.to_owned()));
            let config = config.unwrap();
            let [endpoint, key] = [config.s3_endpoint, config.s3_access_key].map(Option::unwrap_or_default);
            format!("{endpoint}, {key}, {}", config.machine_identity)
        };
        let servers = || Some(CloudIdentity::Servers);
        assert_eq!(settings(servers(), &[("s3.region", "r")]), "AWS_ENDPOINT_URL_S3, AWS_ACCESS_KEY_ID, true");
        assert_eq!(settings(servers(), &[("s3.endpoint", "mine")]), "mine, , false");
        assert_eq!(settings(servers(), &[("s3.access-key", "mine")]), "AWS_ENDPOINT_URL_S3, mine, false");
        assert_eq!(settings(None, &[("s3.access-key", "mine")]), ", mine, false");
        assert_eq!(settings(None, &[]), ", , false");
    }

    #[test]
    fn a_table_that_borrows_an_identity_keeps_its_addressing_style_or_is_rejected() {
        let path_style = |value: &str, servers: &[(&str, &str)]| {
            let own = StorageConfig::from_options([("s3.path.style.access", value)]);
            let process = StorageConfig::from_options(servers.iter().copied());
            let config = table_settings(own, Some(&CloudIdentity::Servers), Provider::S3, &process, |_| None);
            config.map(|config| config.s3_path_style).map_err(|error| error.code)
        };
        assert_eq!(path_style("true", &[]), Ok(Some(true)));
        assert_eq!(path_style("false", &[("s3.endpoint", "http://minio")]), Err(Code::InvalidArgument));
    }
}
