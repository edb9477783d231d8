//! Rejects calls before they reach the store if they are addressed to a different store or come from a leader with a
//! stale term. An admitted command blocks commands of later terms until it has taken effect.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context as Wakeup, Poll};

use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::server::NamedService;
use weir_net::{Peer, Whom};
use weir_proto::to_status;
use weir_store_client::wire::{CLUSTER_HEADER, STORE_HEADER, TERM_HEADER};
use weir_types::ids::{ClusterId, Term};
use weir_types::{Error, Result};

use crate::store::Store;

/// A service wrapper that checks the store id and the leader term of each call.
#[derive(Clone)]
pub(crate) struct Admission<S> {
    inner: S,
    store: Store,
}

impl<S> Admission<S> {
    pub(crate) fn new(inner: S, store: Store) -> Self {
        Self { inner, store }
    }

    /// Rejects a call that is addressed to a different store.
    fn check_meant(&self, call: &Request<Body>) -> Result<()> {
        let meant = call.headers().get(STORE_HEADER).and_then(|value| value.to_str().ok());
        let (Some(here), Some(meant)) = (self.store.id(), meant) else { return Ok(()) };
        if self.store.answers_to(meant) {
            return Ok(());
        }
        let at = call.uri().authority().map(|address| format!(" at {address}")).unwrap_or_default();
        Err(Error::unavailable(format!("a different stream store is running{at}"))
            .with_detail(format!("its id is {here}, but the streams are in the store with id {meant}"))
            .with_hint(format!(
                "Start it with the original store's data directory, whose disk may not be mounted. If that \
                 directory is permanently lost, add the line {meant} to the file `id` in the running store's \
                 data directory and restart it: it then replaces the lost store, as if all streams there had \
                 been deleted."
            )))
    }
}

impl<S: NamedService> NamedService for Admission<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Admission<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = std::result::Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, wakeup: &mut Wakeup<'_>) -> Poll<std::result::Result<(), Infallible>> {
        self.inner.poll_ready(wakeup)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let leader = match self.check_meant(&request).and_then(|()| proved_leader(&request)) {
            // Calls that do not come from a leader need no term check.
            Ok(None) => return Box::pin(self.inner.call(request)),
            Ok(Some(leader)) => leader,
            Err(error) => return Box::pin(std::future::ready(Ok(refusal(&error)))),
        };
        let store = self.store.clone();
        let other = self.inner.clone();
        // Use the instance that was polled, because its clone may not be ready.
        let mut inner = std::mem::replace(&mut self.inner, other);
        Box::pin(async move {
            match store.terms().admit(&leader.0, leader.1).await {
                Ok(admitted) => {
                    // The command keeps running if the caller disconnects, so its admission guard must outlive the
                    // call.
                    let command = tokio::spawn(async move {
                        let answered = inner.call(request).await;
                        drop(admitted);
                        answered
                    });
                    command.await.unwrap_or_else(|error| {
                        Ok(refusal(&Error::internal("a leader's command failed").with_detail(error.to_string())))
                    })
                }
                Err(error) => Ok(refusal(&error)),
            }
        })
    }
}

/// Returns the cluster and term of a leader's call, and verifies that the peer is a JobManager. Otherwise any client
/// could fence the real leader by sending a higher term.
fn proved_leader(call: &Request<Body>) -> Result<Option<(ClusterId, Term)>> {
    let Some(leader) = leader(call.headers())? else { return Ok(None) };
    Peer::of(call.extensions())?.require(&Whom::JobManagers)?;
    Ok(Some(leader))
}

/// Parses the cluster and term headers. Returns `None` if the call has neither.
fn leader(headers: &HeaderMap) -> Result<Option<(ClusterId, Term)>> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (text(CLUSTER_HEADER), text(TERM_HEADER)) {
        (None, None) => Ok(None),
        (Some(cluster), Some(term)) => {
            let term = term.parse().map_err(|_| Error::invalid(format!("{term:?} is not a valid leader term")))?;
            Ok(Some((ClusterId::new(cluster)?, Term(term))))
        }
        _ => Err(Error::invalid("a leader must specify both its cluster and its term")),
    }
}

fn refusal(error: &Error) -> Response<Body> {
    let status: Status = to_status(error);
    status.into_http()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Notify;
    use weir_types::Code;

    use super::*;
    use crate::StoreConfig;

    /// A command that blocks until the test releases it.
    #[derive(Clone, Default)]
    struct Slow {
        begun: Arc<Notify>,
        may_end: Arc<Notify>,
    }

    impl Service<Request<Body>> for Slow {
        type Response = Response<Body>;
        type Error = Infallible;
        type Future = Pin<Box<dyn Future<Output = std::result::Result<Self::Response, Infallible>> + Send>>;

        fn poll_ready(&mut self, _: &mut Wakeup<'_>) -> Poll<std::result::Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Request<Body>) -> Self::Future {
            let Self { begun, may_end } = self.clone();
            Box::pin(async move {
                begun.notify_one();
                may_end.notified().await;
                Ok(Response::new(Body::empty()))
            })
        }
    }

    #[tokio::test]
    async fn abandoned_command_blocks_the_next_term_until_it_completes() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        let slow = Slow::default();
        let mut fenced = Admission::new(slow.clone(), store.clone());
        let mut request = Request::new(Body::empty());
        request.headers_mut().insert(CLUSTER_HEADER, "ours".parse().unwrap());
        request.headers_mut().insert(TERM_HEADER, "1".parse().unwrap());
        let address = ([127, 0, 0, 1], 1).into();
        request.extensions_mut().insert(Peer {
            address,
            secured: false,
            tls: false,
            node: None,
            os_user: None,
            lifetime: Default::default(),
        });
        let call = tokio::spawn(fenced.call(request));
        slow.begun.notified().await;
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
        assert!(store.terms().has_commands_under_way());
        slow.may_end.notify_one();
        let ours = ClusterId::new("ours").unwrap();
        store.terms().admit(&ours, Term(2)).await.unwrap();
        assert_eq!(store.terms().admit(&ours, Term(1)).await.unwrap_err().code, Code::Fenced);
    }
}
