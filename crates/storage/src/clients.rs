//! Builds and caches the client of each bucket.
//!
//! Invariant: unless the machine's identity is enabled, the library is always given a credential, even for unsigned
//! requests. Without one, it would search the machine and ask the cloud's metadata service.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::azure::{AzureAccessKey, AzureCredential, MicrosoftAzureBuilder, split_sas};
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use object_store::list::PaginatedListStore;
use object_store::multipart::MultipartStore;
use object_store::{ObjectStore, RetryConfig, StaticCredentialProvider};
use parking_lot::Mutex;
use weir_net::outbound::{HostPolicy, HttpUrl};
use weir_types::location::{Bucket, Provider};
use weir_types::{Error, Result};

use crate::StorageConfig;
use crate::config::variable;
use crate::regions::DEFAULT_REGION;
use crate::transport::Transport;

/// The cache is emptied at this size, so that the clients of replaced credentials do not accumulate.
const CLIENTS_MAX: usize = 128;

static CLIENTS: LazyLock<Mutex<HashMap<ClientKey, Arc<Client>>>> = LazyLock::new(Mutex::default);

/// The operations that all providers have.
pub(crate) trait BucketApi: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> BucketApi for T {}

pub(crate) struct Client {
    pub(crate) api: Arc<dyn BucketApi>,
    /// The source of the keys, if the bucket is in S3.
    pub(crate) aws_credentials: Option<AwsCredentialProvider>,
    /// Whether conditional writes have been found to work.
    pub(crate) is_probed: AtomicBool,
}

/// Everything that determines a client. Callers share connections only if all of it is equal.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct ClientKey {
    pub(crate) bucket: Bucket,
    pub(crate) config: StorageConfig,
    pub(crate) hosts: HostPolicy,
    pub(crate) timeout: Duration,
}

impl ClientKey {
    /// Returns the client. This sends no request.
    pub(crate) fn client(&self) -> Result<Arc<Client>> {
        if let Some(client) = CLIENTS.lock().get(self) {
            return Ok(Arc::clone(client));
        }
        // Metadata services have link-local addresses.
        let hosts = if self.uses_identity() { HostPolicy::parse(["*", "169.254.0.0/16"])? } else { self.hosts.clone() };
        let proxy = self.config.proxy(self.bucket.provider, variable)?;
        let transport = Transport::new(hosts, proxy, self.config.ca_file.as_deref(), self.timeout)?;
        let (aws_credentials, api): (_, Arc<dyn BucketApi>) = match self.bucket.provider {
            Provider::S3 => {
                let store = self.s3(transport)?;
                (Some(Arc::clone(store.credentials())), Arc::new(store))
            }
            Provider::Azure => (None, self.azure(transport)?),
            Provider::Gcs => (None, self.gcs(transport)?),
        };
        let mut clients = CLIENTS.lock();
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        Ok(Arc::clone(
            clients
                .entry(self.clone())
                .or_insert_with(|| Arc::new(Client { api, aws_credentials, is_probed: AtomicBool::new(false) })),
        ))
    }

    fn uses_identity(&self) -> bool {
        self.config.machine_identity && !self.config.has_credentials(self.bucket.provider)
    }

    fn s3(&self, transport: Transport) -> Result<AmazonS3> {
        let config = &self.config;
        if config.s3_access_key.is_some() != config.s3_secret_key.is_some() {
            return Err(self.invalid("the access key and the secret key must be set together"));
        }
        let mut in_headers = [&config.s3_access_key, &config.s3_session_token].into_iter().flatten();
        if !in_headers.all(|text| text.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(self.invalid("the access key or the session token has invalid characters"));
        }
        let mut builder = if self.uses_identity() {
            AmazonS3Builder::from_env()
        } else {
            let credential = AwsCredential {
                key_id: config.s3_access_key.clone().unwrap_or_default(),
                secret_key: config.s3_secret_key.clone().unwrap_or_default(),
                token: config.s3_session_token.clone(),
            };
            AmazonS3Builder::new()
                .with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
                .with_skip_signature(config.s3_access_key.is_none())
        };
        let name = &self.bucket.name;
        // A wildcard certificate does not cover a bucket name with dots.
        let is_path_style = config.s3_path_style.unwrap_or(config.s3_endpoint.is_some() || name.contains('.'));
        if let Some(endpoint) = &config.s3_endpoint {
            let url = self.endpoint(endpoint)?;
            if !is_path_style && url.host().parse::<std::net::IpAddr>().is_ok() {
                return Err(self.invalid("an endpoint that is an IP address requires path-style access"));
            }
            let separator = if is_path_style { "://".to_owned() } else { format!("://{name}.") };
            builder = builder.with_endpoint(url.to_string().trim_end_matches('/').replacen("://", &separator, 1));
        }
        if let Some(algorithm) = &config.s3_checksum_algorithm {
            let unknown = |_| self.invalid("the checksum algorithm must be SHA256 or CRC64NVME");
            builder = builder.with_checksum_algorithm(algorithm.parse().map_err(unknown)?);
        }
        let store = self
            .with_encryption(builder)?
            .with_bucket_name(name)
            .with_region(self.host_label("region", config.s3_region.as_deref().unwrap_or(DEFAULT_REGION))?)
            .with_virtual_hosted_style_request(!is_path_style)
            .with_disable_bulk_delete(true)
            .with_retry(no_retries())
            .with_http_connector(transport)
            .build();
        store.map_err(|error| self.invalid(&error.to_string()))
    }

