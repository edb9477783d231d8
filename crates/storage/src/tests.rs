//! Tests the same behaviour on a directory, MinIO and Azurite, and that the faults of object stores lose nothing.

use std::io::{Read, Seek, SeekFrom, Write};
use std::time::{Duration, Instant};

use metrics_exporter_prometheus::PrometheusBuilder;
use weir_net::outbound::HostPolicy;
use weir_testkit::object_store::{Fault, ObjectServer};
use weir_types::Code;
use weir_types::location::Provider;

use super::*;
use crate::upload::{PART_BYTES, Upload};

fn start(name: &str, server: fn() -> std::io::Result<ObjectServer>) -> Option<(ObjectServer, Storage, Location)> {
    let server = ObjectServer::is_installed(&[name]).then(server)?.unwrap();
    let storage = Storage::from_settings(server.settings(), HostPolicy::default());
    let root = server.url("t").parse().unwrap();
    Some((server, storage, root))
}

fn names(files: Vec<FileInfo>) -> Vec<String> {
    files.into_iter().map(|file| file.name).collect()
}

/// Returns data of three parts, no two of which are equal.
fn large_data() -> Vec<u8> {
    Vec::from_iter(0..251).repeat(2 * PART_BYTES / 250)
}

fn check_contract(storage: &Storage, root: &Location) {
    let file = root.join("d=a%3A b+ä/f");
    assert_eq!(storage.list(root).unwrap(), Listing::default());
    assert_eq!(storage.read(&file).unwrap_err().code, Code::NotFound);
    storage.delete(&file).unwrap();
    storage.probe(root).unwrap();
    assert_eq!(storage.put_if_absent(&file, b"abcdef").unwrap(), Created::New);
    assert_eq!(storage.put_if_absent(&file, b"abcdef").unwrap(), Created::Exists);
    for (range, expected) in [(1..3, "bc"), (4..99, "ef"), (6..9, ""), (7..9, ""), (2..2, "")] {
        assert_eq!(storage.read_range_with_size(&file, range).unwrap(), (expected.into(), 6));
    }
    storage.touch(&root.join(".empty")).unwrap();
    assert_eq!(storage.read(&root.join(".empty")).unwrap(), "");
    storage.copy(&file, &root.join("copy")).unwrap();
    storage.rename(&root.join("copy"), &root.join("moved")).unwrap();
    assert_eq!(storage.rename(&root.join("copy"), &root.join("moved")).unwrap_err().code, Code::NotFound);
    storage.touch(&root.join("moved")).unwrap();
    assert_eq!(storage.read(&root.join("moved")).unwrap(), "abcdef");

    let data = large_data();
    let mut writer = storage.create(&root.join(".large")).unwrap();
    writer.write_all(&data).unwrap();
    writer.finish_as(&root.join("large")).unwrap();
    assert!(storage.read(&root.join("large")).unwrap() == data);
    let mut reader = storage.open(&root.join("large")).unwrap();
    reader.read_exact(&mut [0; 9]).unwrap();
    reader.seek(SeekFrom::Current(91)).unwrap();
    let mut rest = Vec::new();
    reader.read_to_end(&mut rest).unwrap();
    assert!(rest == data[100..]);
    storage.create(&root.join("dropped")).unwrap().write_all(b"x").unwrap();

    assert_eq!(storage.names(root, ".e").unwrap(), [".empty"]);
    assert_eq!(storage.list(root).unwrap().directories, ["d=a%3A b+ä"]);
    let all = names(storage.list_recursive(root).unwrap());
    assert_eq!(all, [".empty", "d=a%3A b+ä/f", "large", "moved"]);
    assert!(!storage.delete_directory(root).unwrap());
    storage.delete_many(&all.iter().map(|name| root.join(name)).collect::<Vec<_>>()).unwrap();
    assert!(storage.delete_directory(&file.parent().unwrap()).unwrap() && storage.delete_directory(root).unwrap());
}

