//! The settings of an IAM login to Amazon MSK.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use weir_types::{Code, Error, Result};

use super::Secret;

/// The name of the SASL mechanism.
pub const MSK_IAM: &str = "AWS_MSK_IAM";

/// The keys that sign a login.
#[derive(Clone)]
pub struct AwsKeys {
    /// The access key id.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of temporary keys.
    pub token: Option<String>,
}

/// Returns the current keys. It may block.
pub(crate) type KeySource = Arc<dyn Fn() -> Result<AwsKeys> + Send + Sync>;

/// An IAM login.
#[derive(Clone)]
pub(crate) struct IamLogin {
    /// `None` if the login module has no keys, and no identity has been supplied.
    pub(crate) keys: Option<KeySource>,
    /// Overrides the region in the broker's host name.
    pub(crate) region: Option<String>,
}

impl IamLogin {
    /// Reads the options of an `IAMLoginModule`.
    pub(super) fn from_module(mut options: BTreeMap<String, Secret>) -> Result<Self> {
        // Ignoring one of these would log in as another principal than the intended one.
        if let Some(option) = ["awsRoleArn", "awsProfileName"].into_iter().find(|name| options.contains_key(*name)) {
            return Err(Error::new(
                Code::Unsupported,
                format!("property 'sasl.jaas.config': {option} is not supported"),
            )
            .with_hint("Give awsAccessKeyId and awsSecretAccessKey, or use the cloud identity of the namespace."));
        }
        let mut take = |name: &str| options.remove(name).map(|Secret(value)| value);
        let keys = match (take("awsAccessKeyId"), take("awsSecretAccessKey")) {
            (Some(id), Some(secret)) => {
                let keys = AwsKeys { id, secret, token: take("awsSessionToken") };
                Some(Arc::new(move || Ok(keys.clone())) as KeySource)
            }
            (None, None) => None,
            _ => {
                return Err(Error::invalid(
                    "property 'sasl.jaas.config' must give both awsAccessKeyId and awsSecretAccessKey",
                ));
            }
        };
        Ok(Self { keys, region: take("awsRegion") })
    }
}

impl fmt::Debug for IamLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IamLogin").field("region", &self.region).finish_non_exhaustive()
    }
}
