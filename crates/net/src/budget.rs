//! Limits the total size of the requests that a service buffers, so that many concurrent large requests cannot exhaust
//! memory.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::StreamExt;
use hyper::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use crate::limits::{OriginLimits, OriginPermit};
use crate::peer::Peer;

/// A wrapper for a service with unary requests. A request's bytes count against the budget from arrival until they are
/// decoded.
#[derive(Clone, Debug)]
pub struct Budgeted<S> {
    inner: S,
    bytes: OriginLimits,
}

impl<S> Budgeted<S> {
    /// Wraps a service so that it rejects requests once it holds `bytes_max` bytes in total, or a quarter of that from
    /// one origin.
    pub fn new(inner: S, bytes_max: usize) -> Self {
        Self { inner, bytes: OriginLimits::new(bytes_max, bytes_max / 4) }
    }
}

impl<S: NamedService> NamedService for Budgeted<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Budgeted<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> S::Future {
        let mut held: Option<OriginPermit> =
            request.extensions().get::<Peer>().and_then(|peer| self.bytes.take(peer, 0));
        self.inner.call(request.map(|body| {
            let chunks = axum::body::Body::new(body).into_data_stream().map(move |chunk| {
                let chunk = chunk.map_err(|error| Status::from_error(error.into_inner()))?;
                match held.as_mut().is_some_and(|held| held.grow(chunk.len())) {
                    true => Ok(chunk),
                    false => {
                        Err(Status::resource_exhausted("too many large requests are in flight; try again in a moment"))
                    }
                }
            });
            Body::new(axum::body::Body::from_stream(chunks))
        }))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Bytes;

    use super::*;

    #[tokio::test]
    async fn bytes_are_charged_until_their_request_is_dropped() {
        let echo = tower::service_fn(async |request: Request<Body>| Ok(Response::new(request.into_body())));
        let mut service = Budgeted::new(echo, 40);
        let mut send = async |address: &str| {
            let mut request = Request::new(Body::new(axum::body::Body::from(Bytes::from_static(b"six by"))));
            let peer = Peer {
                address: address.parse().unwrap(),
                secured: true,
                tls: true,
                node: None,
                os_user: None,
                lifetime: Default::default(),
            };
            request.extensions_mut().insert(peer);
            let mut body = axum::body::Body::new(service.call(request).await.unwrap().into_body()).into_data_stream();
            let read = body.next().await.unwrap();
            read.map(|_| body).map_err(|error| Status::from_error(error.into()).code())
        };
        let first = send("192.0.2.1:1").await.unwrap();
        assert_eq!(send("192.0.2.1:2").await.unwrap_err(), tonic::Code::ResourceExhausted);
        assert!(send("192.0.2.2:1").await.is_ok());
        drop(first);
        assert!(send("192.0.2.1:2").await.is_ok());
    }
}
