//! Tests the HTTP connectors against a scripted server.

mod lookups;
mod sinks;

use weir_testkit::http_service::HttpService;

/// Returns the method, the target and the body of each request.
fn lines(service: &HttpService) -> Vec<String> {
    let requests = service.requests().into_iter();
    requests
        .map(|request| format!("{} {} {}", request.method, request.target, request.body).trim_end().to_owned())
        .collect()
}

/// Returns a header of each request, or an empty string where it is missing.
fn headers(service: &HttpService, name: &str) -> Vec<String> {
    service.requests().iter().map(|request| request.headers.get(name).cloned().unwrap_or_default()).collect()
}
