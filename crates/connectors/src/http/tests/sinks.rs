//! Tests of the sink, and of the login, redirects and retries that lookups share with it.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use bytes::Bytes;
use http::Response;
use serde_json::json;
use weir_connector_kinds::http::ASYNC_SINK;
use weir_dataflow::element::Batch;
use weir_testkit::http_service::HttpService;
use weir_testkit::kafka::{CA, CLIENT_CERTIFICATE, CLIENT_KEY};
use weir_types::connector::settings::HOSTS;
use weir_types::{Code, Result};

use super::{headers, lines};
use crate::http::client::requested_pause;
use crate::testing::{Table, barrier};

const SINGLE: (&str, &str) = ("http.sink.writer.request.mode", "single");
const SEQUENTIAL: (&str, &str) = ("sink.requests.max-inflight", "1");

/// Writes rows `(k, v)` whose `v` counts from 1 to a table with the key `k`, and takes a checkpoint.
async fn write(url: &str, options: &[(&str, &str)], keys: &[&str], ops: Option<Vec<u8>>) -> Result<()> {
    let values: ArrayRef = Arc::new(Int32Array::from_iter_values(1..=keys.len() as i32));
    let rows =
        RecordBatch::try_from_iter([("k", Arc::new(StringArray::from(keys.to_vec())) as _), ("v", values)]).unwrap();
    let options = [&[("url", url), ("sink.flush-buffer.timeout", "1 h")], options].concat();
    let table = Table { primary_key: vec![0], ..Table::new(ASYNC_SINK, &options, rows.schema().as_ref().clone()) };
    let mut sink = table.sink(1, 0)?;
    sink.write(&Batch { rows, ops: ops.map(Into::into) })?;
    sink.prepare(&barrier(1))?.await.map(drop)
}

#[tokio::test]
async fn a_retry_waits_as_asked_keeps_its_idempotency_key_and_is_not_overtaken() {
    let Some(service) = HttpService::start() else { return };
    service
        .set_rules(&json!([{"status": 429, "headers": {"Retry-After": "1"}, "times": 1}, {"status": 0, "times": 1}]));
    write(&service.url(), &[SINGLE], &["a", "a"], None).await.unwrap();
    assert_eq!(lines(&service), [1, 1, 1, 2].map(|v| format!(r#"POST / {{"k":"a","v":{v}}}"#)));
    let keys = headers(&service, "idempotency-key");
    assert_eq!(keys.iter().map(|key| *key == keys[0]).collect::<Vec<_>>(), [true, true, true, false]);
    let requests = service.requests();
    assert!(requests[1].seconds - requests[0].seconds >= 1.0);
}

#[tokio::test]
async fn a_key_in_base64_is_masked_in_a_response() {
    const KEY: &str = "abcd/efgh1234/ijkl+mn==";
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([{"status": 400, "body": format!("unknown key {KEY}")}]));
    let error = write(&service.url(), &[("http.sink.header.X-Key", KEY)], &["a"], None).await.unwrap_err();
    let said = format!("{error:?}");
    assert!(said.contains("unknown key") && !said.contains("efgh"), "{said}");
}

#[test]
fn retry_after_is_a_number_of_seconds_or_a_date() {
    for (text, seconds) in [
        ("7", Some(7)),
        ("Sun, 06 Nov 1994 08:49:37 GMT", Some(37)),
        ("Sun, 06 Nov 1994 08:00:00 GMT", Some(0)),
        ("99999999999999999999999", Some(3600)),
        ("-1", None),
        ("NaN", None),
    ] {
        let response = Response::builder().status(503).header("date", "Sun, 06 Nov 1994 08:49:00 GMT");
        let response = response.header("retry-after", text).body(Bytes::new()).unwrap();
        assert_eq!(requested_pause(&response), seconds.map(Duration::from_secs), "{text}");
    }
}

#[tokio::test]
async fn different_keys_are_sent_concurrently_up_to_the_limit() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([{"gate": 3}]));
    write(&service.url(), &[SINGLE, ("sink.requests.max-inflight", "3")], &["a", "a", "b", "c", "d", "e"], None)
        .await
        .unwrap();
    let requests = service.requests();
    let mut first: Vec<&str> = requests[..3].iter().map(|request| request.body.as_str()).collect();
    first.sort_unstable();
    assert_eq!(first, [r#"{"k":"a","v":1}"#, r#"{"k":"b","v":3}"#, r#"{"k":"c","v":4}"#]);
    assert_eq!((requests.len(), requests.iter().map(|request| request.in_flight).max()), (6, Some(3)));
}

#[tokio::test]
async fn a_batch_is_an_array_and_is_halved_if_it_is_too_large() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([{"match": "1,2", "status": 413}]));
    let options = [SEQUENTIAL, ("http.sink.request.batch.size", "3"), ("http.request.body-template", "{{v}}")];
    write(&service.url(), &options, &["a", "b", "c", "d"], None).await.unwrap();
    assert_eq!(lines(&service), ["POST / [1,2,3]", "POST / [1]", "POST / [2,3]", "POST / [4]"]);
}