    fn with_encryption(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder> {
        match (self.config.s3_server_side_encryption.as_deref(), &self.config.s3_sse_kms_key_id) {
            (None, None) => Ok(builder),
            (None | Some("aws:kms"), Some(key)) => Ok(builder.with_sse_kms_encryption(key)),
            (Some("aws:kms:dsse"), Some(key)) => Ok(builder.with_dsse_kms_encryption(key)),
            (Some(algorithm @ ("AES256" | "aws:kms" | "aws:kms:dsse")), None) => {
                // The library exposes this setting only by name.
                let setting = "aws_server_side_encryption".parse();
                Ok(builder.with_config(setting.map_err(|_| Error::internal("encryption is not available"))?, algorithm))
            }
            _ => Err(self.invalid("the encryption must be aws:kms, aws:kms:dsse, or AES256 without a KMS key")),
        }
    }

    fn azure(&self, transport: Transport) -> Result<Arc<dyn BucketApi>> {
        let config = &self.config;
        let account = match (&self.bucket.account, &config.azure_account) {
            (Some(named), Some(configured)) if named != configured => {
                return Err(self.invalid(&format!("they are for the storage account {configured}")));
            }
            (Some(account), _) | (_, Some(account)) => self.host_label("storage account", account)?,
            (None, None) => return Err(self.invalid("the storage account is not set")),
        };
        let mut builder = if self.uses_identity() {
            MicrosoftAzureBuilder::from_env()
        } else {
            let credential = match (&config.azure_account_key, &config.azure_sas_token) {
                (Some(key), _) => AzureAccessKey::try_new(key).map(AzureCredential::AccessKey).map_err(drop),
                (None, Some(token)) => split_sas(token).map(AzureCredential::SASToken).map_err(drop),
                (None, None) => Ok(AzureCredential::SASToken(Vec::new())),
            };
            let credential = credential.map_err(|_| self.invalid("the account key or the SAS token is malformed"))?;
            MicrosoftAzureBuilder::new().with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
        };
        if let Some(endpoint) = &config.azure_endpoint {
            builder = builder.with_endpoint(self.endpoint(endpoint)?.to_string().trim_end_matches('/').to_owned());
        }
        let store = builder
            .with_account(account)
            .with_container_name(&self.bucket.name)
            .with_retry(no_retries())
            .with_http_connector(transport)
            .build();
        Ok(Arc::new(store.map_err(|error| self.invalid(&error.to_string()))?))
    }

    fn gcs(&self, transport: Transport) -> Result<Arc<dyn BucketApi>> {
        let builder = GoogleCloudStorageBuilder::new().with_bucket_name(&self.bucket.name);
        let mut builder = match &self.config.gcs_service_account_key {
            Some(key) => builder.with_service_account_key(key),
            None if self.uses_identity() => builder,
            None => builder
                .with_credentials(Arc::new(StaticCredentialProvider::new(GcpCredential { bearer: String::new() })))
                .with_skip_signature(true),
        };
        if let Some(endpoint) = &self.config.gcs_endpoint {
            builder = builder.with_base_url(self.endpoint(endpoint)?.to_string().trim_end_matches('/'));
        }
        let store = builder.with_retry(no_retries()).with_http_connector(transport).build();
        // The library's message may quote the key.
        Ok(Arc::new(store.map_err(|_| self.invalid("the key is not the JSON key of a service account"))?))
    }

    fn endpoint(&self, text: &str) -> Result<HttpUrl> {
        text.parse().map_err(|_| self.invalid("the endpoint must have the form http[s]://HOST[:PORT]"))
    }

    /// Checks a setting that becomes part of a host name.
    fn host_label<'a>(&self, setting: &str, text: &'a str) -> Result<&'a str> {
        let is_valid =
            !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if is_valid { Ok(text) } else { Err(self.invalid(&format!("{text:?} is not a valid {setting}"))) }
    }

    fn invalid(&self, reason: &str) -> Error {
        Error::invalid(format!("the settings for {} are invalid: {reason}", self.bucket))
            .with_hint("The settings are listed in docs/operations/object-storage.md.")
    }
}

/// [`crate::requests`] retries instead of the library, to count the retries and to renew the credentials between them.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}
