//! Tests of lookup tables, opened as the lookup joins of planned scripts open them.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use serde_json::json;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::lookup::{LookupClient, LookupContext};
use weir_dataflow::memory::MemoryBudget;
use weir_sql::{PlanContext, plan};
use weir_testkit::http_service::HttpService;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::{Code, Result};

use super::{headers, lines};
use crate::Connectors;
use crate::format::json_lines::JsonEncoder;
use crate::format::{Encode, Records};

const COLUMNS: &str = "k STRING NOT NULL, v INT";

/// Plans a lookup by `k` that reads all columns.
fn planned(columns: &str, options: &str) -> Result<JobGraph> {
    let script = format!(
        "CREATE TABLE s (id STRING, p AS PROCTIME()) WITH ('connector' = 'datagen');
         CREATE TABLE t ({columns}) WITH ('connector' = 'rest-lookup', {options});
         SELECT t.* FROM s JOIN t FOR SYSTEM_TIME AS OF s.p ON s.id = t.k;"
    );
    Ok(plan(&script, &PlanContext::default())?.graph.unwrap())
}

fn open(columns: &str, options: &str) -> Box<dyn LookupClient> {
    let spec = planned(columns, options).unwrap().operators.into_iter().find_map(|operator| match operator.spec {
        OperatorSpec::LookupJoin(spec) => Some(*spec),
        _ => None,
    });
    let context = LookupContext {
        spec: spec.unwrap(),
        io: tokio::runtime::Handle::current(),
        store_address: Default::default(),
        name: "test".to_owned(),
        warnings: Default::default(),
        space: MemoryBudget::unlimited().lookup_space("LookupJoin"),
    };
    Connectors.lookup_client(context).unwrap().unwrap()
}

/// Returns the sorted rows as JSON.
async fn fetch(client: &mut Box<dyn LookupClient>, keys: &[&str]) -> Result<Vec<String>> {
    let keys: ArrayRef = Arc::new(keys.iter().map(|key| (*key != "NULL").then_some(*key)).collect::<StringArray>());
    let rows = client.fetch(&[keys])?.await?;
    let mut records = Records::default();
    JsonEncoder::new(rows.schema_ref())?.encode(&rows, &mut records)?;
    let mut rows: Vec<String> = records.iter().map(|record| String::from_utf8_lossy(record).into_owned()).collect();
    rows.sort();
    Ok(rows)
}