#[tokio::test]
async fn changes_become_requests_for_the_resource_of_their_key() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([{"match": "DELETE", "status": 404}]));
    let options =
        [SINGLE, ("insert-method", "PUT"), ("http.sink.idempotency-key", "{{v}}"), ("http.sink.header.X-Key", "{{k}}")];
    write(&format!("{}/items/{{{{k}}}}", service.url()), &options, &["a/\n"; 3], Some(vec![1, 2, 3])).await.unwrap();
    assert_eq!(lines(&service), [r#"PUT /items/a%2F%0A {"k":"a/\n","v":2}"#, "DELETE /items/a%2F%0A"]);
    assert_eq!(headers(&service, "idempotency-key"), ["2", "3-delete"]);
    assert_eq!(headers(&service, "x-key"), ["a/%0A"; 2]);
}

#[tokio::test]
async fn a_checkpoint_fails_unless_the_rows_are_accepted_and_errors_hide_credentials() {
    let Some(service) = HttpService::start() else { return };
    let url = format!("{}/T0/sesame-in-the-path", service.url());
    let options = [("sink.max-retries", "1"), ("bearer-token", "sesame"), ("http.response.max-size", "40 b")];
    for (status, expected) in [
        (400, Code::MalformedRecord),
        (401, Code::Unauthenticated),
        (404, Code::InvalidArgument),
        (302, Code::FailedPrecondition),
        (503, Code::Unavailable),
        (0, Code::Unavailable),
    ] {
        service
            .set_rules(&json!([{"status": status, "headers": {"Location": "/"}, "body": "sesame-in-the-path sesame"}]));
        let error = write(&url, &options, &["a"], None).await.unwrap_err();
        assert_eq!(error.code, expected, "{status}");
        assert!(!format!("{error:?}").contains("sesame"), "{error:?}");
    }
    assert_eq!(headers(&service, "authorization"), ["Bearer sesame"; 8]);
    service.set_rules(&json!([{"body": "x".repeat(100)}]));
    write(&url, &options, &["a"], None).await.unwrap();
}

#[tokio::test]
async fn credentials_stay_with_their_origin_and_redirects_obey_the_host_policy() {
    let Some((own, other)) = HttpService::start_with_tls().zip(HttpService::start_with_tls()) else { return };
    own.set_rules(&json!([
        {"match": "POST /a", "status": 308, "headers": {"Location": "b"}},
        {"status": 307, "headers": {"Location": format!("{}/c", other.url())}},
    ]));
    let url = format!("{}/a", own.url());
    let files =
        [("ca", CA), ("certificate", CLIENT_CERTIFICATE), ("key", CLIENT_KEY)].map(|(name, text)| own.file(name, text));
    let options = [
        ("http.security.cert.server", files[0].as_str()),
        ("http.security.cert.client", &files[1]),
        ("http.security.key.client", &files[2]),
        ("http.sink.header.Authorization", "u:p"),
        ("http.sink.header.X-Api-Key", "sesame"),
    ];
    write(&url, &options, &["a"], None).await.unwrap();
    let seen = |service: &HttpService| {
        let certificates: Vec<bool> = service.requests().iter().map(|request| request.has_certificate).collect();
        json!([headers(service, "authorization"), headers(service, "x-api-key"), certificates])
    };
    assert_eq!(seen(&own), json!([["Basic dTpw", "Basic dTpw"], ["sesame", "sesame"], [true, true]]));
    assert_eq!(seen(&other), json!([[""], [""], [false]]));

    let own_address = own.url().replace("https://", "");
    for (option, code) in [
        ((HOSTS.key(), own_address.as_str()), Code::PermissionDenied),
        (("http.request.body-template", r#"{"routing_key": "sesame"}"#), Code::FailedPrecondition),
    ] {
        assert_eq!(write(&url, &[&options[..], &[option]].concat(), &["a"], None).await.unwrap_err().code, code);
    }
    assert_eq!(write(&url, &options[1..], &["a"], None).await.unwrap_err().code, Code::FailedPrecondition);
    assert_eq!(own.requests().len(), 6);
    assert_eq!(lines(&other), [r#"POST /c [{"k":"a","v":1}]"#]);
}

#[tokio::test]
async fn an_oauth_token_is_reused_until_it_is_rejected() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([
        {"match": "/token", "body": r#"{"access_token": "one", "expires_in": 3600}"#, "times": 1},
        {"match": "/token", "body": r#"{"access_token": "two"}"#},
        {"match": "\"v\":3", "status": 401, "times": 1},
    ]));
    let endpoint = format!("{}/token", service.url());
    let form = ("http.security.oidc.token.request", "grant_type=client_credentials");
    write(&service.url(), &[SINGLE, form, ("http.security.oidc.token.endpoint.url", &endpoint)], &["a"; 3], None)
        .await
        .unwrap();
    assert_eq!(headers(&service, "authorization"), ["", "Bearer one", "Bearer one", "Bearer one", "", "Bearer two"]);
    assert_eq!(lines(&service)[0], "POST /token grant_type=client_credentials");
}
