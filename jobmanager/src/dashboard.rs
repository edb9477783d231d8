//! Serves the dashboard, whose files are compiled into the program.
//!
//! The files contain no data of the cluster, so they need no login. The pages fetch all data from the HTTP API.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use xxhash_rust::xxh3::xxh3_64;

/// Permits only this server's files and API, and makes the browser reject every attempt to parse a string as markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// A file of `jobmanager/dashboard`.
struct Asset {
    path: &'static str,
    content: &'static str,
}

macro_rules! assets {
    ($($path:literal,)*) => {
        &[$(Asset { path: $path, content: include_str!(concat!("../dashboard/", $path)) }),*]
    };
}

const ASSETS: &[Asset] = assets![
    "api/client.js",
    "api/polling.js",
    "api/resources.js",
    "components/action.js",
    "components/chart.js",
    "components/layout.js",
    "components/status.js",
    "components/table.js",
    "core/dom.js",
    "core/format.js",
    "core/redraw.js",
    "core/route.js",
    "core/theme.js",
    "index.html",
    "logo.svg",
    "main.js",
    "pages/job/actions.js",
    "pages/job/dataflow.js",
    "pages/job/graph-layout.js",
    "pages/job/graph.js",
    "pages/job/log.js",
    "pages/job/page.js",
    "pages/job/script.js",
    "pages/login.js",
    "pages/overview.js",
    "pages/quotas.js",
    "pages/snapshot/actions.js",
    "pages/snapshot/catalogue.js",
    "pages/snapshot/page.js",
    "pages/snapshot/phases.js",
    "pages/snapshot/reports.js",
    "pages/sql/completion.js",
    "pages/sql/csv.js",
    "pages/sql/editor.js",
    "pages/sql/execution.js",
    "pages/sql/page.js",
    "pages/sql/result-set.js",
    "pages/sql/tables.js",
    "pages/sql/tokens.js",
    "pages/streams.js",
    "pages/tables.js",
    "styles/base.css",
    "styles/components.css",
    "styles/diagrams.css",
];

/// Builds the routes: the page at `/`, and all other files below `/assets`.
pub(crate) fn router() -> Router {
    ASSETS.iter().fold(Router::new(), |router, asset| {
        let route = if asset.path == "index.html" { "/".to_owned() } else { format!("/assets/{}", asset.path) };
        router.route(&route, get(move |request: HeaderMap| std::future::ready(asset.respond(&request))))
    })
}

impl Asset {
    fn respond(&self, request: &HeaderMap) -> Response {
        let etag = format!("\"{:016x}\"", xxh3_64(self.content.as_bytes()));
        let headers = [
            (header::CONTENT_TYPE, self.content_type()),
            // Browsers revalidate every file, so that they never combine the modules of two releases.
            (header::CACHE_CONTROL, "no-cache"),
            (header::ETAG, etag.as_str()),
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "same-origin"),
        ];
        // The header is a list, and a compressing proxy marks its tags as weak.
        let cached = request.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
        if cached.is_some_and(|tags| tags.contains(&etag)) {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else {
            (headers, self.content).into_response()
        }
    }

    fn content_type(&self) -> &'static str {
        match self.path.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }
}
