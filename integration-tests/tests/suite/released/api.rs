//! Tests that the clients of a released version keep working.
//!
//! A fixture has the release's OpenAPI document, and its Python package with that package's tests.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::has_python;
use weir_testkit::programs::installed;

use super::harness::{fixtures, new_fixture, repository, run, version_of};
use crate::python::{NO_OTHER_HOSTS, pytest_of};

#[test]
fn api_is_compatible_with_released_documents() {
    let current = document(&Cluster::start(0, 0));
    if let Some(archive) = new_fixture("api") {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("openapi.json");
        std::fs::write(&file, format!("{current:#}")).expect("a file");
        let mut git = Command::new("git");
        git.current_dir(repository()).args(["archive", "--add-file"]).arg(file);
        run(git.arg("--output").arg(&archive).args([version_of(&archive), "python"]));
        return;
    }
    for archive in fixtures("api") {
        let released = run(Command::new("tar").arg("-xzOf").arg(&archive).arg("openapi.json"));
        let changes = breaking_changes(&serde_json::from_str(&released).expect("JSON"), &current);
        assert!(changes.is_empty(), "{}: {changes:#?}", archive.display());
    }
}

#[test]
fn released_clients_keep_working() {
    // While a release is being recorded, the test above writes the archive.
    if installed("schemathesis").is_none() || !has_python() || new_fixture("api").is_some() {
        return;
    }
    for archive in fixtures("api") {
        let cluster = Cluster::start_secured_with(1, 1, 8, &[NO_OTHER_HOSTS]);
        run(Command::new("tar").args(["-C", &cluster.path(""), "-xzf"]).arg(&archive));
        pytest_of(Path::new(&cluster.path("python")), &cluster, &["jobmanager"], &["test_client.py"]);
    }
}

fn document(cluster: &Cluster) -> Value {
    let mut stream = TcpStream::connect(cluster.http_address("jobmanager")).expect("a listener");
    let request = "GET /api/v1/openapi.json HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("a connection");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect("JSON")
}

/// Returns the locations at which `new` breaks a client that was written against `old`.
fn breaking_changes(old: &Value, new: &Value) -> Vec<String> {
    let root = Comparison { documents: [old, new], location: String::new(), is_request: false, references: Vec::new() };
    root.compare(&old["paths"], &new["paths"])
}

/// A position in two OpenAPI documents.
#[derive(Clone)]
struct Comparison<'a> {
    documents: [&'a Value; 2],
    location: String,
    /// Whether the client sends the value. A server may accept more than before, and may promise more than before.
    is_request: bool,
    /// The references that lead here, which end the recursion of a recursive schema.
    references: Vec<&'a Value>,
}

impl<'a> Comparison<'a> {
    fn compare(mut self, old: &'a Value, new: &'a Value) -> Vec<String> {
        if self.references.contains(&old) {
            return Vec::new();
        }
        self.references.extend(old.get("$ref").map(|_| old));
        let old = resolve(self.documents[0], old);
        let new = resolve(self.documents[1], new);
        let is_compatible = match (old, new) {
            (Value::Object(members), Value::Object(_)) => {
                let keys: BTreeSet<&str> =
                    members.keys().map(String::as_str).chain(["required", "parameters"]).collect();
                return keys.iter().flat_map(|key| self.compare_member(key, &old[key], &new[key])).collect();
            }
            (Value::Array(old), Value::Array(new)) => {
                old.iter().all(|old| new.iter().any(|new| self.clone().compare(old, new).is_empty()))
            }
            _ => old.is_null() || old == new,
        };
        if is_compatible { Vec::new() } else { vec![self.location] }
    }

    fn compare_member(&self, key: &str, old: &'a Value, new: &'a Value) -> Vec<String> {
        let mut member = Self { location: format!("{} {key}", self.location), ..self.clone() };
        let required =
            |parameters| elements(parameters).iter().filter(|parameter| parameter["required"] == true).count();
        let is_compatible = match key {
            _ if self.location.ends_with(" properties") => return member.compare(old, new),
            "description" | "summary" => true,
            "required" if self.is_request => is_subset(new, old),
            "required" => is_subset(old, new),
            "type" if self.is_request => is_subset(old, new),
            "type" => is_subset(new, old),
            "parameters" if required(new) > required(old) => false,
            _ => {
                member.is_request |= ["parameters", "requestBody"].contains(&key);
                return member.compare(old, new);
            }
        };
        if is_compatible { Vec::new() } else { vec![member.location] }
    }
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().and_then(|target| document.pointer(target.strip_prefix('#')?)).unwrap_or(value)
}

fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Array(elements) => elements,
        Value::Null | Value::Bool(false) => &[],
        single => std::slice::from_ref(single),
    }
}

fn is_subset(part: &Value, whole: &Value) -> bool {
    elements(part).iter().all(|element| elements(whole).contains(element))
}

#[test]
fn only_additions_to_a_schema_are_compatible() {
    let document = |properties: Value, required: &[&str]| {
        let operation = json!({"requestBody": {"$ref": "#/job"}, "responses": {"$ref": "#/job"}});
        json!({"paths": operation, "job": {"properties": properties, "required": required}})
    };
    let string = json!({"type": "string"});
    let old = document(json!({"id": string}), &["id"]);
    let changes = |properties, required| breaking_changes(&old, &document(properties, required)).concat();
    assert_eq!(changes(json!({"id": string, "name": string}), &["id"]), "");
    assert_eq!(changes(json!({"id": string, "name": string}), &["id", "name"]), " requestBody required");
    assert_eq!(changes(json!({"id": string}), &[]), " responses required");
    assert_eq!(changes(json!({"id": {"type": ["string", "null"]}}), &["id"]), " responses properties id type");
    assert_eq!(changes(json!({}), &["id"]), " requestBody properties id responses properties id");
}
