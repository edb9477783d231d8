//! Test helpers: a CA in a temporary directory, and a server that reports its caller's identity.

use std::sync::{Arc, Mutex};

use axum::extract::Request;
use tempfile::TempDir;
use tonic::body::Body;
use tower::ServiceExt;
use weir_net::authority::{Authority, Layout};
use weir_net::{Channel, Credentials, Dial, Listener, Peer, Secured, Security, Whom, grpc};
use weir_types::Result;

pub(crate) struct Ca {
    pub(crate) layout: Layout,
    pub(crate) authority: Authority,
    _directory: TempDir,
}

impl Ca {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout(directory.path().join("security"));
        Self { authority: Authority::open(&layout).unwrap(), layout, _directory: directory }
    }

    pub(crate) fn issue(&self, node: &str) -> Security {
        let node = node.parse().unwrap();
        self.authority.issue(&node, &[], 1).unwrap();
        self.layout.security(&node)
    }

    pub(crate) fn node(&self, node: &str) -> Secured {
        open(&self.issue(node))
    }

    pub(crate) fn client(&self) -> Credentials {
        Credentials::trusting(&self.layout.ca()).unwrap()
    }
}

pub(crate) fn open(security: &Security) -> Secured {
    security.open(&Whom::Nodes).unwrap().unwrap()
}

/// The peer and the `authorization` header of a call, as the server saw them.
pub(crate) type Seen = (Peer, Option<String>);

pub(crate) struct Server {
    pub(crate) address: String,
    seen: Arc<Mutex<Option<Seen>>>,
}

impl Server {
    pub(crate) async fn start(secured: Option<&Secured>) -> Self {
        let listener = Listener::bind("rpc.address", "127.0.0.1:0", secured).await.unwrap();
        let server = Self { address: listener.address().unwrap().to_string(), seen: Arc::default() };
        let seen = server.seen.clone();
        let routes = axum::Router::new().fallback(async move |request: Request| {
            let token = request.headers().get("authorization").map(|token| token.to_str().unwrap().to_owned());
            *seen.lock().unwrap() = Some((Peer::of(request.extensions()).unwrap().clone(), token));
        });
        tokio::spawn(grpc::server().add_routes(routes.into()).serve_with_incoming(grpc::incoming(listener)));
        server
    }

    pub(crate) async fn dial(&self, whom: Whom, credentials: Credentials) -> Result<Channel> {
        Dial::new(whom, &self.address)?.credentials(credentials).connect().await
    }

    pub(crate) async fn call(&self, channel: &Channel) -> Seen {
        channel.clone().oneshot(Request::new(Body::empty())).await.unwrap();
        self.seen.lock().unwrap().take().unwrap()
    }

    pub(crate) async fn sees(&self, credentials: Credentials) -> Seen {
        self.call(&self.dial(Whom::Nodes, credentials).await.unwrap()).await
    }
}
