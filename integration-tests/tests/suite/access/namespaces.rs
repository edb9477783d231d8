//! Tests the isolation between namespaces and the ownership of resources within them.

use super::{DENIED, IDLE, NOT_FOUND, Site, each, text};

#[test]
fn objects_in_another_namespace_appear_not_to_exist() {
    let site = Site::start(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    let bob = site.token("bob", &["developer:bank"]);
    // Both users use the same job name and request id, without conflict.
    let [of_ada, of_bob] =
        [&ada, &bob].map(|token| site.submit(token, IDLE, &["--name", "totals", "--request-id", "once"]));
    assert_eq!(site.submit(&ada, IDLE, &["--name", "totals", "--request-id", "once"]), of_ada);
    let [own, saved] = [&bob, &ada].map(|token| site.json(token, &["savepoint", "totals", "--name", "nightly"]));
    assert_eq!([&own["job"], &own["owner"], &own["namespace"]], [&of_bob, "bob", "bank"]);
    let snapshot = text(&saved["id"]);
    let directory = text(&saved["directory"]);
    let script = site.script(IDLE);

    let no_job = "f".repeat(32);
    let no_snapshot = "sp-ffffffff-1";
    for (command, there, not_there) in [
        (&["job", "show"][..], &*of_ada, &*no_job),
        (&["cancel"], &of_ada[..8], &no_job[..8]),
        (&["snapshots", "list", "--job"], &of_ada, &no_job),
        (&["snapshots", "show"], &snapshot, no_snapshot),
        (&["snapshots", "show"], &directory, "/nowhere"),
        (&["snapshots", "explain"], &snapshot, no_snapshot),
        (&["snapshots", "delete"], &snapshot, no_snapshot),
        (&["run", "-d", &script, "-s"], &snapshot, no_snapshot),
    ] {
        let said = |name| site.refused(&bob, &[command, &[name]].concat(), NOT_FOUND).replace(name, "IT");
        assert_eq!(said(there), said(not_there), "{command:?}");
    }
    site.refused(&bob, &["run", "-d", &script, "-s", &directory], DENIED);
    site.refused(&bob, &["run", "-d", &script, "--namespace", "shop"], DENIED);
    site.refused(&bob, &["quota", "show", "namespace:shop"], DENIED);
    assert_eq!(each(&site.json(&bob, &["list", "-A"]), "id"), [of_bob]);
    assert_eq!(
        each(&site.json(&bob, &["snapshots", "list", "--savepoints", "--limit", "1"]), "id"),
        [text(&own["id"])]
    );
    assert_eq!(each(&site.json(&bob, &["quota", "list"]), "level"), ["namespace:bank", "owner:bob", "job:bank/totals"]);

    // Permission to view a snapshot does not include permission to read its state.
    let carl = site.token("carl", &["viewer:shop", "developer:bank"]);
    site.ok(&carl, &["snapshots", "show", &snapshot]);
    let restore = ["run", "-d", &script, "--namespace", "bank", "-s", &snapshot];
    assert_eq!(site.refused(&carl, &restore, DENIED), "this operation requires the role developer in namespace shop");
}

#[test]
fn owner_is_the_authenticated_user_and_acting_for_others_requires_admin() {
    let site = Site::start(&[]);
    let [ada, bob] = ["ada", "bob"].map(|user| site.token(user, &["developer:shop"]));
    let viewer = site.token("vera", &["viewer:shop"]);
    let script = site.script(IDLE);
    assert_eq!(
        site.refused(&bob, &["run", "-d", &script, "--owner", "ada"], DENIED),
        "acting as ada requires an admin"
    );
    let job = site.submit(&ada, IDLE, &[]);
    assert_eq!(site.json(&viewer, &["job", "show", &job])["job"]["owner"], "ada");

    let [of_bob, of_ada, _newest] = [&bob, &ada, &ada].map(|token| text(&site.json(token, &["savepoint", &job])["id"]));
    let others = format!("snapshot {of_ada} belongs to ada: only its owner or an admin may do this");
    assert_eq!(site.refused(&bob, &["snapshots", "delete", &of_ada], DENIED), others);
    assert_eq!(site.refused(&bob, &["snapshots", "unpin", &of_ada], DENIED), others);
    site.refused(&bob, &["run", "-d", &script, "-s", &of_ada, "--claim-mode", "claim"], DENIED);
    site.refused(&bob, &["savepoint", &job, "--evict-oldest"], DENIED);
    assert_eq!(site.refused(&bob, &["snapshots", "delete", &of_bob, "--force"], DENIED), "force requires an admin");
    site.ok(&bob, &["run", &script, "-s", &of_ada, "--plan"]);
    site.ok(&bob, &["snapshots", "delete", &of_bob]);
    site.ok(&site.admin, &["snapshots", "delete", &of_ada, "--force"]);
    assert_eq!(
        site.refused(&bob, &["snapshots", "show", &of_ada], NOT_FOUND),
        format!("snapshot {of_ada} was deleted")
    );

    let declare = ["sql", "-e", "CREATE VIEW one AS SELECT 1 AS a"];
    let query = ["sql", "-e", "SELECT * FROM one"];
    site.refused(&viewer, &declare, DENIED);
    site.ok(&ada, &declare);
    assert_eq!(site.ok(&viewer, &["sql", "-e", "SHOW VIEWS"]), "one\n");
    site.refused(&viewer, &query, DENIED);
    assert_eq!(site.ok(&bob, &query), "a\n1\n");
    site.refused(&bob, &["sql", "-e", "DROP VIEW one"], DENIED);
    site.ok(&ada, &["sql", "-e", "DROP VIEW one"]);
}
