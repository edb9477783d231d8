//! Tests the lifecycle of Weir's tokens, and tokens from an OIDC issuer.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_net::NodeName;
use weir_testkit::issuer::{Issuer, Signer};

use super::{DENIED, Site, UNAUTHENTICATED, each, run, text, until};

#[test]
fn a_token_is_kept_as_a_hash_outlives_the_leader_and_ends_open_calls_when_it_is_revoked() {
    let mut site = Site::of(3, tempfile::tempdir().expect("a directory"), &[]);
    let made = site.json(&site.admin, &["token", "create", "ada", "--role", "developer:shop", "--note", "laptop"]);
    let ada = text(&made["token"]);
    let id = text(&made["id"]);
    site.ok(&ada, &["stream", "append", "shop/in", &site.cluster.write("in.jsonl", "{}\n"), "--create", "1"]);

    let members = site.json(&ada, &["cluster", "members", "list"]);
    let leader = members.as_array().expect("members").iter().find(|member| member["leads"] == true).expect("a leader");
    site.cluster.kill(&format!("jobmanager-{}", leader["id"]));
    let identity =
        json!({ "user": "ada", "login": format!("token {id}"), "roles": ["developer:shop"], "expires_at_ms": null });
    assert_eq!(site.json(&ada, &["whoami"]), identity);
    assert_eq!(each(&site.json(&site.admin, &["token", "list"]), "note"), ["laptop"]);

    let mut reader = site.command(&ada, &["stream", "read", "shop/in", "--follow"]);
    let mut reader = reader.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("weir");
    let mut records = BufReader::new(reader.stdout.take().expect("a pipe")).lines();
    assert_eq!(records.next().expect("a record").expect("a line"), "{}");
    assert_eq!(site.ok(&site.admin, &["token", "revoke", &id]), format!("Token {id} of ada is revoked.\n"));
    assert_eq!(reader.wait().expect("weir").code(), Some(UNAUTHENTICATED));
    for command in [&["list"][..], &["stream", "list"]] {
        assert_eq!(site.refused(&ada, command, UNAUTHENTICATED), format!("token {id} of ada was revoked"));
    }
    assert_eq!(site.json(&site.admin, &["token", "list"]), json!([]));
    assert_eq!(each(&site.json(&site.admin, &["token", "list", "--all"]), "state"), ["revoked"]);
    assert_eq!(site.files_with(&ada), [""; 0]);
    assert!(site.files_with(&site.admin).iter().all(|file| file.starts_with("security/")));
}

#[test]
fn a_login_is_kept_for_its_cluster_in_a_file_that_only_its_user_reads() {
    let site = Site::start(&[]);
    let ada = site.token("ada", &["viewer:shop"]);
    let bob = site.token("bob", &["viewer:shop"]);
    let file = site.cluster.path("home/weir/tokens.json");
    assert_eq!(site.refused("", &["list"], UNAUTHENTICATED), "authentication required");
    assert_eq!(run(&mut site.command("", &["login"]), "weir_made_up\n").code, UNAUTHENTICATED);
    assert!(!std::fs::exists(&file).expect("a directory"));

    let ran = run(&mut site.command("", &["login"]), &format!("{ada}\n"));
    assert!(ran.code == 0 && ran.stdout.starts_with("ada: viewer:shop (token "), "{ran:?}");
    assert_eq!(std::fs::metadata(&file).expect("a file").permissions().mode() & 0o777, 0o600);
    assert_eq!(run(site.command("", &["stream", "list"]).env_remove("WEIR_CA"), "").code, 0);
    assert_eq!(site.json("", &["whoami"])["user"], "ada");
    assert_eq!(site.json(&bob, &["whoami"])["user"], "bob", "the environment goes first");
    let by_another_name = site.cluster.jobmanagers()[0].replace("127.0.0.1", "localhost");
    assert_eq!(site.refused("", &["whoami", "-m", &by_another_name], UNAUTHENTICATED), "authentication required");

    let own = site.cluster.write("bob.token", &bob);
    let set_mode = |mode| std::fs::set_permissions(&own, std::fs::Permissions::from_mode(mode)).expect("a file");
    set_mode(0o640);
    assert_eq!(
        site.refused("", &["whoami", "--token-file", &own], 8),
        format!("other users can read the token in {own}")
    );
    set_mode(0o600);
    assert_eq!(site.json("", &["whoami", "--token-file", &own])["user"], "bob");
    site.ok("", &["logout"]);
    assert_eq!(site.refused("", &["list"], UNAUTHENTICATED), "authentication required");

    let next = "a token of another admin";
    let file = site.cluster.certificates().admin_token_of(&NodeName::JobManager(1)).expect("a path");
    std::fs::write(file, next).expect("a file");
    until("the store takes the admin's next token", || site.weir(next, &["stream", "list"]).code == 0);
    site.refused(&site.admin, &["list"], UNAUTHENTICATED);
}