#[tokio::test]
async fn objects_arrays_and_empty_responses_give_the_rows_of_their_key_and_are_cached() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([
        {"match": "k=object", "body": "{\n \"v\": 1\n}\n"},
        {"match": "k=array", "body": r#"[{"v": 2}, {"k": "array", "v": 3}, {"k": "object", "v": 4}, {"k": null, "v": 5}]"#},
        {"match": "k=none", "body": "[]"},
        {"match": "k=null", "body": "null"},
        {"match": "k=missing", "status": 404, "body": "<html>"},
    ]));
    let options = "'gid.connector.http.source.lookup.ignored-response-codes' = '404', 'lookup.cache' = 'PARTIAL',
                   'lookup.partial-cache.max-rows' = '99'";
    let mut client = open(COLUMNS, &format!("'url' = '{}', {options}", service.url()));
    for _ in 0..2 {
        let rows = fetch(&mut client, &["object", "array", "none", "null", "empty", "missing", "NULL", "object"]).await;
        assert_eq!(rows.unwrap(), [r#"{"k":"array","v":2}"#, r#"{"k":"array","v":3}"#, r#"{"k":"object","v":1}"#]);
        assert_eq!(service.requests().len(), 6);
    }
}

#[test]
fn a_key_that_is_not_sent_would_hide_failed_lookups() {
    let script = "CREATE TABLE s (id STRING, n INT, p AS PROCTIME()) WITH ('connector' = 'datagen');
        CREATE TABLE t (k STRING, v INT, code INT METADATA FROM 'http-status-code' VIRTUAL) WITH ('connector' = 'http',
            'url' = 'http://127.0.0.1:1/{{k}}', 'http.source.lookup.continue-on-error' = 'true');
        SELECT t.* FROM s LEFT JOIN t FOR SYSTEM_TIME AS OF s.p ON s.id = t.k AND s.n = t.v;";
    let error = plan(script, &PlanContext::default()).map(drop).unwrap_err();
    assert!(error.message.contains("the key v is not sent"), "{error}");
}

#[tokio::test]
async fn keys_are_sent_as_text_in_paths_queries_and_bodies() {
    let Some(service) = HttpService::start() else { return };
    let cases = [
        ("/a?b=c'", "GET /a?b=c&k=..%2F%22%26"),
        ("/{id}', 'gid.connector.http.request.url-map' = 'k:id'", "GET /..%2F%22%26"),
        ("', 'http.request.query-param-fields-with-key' = 'k:id'", "GET /?id=..%2F%22%26"),
        ("', 'lookup-method' = 'post'", r#"POST / {"k":"../\"&"}"#),
        (
            r#"', 'lookup-method' = 'PUT', 'http.request.body-template' = '[{{k}}, "<{{k}}>"]'"#,
            r#"PUT / ["../\"&", "<../\"&>"]"#,
        ),
    ];
    for (options, _) in cases {
        let options =
            format!("'http.source.lookup.header.Authorization' = 'Bearer b', 'url' = '{}{options}", service.url());
        fetch(&mut open(COLUMNS, &options), &["../\"&"]).await.unwrap();
    }
    assert_eq!(lines(&service), cases.map(|(_, line)| line));
    assert_eq!(headers(&service, "authorization"), ["Bearer b"; 5]);
}

#[tokio::test]
async fn a_failed_lookup_fails_the_job_or_yields_a_row_that_says_so_and_is_not_cached() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([
        {"match": "/(404)", "status": 404},
        {"match": "/(503)", "status": 503},
        {"match": "/closed", "status": 0},
        {"match": "/html", "body": "<html>"},
        {"match": "/large", "body": format!("{{}}{}", " ".repeat(99))},
        {"match": "/loop", "status": 302, "headers": {"Location": "/loop"}},
        {"match": "/slow", "gate": 99},
    ]));
    let options = format!(
        "'url' = '{}/{{{{k}}}}', 'lookup.max-retries' = '0', 'http.response.max-size' = '100 b', 'error-handling.mode' = 'ignore',
         'json.ignore-parse-errors' = 'true', 'lookup.cache' = 'PARTIAL', 'lookup.partial-cache.max-rows' = '99'",
        service.url()
    );
    let columns = format!(
        "{COLUMNS}, state STRING METADATA FROM 'http-completion-state', status INT METADATA FROM 'http-status-code'"
    );
    let mut failing = open(COLUMNS, &options);
    let mut continuing = open(&columns, &format!("{options}, 'http.source.lookup.continue-on-error' = 'true'"));
    for (key, code, state, status) in [
        ("404", Code::InvalidArgument, "HTTP_ERROR_STATUS", Some(404)),
        ("503", Code::Unavailable, "HTTP_ERROR_STATUS", Some(503)),
        ("closed", Code::Unavailable, "EXCEPTION", None),
        ("html", Code::MalformedRecord, "UNABLE_TO_DESERIALIZE_RESPONSE", Some(200)),
        ("large", Code::ResourceExhausted, "UNABLE_TO_DESERIALIZE_RESPONSE", Some(200)),
        ("loop", Code::FailedPrecondition, "EXCEPTION", None),
        ("..", Code::MalformedRecord, "EXCEPTION", None),
    ] {
        assert_eq!(fetch(&mut failing, &[key]).await.unwrap_err().code, code, "{key}");
        let rows = fetch(&mut continuing, &[key]).await.unwrap();
        let row: serde_json::Value = serde_json::from_str(&rows.concat()).unwrap();
        assert_eq!(row, json!({"k": key, "v": null, "state": state, "status": status}));
    }
    let mut impatient = open(COLUMNS, &format!("{options}, 'http.source.lookup.request.timeout' = '50 ms'"));
    assert_eq!(fetch(&mut impatient, &["slow"]).await.unwrap_err().code, Code::Timeout);

    service.set_rules(&json!([{"body": r#"{"v": 1}"#}]));
    assert!(fetch(&mut continuing, &["503"]).await.unwrap().concat().contains("SUCCESS"));
}

#[tokio::test]
async fn a_response_can_have_nested_columns_and_its_headers_can_be_read() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([{"body": r#"{"m": {"a": [1]}, "r": {"b": true}}"#}]));
    let columns = "k STRING, m MAP<STRING, ARRAY<INT>>, r ROW<b BOOLEAN>, h MAP<STRING, ARRAY<STRING>> METADATA FROM 'http-headers-map'";
    let rows = fetch(&mut open(columns, &format!("'url' = '{}'", service.url())), &["a"]).await.unwrap();
    assert_eq!(rows, [r#"{"k":"a","m":{"a":[1]},"r":{"b":true},"h":{"content-length":["35"]}}"#]);
}

#[tokio::test]
async fn a_subtask_has_a_hundred_lookups_in_flight() {
    let Some(service) = HttpService::start() else { return };
    service.set_rules(&json!([{"match": r"k=(\d+)", "gate": 100, "body": r#"{"v": \1}"#}]));
    let keys: Vec<String> = (100..700).map(|key| key.to_string()).collect();
    let mut client = open(COLUMNS, &format!("'url' = '{}'", service.url()));
    let rows = fetch(&mut client, &keys.iter().map(String::as_str).collect::<Vec<_>>()).await.unwrap();
    assert_eq!(rows, keys.iter().map(|key| format!(r#"{{"k":"{key}","v":{key}}}"#)).collect::<Vec<_>>());
    assert_eq!(service.requests().iter().map(|request| request.in_flight).max(), Some(100));
}

#[test]
fn options_that_cannot_be_honoured_are_rejected_with_a_remedy() {
    for (options, message) in [
        ("/{{v}}'", "the request needs column v, which is not a key of the lookup join"),
        ("{{k}}'", "the server of a URL cannot be a placeholder"),
        ("', 'http.request.body-template' = '{}'", "a GET request cannot have a body"),
        ("', 'http.source.lookup.continue-on-error' = 'true'", "could not tell a failed lookup from a result"),
        ("', 'gid.connector.http.source.lookup.proxy.host' = 'p'", "is not supported"),
        ("', 'http.source.lookup.query-creator' = 'elasticsearch-lite'", "is not supported"),
        ("', 'http.source.lookup.retry-codes' = '5X'", "is not an HTTP status"),
        ("', 'http.source.lookup.header.Host' = 'h'", "header host cannot be set"),
    ] {
        let error = planned(COLUMNS, &format!("'url' = 'http://127.0.0.1:1{options}")).unwrap_err();
        assert!(error.message.contains(message) && error.hint.is_some(), "{options}: {error:?}");
    }
    let graph = planned(
        COLUMNS,
        "'url' = 'http://127.0.0.1:1/hooks/sesame', 'gid.connector.http.source.lookup.header.X' = 'sesame'",
    );
    assert!(!format!("{:?}", graph.unwrap()).contains("sesame"));
}
