//! Restricts gRPC services to the nodes of the cluster.

use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};
use weir_net::{Peer, Whom};

use crate::to_status;

/// A service that rejects callers that do not match [`Whom`], before it reads the request body.
pub type Only<S> = InterceptedService<S, Callers>;

/// The interceptor that checks the caller's identity.
#[derive(Clone, Debug)]
pub struct Callers(Whom);

/// Restricts a service to the callers that match `whom`.
pub fn only<S>(whom: Whom, service: S) -> Only<S> {
    InterceptedService::new(service, Callers(whom))
}

impl Interceptor for Callers {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        Peer::of(request.extensions()).and_then(|peer| peer.require(&self.0)).map_err(|error| to_status(&error))?;
        Ok(request)
    }
}