/// Checks the contract while responses are lost, including the one that completes an upload.
fn check_contract_with_faults(server: &ObjectServer, storage: &Storage, root: &Location) {
    server.proxy().inject("POST", "uploadId", Fault::DropResponse, 1);
    server.proxy().inject("PUT", "blocklist", Fault::DropResponse, 1);
    server.proxy().inject("PUT", "/f", Fault::DropResponse, 1);
    server.proxy().inject("GET", "/large", Fault::TruncateResponse, 1);
    server.proxy().inject_every(7, Fault::DropResponse);
    server.proxy().inject_every(11, Fault::Status(503));
    check_contract(storage, root);
    assert_eq!(server.keys("").unwrap(), [""; 0]);
    assert!(server.proxy().connections() < server.proxy().requests().len(), "connections are reused");
}

#[test]
fn a_directory_keeps_the_contract() {
    let directory = tempfile::tempdir().unwrap();
    check_contract(&Storage::local(), &directory.path().join("t").into());
}

/// The test blocks the only thread of its own runtime, which the requests therefore cannot depend on.
#[tokio::test]
async fn s3_keeps_the_contract_despite_faults_and_a_busy_runtime() {
    let Some((server, storage, root)) = start("minio", ObjectServer::minio) else { return };
    check_contract_with_faults(&server, &storage, &root);
}

#[test]
fn azure_keeps_the_contract_despite_faults() {
    let Some((server, storage, root)) = start("azurite", ObjectServer::azurite) else { return };
    check_contract_with_faults(&server, &storage, &root);
}

#[test]
fn a_conditional_create_has_one_winner_and_a_store_without_conditions_is_rejected() {
    let Some((server, storage, root)) = start("minio", ObjectServer::minio) else { return };
    let faults = [Fault::DropResponse, Fault::Status(409), Fault::Status(412), Fault::Status(503)];
    for (index, fault) in faults.into_iter().enumerate() {
        let file = root.join(&index.to_string());
        for expected in [Created::New, Created::Exists] {
            server.proxy().inject("PUT", "", fault, 1);
            assert_eq!(storage.put_if_absent(&file, b"same").unwrap(), expected, "{fault:?}");
        }
    }
    server.proxy().inject("PUT", "", Fault::DropResponse, 4);
    let outcomes = concurrently(&[(); 4], |()| storage.put_if_absent(&root.join("race"), b"same").unwrap());
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == Created::New).count(), 1);

    server.proxy().inject_every(1, Fault::IgnoreConditions);
    assert_eq!(storage.probe(&root.join("probe")).unwrap_err().code, Code::Unsupported);
    assert_eq!(server.keys("t/probe").unwrap(), [""; 0]);
}

#[test]
fn uploads_have_equal_parts_and_only_unfinished_ones_are_aborted() {
    let Some((server, storage, root)) = start("minio", ObjectServer::minio) else { return };
    let data = large_data();
    let mut writer = storage.create(&root.join("kept")).unwrap();
    data.chunks(3_000_001).for_each(|chunk| writer.write_all(chunk).unwrap());
    assert_eq!(writer.buffered_bytes(), data.len() - 2 * PART_BYTES);
    // The marker remains, as after a crash that follows the completion.
    server.proxy().inject("DELETE", ".upload", Fault::Status(403), 1);
    writer.finish().unwrap_err();

    let begin = |name: &str| {
        let Location::Object(url) = root.join(name) else { unreachable!() };
        Upload::start(&storage.requester, &url).unwrap()
    };
    let crashed = begin("below/.crashed");
    assert_eq!(server.unfinished_uploads().unwrap(), 1);
    assert_eq!(storage.abort_uploads(&root).unwrap(), 2);
    assert_eq!(server.unfinished_uploads().unwrap(), 0);
    crashed.complete().unwrap_err();
    assert!(storage.read(&root.join("kept")).unwrap() == data);

    drop(begin("dropped"));
    let started = Instant::now();
    while server.keys("").unwrap() != ["t/kept"] {
        assert!(started.elapsed() < Duration::from_secs(120));
    }
    assert_eq!(server.unfinished_uploads().unwrap(), 0);
}