#[test]
fn without_security_tokens_cannot_be_created_and_nothing_is_audited() {
    let cluster = Cluster::start(0, 1);
    assert_eq!(cluster.weir(&["token", "create", "eve", "--role", "admin"]).code, 8);
    assert_eq!(cluster.weir(&["quota", "set", "cluster", "--savepoints", "1"]).code, 0);
    assert_eq!(cluster.weir(&["whoami"]).stdout, "anybody: admin (open)\n");
    assert_eq!(cluster.weir(&["--json", "audit"]).stdout, "");
}

fn claims(issuer: &str, audience: &str, exp: u64) -> Value {
    json!({ "iss": issuer, "aud": audience, "sub": "ada@example.org", "exp": exp, "groups": ["staff"], "weir_roles": ["developer:shop"] })
}

const LATER: u64 = 4_000_000_000;

#[test]
fn tokens_of_an_issuer_count_at_jobmanager_and_store_while_its_keys_change() {
    let first = Signer::new("first").expect("a key");
    let second = Signer::new("second").expect("a key");
    let issuer = Issuer::start(&first).expect("a port");
    let name = issuer.name();
    let groups = r#"access.oidc.groups=["staff=viewer:bank"]"#;
    let site = Site::start(&[&format!("access.oidc.issuer={name}"), "access.oidc.audience=weir", groups]);
    let ada = first.sign(&claims(&name, "weir", LATER));
    let roles = ["viewer:bank", "developer:shop"];
    let identity = json!({ "user": "ada@example.org", "login": "oidc", "roles": roles, "expires_at_ms": LATER * 1000 });
    assert_eq!(site.json(&ada, &["whoami"]), identity);
    until("the store knows the keys", || site.weir(&ada, &["stream", "create", "shop/in"]).code == 0);
    site.refused(&ada, &["stream", "create", "bank/in"], DENIED);
    for (token, why) in [
        (first.sign(&claims(&name, "weir", 1)), "the token has expired"),
        (first.sign(&claims(&name, "mail", LATER)), "the token is for another audience"),
        (first.sign(&claims("other", "weir", LATER)), "the token is from another issuer"),
        (second.sign(&claims(&name, "weir", LATER)), "the token is not signed with any of the issuer's keys"),
    ] {
        assert_eq!(site.refused(&token, &["list"], UNAUTHENTICATED), why);
        assert_eq!(site.refused(&token, &["stream", "list"], UNAUTHENTICATED), why);
    }

    issuer.rotate(&second);
    let next = second.sign(&claims(&name, "weir", LATER));
    for command in [&["list"][..], &["stream", "list"]] {
        until("the next key counts", || site.weir(&next, command).code == 0);
        site.refused(&ada, command, UNAUTHENTICATED);
    }
    drop(issuer);
    site.ok(&next, &["list"]);
}

#[test]
fn the_keys_of_an_issuer_may_come_from_a_file() {
    let signer = Signer::new("only").expect("a key");
    let files = tempfile::tempdir().expect("a directory");
    std::fs::write(files.path().join("keys.json"), signer.keys().to_string()).expect("a file");
    let site = Site::of(
        1,
        files,
        &["access.oidc.issuer=us", "access.oidc.audience=weir", "access.oidc.keys_file={files}/keys.json"],
    );
    assert_eq!(site.json(&signer.sign(&claims("us", "weir", LATER)), &["whoami"])["roles"], json!(["developer:shop"]));
}
