//! Finds the tables that could use a [cloud identity](CloudIdentity), and passes its keys to Kafka clients.

use weir_connector_kinds::iceberg;
use weir_kafka_client::config::{AwsKeys, Config, MSK_IAM};
use weir_storage::CloudIdentity;
use weir_types::graph::ConnectorSpec;
use weir_types::location::is_object_url;

use crate::bounds;

/// The purpose for which a table would use an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdentityUse {
    /// Access to a bucket, which the namespace's roots restrict.
    Bucket,
    /// A login to a server, which the namespace's allowed hosts restrict.
    Login,
    /// Both.
    BucketAndLogin,
}

/// Returns how a table would use an identity, or `None` if it has no use for one.
pub fn use_of(table: &ConnectorSpec) -> Option<IdentityUse> {
    if table.text("properties.sasl.mechanism").is_some_and(|mechanism| mechanism.trim().eq_ignore_ascii_case(MSK_IAM)) {
        return Some(IdentityUse::Login);
    }
    if table.kind.descriptor().catalog.is_some() {
        return Some(if iceberg::signs_requests(table) { IdentityUse::BucketAndLogin } else { IdentityUse::Bucket });
    }
    bounds::paths(table).any(|path| path.to_str().is_some_and(is_object_url)).then_some(IdentityUse::Bucket)
}

/// Lets a Kafka client sign its IAM logins with `identity`, unless it has keys of its own.
pub fn lend(identity: Option<CloudIdentity>, config: Config) -> Config {
    let Some(identity) = identity else { return config };
    config.with_aws_identity(move || {
        identity.aws_keys().map(|keys| AwsKeys { id: keys.id, secret: keys.secret, token: keys.token })
    })
}