#[test]
fn throttling_is_counted_a_stall_is_retried_and_a_replaced_object_is_detected() {
    let Some((server, mut storage, root)) = start("minio", ObjectServer::minio) else { return };
    let recorder = PrometheusBuilder::new().build_recorder();
    server.proxy().inject("PUT", "", Fault::Status(503), 2);
    server.proxy().inject("PUT", "", Fault::Status(500), 1);
    server.proxy().inject("PUT", "", Fault::Status(403), 1);
    metrics::with_local_recorder(&recorder, || storage.put(&root, b"a")).unwrap_err();
    let page = recorder.handle().render();
    for (name, count) in [("requests", 4), ("retries", 3), ("throttled", 2)] {
        assert!(page.contains(&format!("weir_object_store_{name}_total{{operation=\"put\"}} {count}\n")), "{page}");
    }

    storage.put(&root, b"a").unwrap();
    let reader = storage.open(&root).unwrap();
    storage.put(&root, b"b").unwrap();
    assert!(reader.read_range(0..1).unwrap_err().message.contains("was replaced"));

    storage.requester.timeout = Duration::from_secs(2);
    server.proxy().inject("GET", "", Fault::Stall, 1);
    assert_eq!(storage.read(&root).unwrap(), "b");
}

#[test]
fn credentials_are_renewed_and_tables_have_only_their_own() {
    let Some((server, storage, root)) = start("minio", ObjectServer::minio) else { return };
    let secret = tempfile::NamedTempFile::new().unwrap();
    let reference = format!("file:{}", secret.path().display());
    let with = |key, value| server.settings().into_iter().chain([(key, value)]);
    let config = StorageConfig::from_options(with("s3.secret-key", reference.as_str()));
    let rotating = Storage::for_table(HostPolicy::default(), move || config.clone().resolve(Provider::S3, |_| None));
    std::fs::write(&secret, "old").unwrap();
    let mut writer = rotating.create(&root).unwrap();
    assert_eq!(rotating.list(&root).unwrap_err().code, Code::Unauthenticated);
    std::fs::write(&secret, StorageConfig::from_options(server.settings()).s3_secret_key.unwrap()).unwrap();
    server.proxy().inject("PUT", "partNumber=2", Fault::ExpiredToken, 1);
    writer.write_all(&vec![0; PART_BYTES + 1]).unwrap();
    writer.finish().unwrap();

    let error =
        |key, value| Storage::from_settings(with(key, value), HostPolicy::default()).list(&root).unwrap_err().code;
    assert_eq!(error("s3.secret-key", reference.as_str()), Code::Unauthenticated, "a table cannot read the file");
    assert_eq!(storage.read(&"s3://missing/x".parse().unwrap()).unwrap_err().code, Code::FailedPrecondition);
    let sent = server.proxy().requests().len();
    assert_eq!(error("s3.region", "a/b"), Code::InvalidArgument);
    assert_eq!(error("s3.access-key", "a\nb"), Code::InvalidArgument);
    let restricted = Storage::from_settings(server.settings(), HostPolicy::parse(["other"]).unwrap());
    assert_eq!(restricted.list(&root).unwrap_err().code, Code::PermissionDenied);
    assert_eq!(server.proxy().requests().len(), sent);
}

/// MinIO without a key service rejects exactly those writes that ask for encryption.
#[test]
fn puts_and_copies_request_the_configured_encryption() {
    let Some((server, plain, root)) = start("minio", ObjectServer::minio) else { return };
    let with = |setting| Storage::from_settings(server.settings().into_iter().chain([setting]), HostPolicy::default());
    let [old, new] = ["old", "new"].map(|name| root.join(name));
    plain.put(&old, b"x").unwrap();
    for setting in [("s3.server-side-encryption", "AES256"), ("s3.sse-kms-key-id", "key")] {
        let storage = with(setting);
        assert_eq!(storage.put(&new, b"x").unwrap_err().code, Code::Unsupported);
        assert_eq!(storage.copy(&old, &new).unwrap_err().code, Code::Unsupported);
        assert_eq!(storage.read(&old).unwrap(), "x");
    }
    assert_eq!(with(("s3.server-side-encryption", "none")).put(&new, b"x").unwrap_err().code, Code::InvalidArgument);
}

