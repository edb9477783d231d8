//! Services that are for nodes of the cluster only.

use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};
use weir_net::{Peer, Whom};

use crate::to_status;

/// A service that refuses others than [`Whom`], before it reads anything of their calls.
pub type Only<S> = InterceptedService<S, Callers>;

/// Who may call.
#[derive(Clone, Debug)]
pub struct Callers(Whom);

/// Keeps a service for `whom`.
pub fn only<S>(whom: Whom, service: S) -> Only<S> {
    InterceptedService::new(service, Callers(whom))
}

impl Interceptor for Callers {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        Peer::of(request.extensions()).and_then(|peer| peer.require(&self.0)).map_err(|error| to_status(&error))?;
        Ok(request)
    }
}
