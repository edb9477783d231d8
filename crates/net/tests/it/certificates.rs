//! Tests creating, validating and rotating certificate files.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use weir_net::authority::Authority;
use weir_net::{NodeName, Security, Whom};
use weir_types::Code;

use crate::support::{Ca, Server, open};

#[test]
fn secrets_are_their_owners_and_a_ca_is_made_once() {
    let ca = Ca::new();
    ca.issue("store");
    let Ca { layout, authority, .. } = ca;
    let secrets = [layout.ca_key(), layout.admin_token(), layout.certificate(&NodeName::Store)];
    assert_eq!(secrets.each_ref().map(|path| path.metadata().unwrap().permissions().mode() & 0o777), [0o600; 3]);
    let read = || [layout.ca(), layout.ca_key(), layout.admin_token()].map(|path| std::fs::read(path).unwrap());
    let before = read();
    drop(authority);
    Authority::open(&layout).unwrap().issue(&NodeName::JobManager(1), &["a.example".to_owned()], 1).unwrap();
    assert_eq!(read(), before);
    assert_eq!(open(&layout.security(&NodeName::JobManager(1))).name(), &NodeName::JobManager(1));
    std::fs::remove_file(layout.ca_key()).unwrap();
    assert_eq!(Authority::open(&layout).unwrap_err().code, Code::FailedPrecondition);
}

#[test]
fn a_server_does_not_start_with_unusable_certificate_files() {
    let ca = Ca::new();
    let other = Ca::new();
    let store = ca.issue("store");
    let refusal = |security: Security| security.open(&Whom::STORE).unwrap_err();
    assert!(Security::default().open(&Whom::STORE).unwrap().is_none());
    assert!(refusal(Security { ca: None, ..store.clone() }).message.contains("must be set together"));
    assert_eq!(
        refusal(ca.issue("jobmanager/1")).message,
        "this is the stream store, but its certificate was issued for jobmanager/1"
    );
    assert!(
        refusal(Security { ca: Some(other.layout.ca()), ..store.clone() })
            .message
            .contains("failed validation against the CA")
    );
    assert!(refusal(Security { key: Some(ca.layout.ca_key()), ..store.clone() }).message.contains("is not the key of"));
    assert!(
        refusal(Security { key: Some(ca.layout.ca()), ..store.clone() }).message.ends_with("contains no private key")
    );
    assert!(
        refusal(Security { ca: Some(ca.layout.admin_token()), ..store.clone() })
            .message
            .ends_with("contains no certificate")
    );
    ca.authority.issue_until(&NodeName::Store, &[], SystemTime::now() - Duration::from_hours(1)).unwrap();
    assert!(refusal(store).detail.unwrap().contains("expired"));
}

#[tokio::test]
async fn connections_survive_ca_rotation_on_a_running_server() {
    let old = Ca::new();
    let new = Ca::new();
    let old_client = old.node("jobmanager/1").credentials();
    let files = old.issue("store");
    let server = Server::start(Some(&open(&files))).await;
    let early = server.dial(Whom::STORE, old_client.clone()).await.unwrap();
    let certificate = files.certificate.unwrap();

    // Invalid replacements are ignored: a malformed file, another node's certificate, and a certificate from a CA that
    // is not yet trusted.
    for unfit in [
        old.layout.admin_token(),
        old.issue("jobmanager/2").certificate.unwrap(),
        new.issue("store").certificate.unwrap(),
    ] {
        std::fs::copy(unfit, &certificate).unwrap();
        server.dial(Whom::STORE, old_client.clone()).await.unwrap();
        assert!(server.dial(Whom::STORE, new.client()).await.is_err());
    }
    std::fs::copy(new.layout.ca(), files.ca.unwrap()).unwrap();
    assert_eq!(server.sees(new.node("jobmanager/3").credentials()).await.0.node, Some(NodeName::JobManager(3)));
    assert!(server.dial(Whom::STORE, old_client).await.is_err());
    assert_eq!(server.call(&early).await.0.node, Some(NodeName::JobManager(1)));
}