#[test]
fn uploads_with_checksums_are_accepted_whole_and_in_parts() {
    let Some((server, _, root)) = start("minio", ObjectServer::minio) else { return };
    let with = |algorithm| {
        let settings = server.settings().into_iter().chain([("s3.checksum-algorithm", algorithm)]);
        Storage::from_settings(settings, HostPolicy::default())
    };
    let storage = with("SHA256");
    for data in [vec![1], vec![2; PART_BYTES + 1]] {
        let mut writer = storage.create(&root).unwrap();
        writer.write_all(&data).unwrap();
        writer.finish().unwrap();
        assert!(storage.read(&root).unwrap() == data);
    }
    assert_eq!(with("md5").put(&root, b"x").unwrap_err().code, Code::InvalidArgument);
}

/// Starts a server that answers each request without a body by `respond`. Returns its URL and the requests.
fn mock_server(respond: fn(&str) -> &'static str) -> (String, std::sync::mpsc::Receiver<String>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let sender = sender.clone();
            std::thread::spawn(move || {
                let mut request = String::new();
                let mut byte = [0];
                while stream.read_exact(&mut byte).is_ok() {
                    request.push(char::from(byte[0]));
                    if request.ends_with("\r\n\r\n") {
                        let head = respond(&request);
                        sender.send(std::mem::take(&mut request)).unwrap();
                        write!(stream, "HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n").unwrap();
                    }
                }
            });
        }
    });
    (url, requests)
}

#[test]
fn the_region_of_a_bucket_is_discovered_once() {
    let (url, requests) = mock_server(|request| match request.contains("/eu-west-3/s3/") {
        true => "404 Not Found",
        false => "301 Moved\r\nx-amz-bucket-region: eu-west-3",
    });
    let settings = [("s3.endpoint", url.as_str()), ("s3.access-key", "a"), ("s3.secret-key", "b")];
    for _ in 0..2 {
        let storage = Storage::from_settings(settings, HostPolicy::default());
        assert_eq!(storage.stat(&"s3://moved/x".parse().unwrap()), Ok(None));
    }
    assert_eq!(requests.try_iter().count(), 3);
}

#[test]
fn a_proxy_tunnels_requests_to_allowed_hosts() {
    let (proxy, requests) =
        mock_server(|request| if request.starts_with("CONNECT") { "200 Connected" } else { "404 Not Found" });
    let (endpoint, direct_requests) = mock_server(|_| "404 Not Found");
    let stat = |hosts| {
        let own = StorageConfig::from_options([("s3.endpoint", endpoint.as_str())]);
        let config = StorageConfig { proxy: Some(proxy.clone()), no_proxy: Some(String::new()), ..own };
        let storage = Storage { requester: requests::Requester::new(hosts, move |_| Ok(config.clone())) };
        storage.stat(&"s3://lake/x".parse().unwrap()).map_err(|error| error.code)
    };
    assert_eq!(stat(HostPolicy::default()), Ok(None));
    assert_eq!(stat(HostPolicy::parse(["other"]).unwrap()), Err(Code::PermissionDenied));
    let lines: Vec<_> = requests.try_iter().map(|request| request.lines().next().unwrap().to_owned()).collect();
    let target = endpoint.trim_start_matches("http://");
    assert_eq!(lines, [format!("CONNECT {target} HTTP/1.1"), "HEAD /lake/x HTTP/1.1".to_owned()]);
    assert_eq!(direct_requests.try_iter().count(), 0);
}
