//! Remembers the regions that S3 has reported for buckets that were addressed in another region.

use std::collections::HashMap;
use std::sync::LazyLock;

use parking_lot::Mutex;
use weir_types::location::{Bucket, Provider};

use crate::StorageConfig;

/// The region of requests if none is configured.
pub(crate) const DEFAULT_REGION: &str = "us-east-1";

/// The map is emptied at this size. A region is then discovered again.
const BUCKETS_MAX: usize = 1024;

/// An endpoint and the name of a bucket. A server can therefore only influence the requests to itself.
type BucketAddress = (Option<String>, String);

static DISCOVERED: LazyLock<Mutex<HashMap<BucketAddress, String>>> = LazyLock::new(Mutex::default);

/// Replaces the configured region with the discovered one, if there is one.
pub(crate) fn apply(bucket: &Bucket, config: &mut StorageConfig) {
    if bucket.provider == Provider::S3
        && let Some(region) = DISCOVERED.lock().get(&(config.s3_endpoint.clone(), bucket.name.clone()))
    {
        config.s3_region = Some(region.clone());
    }
}

/// Records the region that a request with `config` was told to use. Returns `false` if it has used that one already.
pub(crate) fn learn(bucket: &Bucket, config: &StorageConfig, region: &str) -> bool {
    if bucket.provider != Provider::S3 || config.s3_region.as_deref().unwrap_or(DEFAULT_REGION) == region {
        return false;
    }
    let mut discovered = DISCOVERED.lock();
    if discovered.len() >= BUCKETS_MAX {
        discovered.clear();
    }
    discovered.insert((config.s3_endpoint.clone(), bucket.name.clone()), region.to_owned());
    true
}
