//! Runs, retries and counts the requests to object stores.

use std::sync::{Arc, LazyLock, mpsc};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use metrics::counter;
use object_store::path::Path;
use tokio::runtime::{Builder, Runtime};
use weir_net::outbound::{HostPolicy, jittered};
use weir_types::location::{Bucket, ObjectUrl, Provider};
use weir_types::{Error, Result};

use crate::clients::{BucketApi, Client, ClientKey};
use crate::failure::Failure;
use crate::{StorageConfig, regions};

/// How long a request may make no progress.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The pauses before the retries. Each is shortened at random by up to a half.
const PAUSES_MS: [u64; 9] = [25, 50, 100, 200, 400, 800, 1600, 3200, 3200];
/// No retry but the first begins later than this after the request.
const RETRY_WITHIN: Duration = Duration::from_secs(60);

/// The operations that do not change a bucket.
const READ_OPERATIONS: [&str; 3] = ["head", "get", "list"];

static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let threads = thread::available_parallelism().map_or(2, |cores| cores.get().clamp(2, 8));
    Builder::new_multi_thread().worker_threads(threads).thread_name("object-store").enable_all().build()
});

/// Sends requests with one owner's credentials.
#[derive(Clone)]
pub(crate) struct Requester {
    /// Called for every try, so that renewed credentials take effect even within an upload.
    config: Arc<dyn Fn(Provider) -> Result<StorageConfig> + Send + Sync>,
    hosts: HostPolicy,
    pub(crate) timeout: Duration,
}

impl Requester {
    pub(crate) fn new(
        hosts: HostPolicy,
        config: impl Fn(Provider) -> Result<StorageConfig> + Send + Sync + 'static,
    ) -> Self {
        Self { config: Arc::new(config), hosts, timeout: TIMEOUT }
    }

    pub(crate) fn client(&self, bucket: &Bucket) -> Result<Arc<Client>> {
        self.client_key(bucket)?.client()
    }

    fn client_key(&self, bucket: &Bucket) -> Result<ClientKey> {
        let mut config = (self.config)(bucket.provider)?;
        regions::apply(bucket, &mut config);
        Ok(ClientKey { bucket: bucket.clone(), config, hosts: self.hosts.clone(), timeout: self.timeout })
    }

    pub(crate) fn check_writable(&self, bucket: &Bucket) -> Result<()> {
        (self.config)(bucket.provider)?.check_writable(bucket.provider)
    }

    /// Sends a request for `url`, and retries it after transient failures. A try whose response was lost may have taken
    /// effect, so the caller must allow for the store seeing the request twice.
    pub(crate) fn send<T, F>(
        &self,
        operation: &'static str,
        url: &ObjectUrl,
        request: impl FnOnce(Arc<dyn BucketApi>, Path) -> F + Clone,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let path = path_of(url)?;
        if !READ_OPERATIONS.contains(&operation) {
            self.check_writable(&url.bucket)?;
        }
        let started = Instant::now();
        let mut retries = 0;
        let mut is_redirected = false;
        loop {
            let key = self.client_key(&url.bucket)?;
            let client = key.client()?;
            counter!("weir_object_store_requests_total", "operation" => operation).increment(1);
            let failure = match run(request.clone()(Arc::clone(&client.api), path.clone()))? {
                Ok(response) => return Ok(response),
                Err(error) => Failure::from(error),
            };
            // A store that keeps naming other regions is not followed forever.
            if !is_redirected && failure.region().is_some_and(|region| regions::learn(&url.bucket, &key.config, region))
            {
                is_redirected = true;
                continue;
            }
            if matches!(failure.status(), Some(429 | 503)) {
                counter!("weir_object_store_throttled_total", "operation" => operation).increment(1);
            }
            let is_late = retries > 0 && started.elapsed() > RETRY_WITHIN;
            if !failure.is_transient() || is_late || retries == PAUSES_MS.len() {
                return Err(failure);
            }
            counter!("weir_object_store_retries_total", "operation" => operation).increment(1);
            tracing::debug!(operation, %url, %failure, "retrying a request to an object store");
            thread::sleep(jittered(Duration::from_millis(PAUSES_MS[retries])));
            retries += 1;
        }
    }
}

impl fmt::Debug for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requester").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

pub(crate) fn path_of(url: &ObjectUrl) -> Result<Path> {
    const KEY_BYTES_MAX: usize = 1024;
    if url.key.len() > KEY_BYTES_MAX {
        return Err(Error::invalid(format!("the key is longer than {KEY_BYTES_MAX} bytes")));
    }
    Path::parse(&url.key).map_err(|error| Error::invalid("the key is invalid").with_detail(error.to_string()))
}

/// Waits for a future. Unlike `block_on`, this also works on a thread of another runtime.
pub(crate) fn run<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Result<T> {
    let runtime =
        RUNTIME.as_ref().map_err(|error| Error::io("could not start the threads for object storage", error))?;
    let (sender, receiver) = mpsc::sync_channel(1);
    runtime.spawn(async move { sender.send(future.await).is_ok() });
    receiver.recv().map_err(|_| Error::internal("the request was interrupted"))
}

#[cfg(test)]
mod tests {
    use weir_types::Code;

    use super::*;
    use crate::Location;

    /// Passes a request through the checks. The request ignores its client, so nothing is sent in any case.
    fn admit(operation: &'static str, url: &str, options: &[(&str, &str)]) -> Result<(), Code> {
        let Location::Object(url) = Location::parse(url).unwrap() else { panic!("{url} is not a URL") };
        let config = StorageConfig::from_options(options.iter().copied());
        let requester = Requester::new(HostPolicy::default(), move |_| Ok(config.clone()));
        requester.send(operation, &url, |_, _| async { Ok(()) }).map_err(|failure| failure.code())
    }

    #[test]
    fn a_write_needs_credentials_or_an_explicit_endpoint() {
        for url in ["s3://lake/a", "az://lake/a", "gs://lake/a"] {
            for operation in ["put", "copy", "delete", "multipart"] {
                assert_eq!(admit(operation, url, &[]), Err(Code::Unauthenticated), "{operation} {url}");
            }
        }
        assert_eq!(admit("get", "s3://lake/a", &[]), Ok(()));
        assert_eq!(admit("put", "s3://lake/a", &[("s3.endpoint", "http://127.0.0.1:1")]), Ok(()));
        assert_eq!(admit("put", "s3://lake/a", &[("s3.access-key", "a"), ("s3.secret-key", "b")]), Ok(()));
    }
}
