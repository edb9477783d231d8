//! Tests that paths are confined to their namespace's roots and that secrets are not exposed.

use std::fs;
use std::os::unix::fs::symlink;

use super::http::ask_text;
use super::{DENIED, IDLE, Site, below, text, until};

/// A job that copies the rows of one path to another.
fn copy(from: &str, to: &str) -> String {
    format!(
        "SET 'restart-strategy.type' = 'none';
         CREATE TABLE i (a INT) WITH ('connector' = 'filesystem', 'path' = '{from}', 'format' = 'json');
         CREATE TABLE o (a INT) WITH ('connector' = 'filesystem', 'path' = '{to}', 'format' = 'json');
         INSERT INTO o SELECT a FROM i;"
    )
}

fn with_files(settings: &[&str]) -> Site {
    let site = Site::start(settings);
    for (directory, row) in [("shop/in", 1), ("bank/in", 2)] {
        fs::create_dir_all(site.file(directory)).expect("a directory");
        fs::write(site.file(&format!("{directory}/rows.json")), format!("{{\"a\":{row}}}\n")).expect("a file");
    }
    site
}

fn rows_in(directory: &str) -> String {
    below(directory.as_ref()).iter().map(|file| fs::read_to_string(file).expect("a file")).collect()
}

#[test]
fn schema_inference_requires_the_right_to_read_the_files() {
    let site = with_files(&[r#"access.roots=["{files}/{namespace}"]"#]);
    let ada = site.token("ada", &["developer:shop"]);
    let describe = |path: &str| format!("DESCRIBE '{}'", site.file(path));
    assert!(site.ok(&ada, &["sql", "-e", &describe("shop/in/*.json")]).ends_with("\n  a BIGINT\n"));
    site.refused(&site.token("val", &["viewer:shop"]), &["sql", "-e", &describe("shop/in")], DENIED);
    symlink(site.file("bank/in/rows.json"), site.file("shop/in/link.json")).expect("a link");
    for path in ["bank/in", "bank/none", "*/in/rows.json", "shop/in"] {
        site.refused(&ada, &["sql", "-e", &describe(path)], DENIED);
    }
}

#[test]
fn paths_must_resolve_under_the_roots_of_their_namespace() {
    let site = with_files(&[r#"access.roots=["{files}/{namespace}"]"#]);
    let ada = site.token("ada", &["developer:shop"]);
    let path = |name: &str| site.file(name);
    site.ok(&ada, &["run", &site.script(&copy(&path("shop/in"), &path("shop/out")))]);
    assert_eq!(rows_in(&path("shop/out")), "{\"a\":1}\n");

    symlink(path("bank"), path("shop/link")).expect("a link");
    fs::create_dir(path("shop/linked")).expect("a directory");
    symlink(path("bank/in/rows.json"), path("shop/linked/rows.json")).expect("a link");
    for (from, to, outside) in [
        ("bank/in", "shop/out", "bank/in"),
        ("bank/none", "shop/out", "bank/none"),
        ("shop/../bank/in", "shop/out", "shop/../bank/in"),
        ("shop/link/in", "shop/out", "shop/link/in"),
        ("shop/linked", "shop/out", "shop/linked/rows.json"),
        ("shop/in", "shop/link/out", "shop/link/out"),
    ] {
        let script = site.script(&copy(&path(from), &path(to)));
        assert_eq!(
            site.refused(&ada, &["run", &script], DENIED),
            format!("{} is outside the allowed root directories", path(outside))
        );
    }
    site.refused(
        &site.admin,
        &["run", &site.script(&copy(&path("bank/in"), &path("shop/out"))), "--namespace", "shop"],
        DENIED,
    );

    let job = site.submit(&ada, IDLE, &[]);
    site.refused(&ada, &["savepoint", &job, &path("shop/link/saved")], DENIED);
    site.refused(&ada, &["stop", &job, "-p", &path("bank")], DENIED);
    let saved = text(&site.json(&ada, &["savepoint", &job, &path("shop/saved")])["directory"]);
    let script = site.script(IDLE);
    for (directory, code) in [("shop/copy", 0), ("bank/copy", DENIED)] {
        crate::support::copy(&saved, &path(directory));
        assert_eq!(site.weir(&ada, &["run", &script, "--plan", "-s", &path(directory)]).code, code, "{directory}");
    }
    site.refused(&ada, &["snapshots", "import", &path("shop/link/copy")], DENIED);
    assert_eq!(below(path("bank").as_ref()).len(), 1 + below(saved.as_ref()).len(), "nothing was written there");
}

#[test]
fn taskmanager_rechecks_symlinks_when_opening_a_file() {
    let mut site = with_files(&[r#"access.roots=["shop={files}/shop"]"#]);
    let ada = site.token("ada", &["developer:shop"]);
    site.cluster.kill("tm-1");
    until("it is missed", || site.json(&ada, &["cluster", "status"])["task_managers"] == serde_json::json!([]));
    let job = site.submit(&ada, &copy(&site.file("shop/in"), &site.file("shop/out")), &[]);
    let file = site.file("shop/in/rows.json");
    fs::remove_file(&file).expect("a file");
    symlink(site.file("bank/in/rows.json"), &file).expect("a link");
    site.cluster.restart("tm-1");
    let shown = || site.json(&ada, &["job", "show", &job])["job"].clone();
    until("the job has failed", || shown()["state"] == "FAILED");
    assert_eq!(shown()["failure"]["message"], format!("{file} is outside the allowed root directories"));
    assert_eq!(rows_in(&site.file("shop/out")), "");
}

#[test]
fn taskmanager_rechecks_symlinks_when_restoring_a_snapshot() {
    const COUNTING: &str = "SET 'restart-strategy.type' = 'none';
        CREATE TABLE i (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '100');
        CREATE TABLE o (a INT, n BIGINT) WITH ('connector' = 'blackhole');
        INSERT INTO o SELECT a, COUNT(*) FROM i GROUP BY a;";
    let mut site = with_files(&[r#"access.roots=["shop={files}/shop"]"#]);
    let ada = site.token("ada", &["developer:shop"]);
    let first = site.submit(&ada, COUNTING, &[]);
    let saved = text(&site.json(&ada, &["savepoint", &first, &site.file("shop/saved")])["directory"]);
    site.ok(&ada, &["cancel", &first]);
    site.cluster.kill("tm-1");
    until("it is missed", || site.json(&ada, &["cluster", "status"])["task_managers"] == serde_json::json!([]));
    let job = site.submit(&ada, COUNTING, &["-s", &saved]);
    fs::rename(site.file("shop/saved"), site.file("bank/saved")).expect("a directory");
    symlink(site.file("bank/saved"), site.file("shop/saved")).expect("a link");
    site.cluster.restart("tm-1");
    let shown = || site.json(&ada, &["job", "show", &job])["job"].clone();
    until("the job has failed", || shown()["state"] == "FAILED");
    assert_eq!(shown()["failure"]["message"], format!("{saved} is outside the allowed root directories"));
}

#[test]
fn without_roots_admins_alone_name_paths() {
    let site = with_files(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    let why = "using a path in namespace shop, which has no root directories, requires an admin";
    let script = site.script(&copy(&site.file("shop/in"), &site.file("shop/out")));
    assert_eq!(site.refused(&ada, &["run", &script], DENIED), why);
    site.ok(&site.admin, &["run", &script]);
    let job = site.submit(&ada, IDLE, &[]);
    assert_eq!(site.refused(&ada, &["savepoint", &job, &site.file("shop")], DENIED), why);
    assert_eq!(site.refused(&ada, &["snapshots", "import", &site.file("shop")], DENIED), why);
    site.ok(&ada, &["savepoint", &job]);
}

/// Declares a table with a secret option. Its registry is not contacted until a record arrives.
fn with_secret(site: &Site, value: &str) -> String {
    format!(
        "CREATE TABLE s (a INT) WITH ('connector' = 'stream-store', 'stream' = 'shop/in', 'format' = 'avro-confluent',
           'avro-confluent.url' = 'http://{}', 'avro-confluent.bearer-auth.token' = '{value}')",
        site.cluster.http_address("store")
    )
}

fn reading(table: &str) -> String {
    format!(
        "SET 'restart-strategy.type' = 'none'; {table};
         CREATE TABLE o (a INT) WITH ('connector' = 'blackhole'); INSERT INTO o SELECT a FROM s;"
    )
}

#[test]
fn a_secret_that_is_written_into_a_script_is_shown_nowhere() {
    const SECRET: &str = "open-sesame";
    let site = Site::start(&["log.level=debug", "http.metrics_token_file={files}/metrics.token"]);
    fs::write(site.file("metrics.token"), &site.admin).expect("a file");
    let ada = site.token("ada", &["developer:shop"]);
    let table = with_secret(&site, SECRET);
    site.ok(&ada, &["stream", "create", "shop/in"]);
    let pasted = table.replace("token' =", "token'\u{200b} =");
    let job = site.submit(&ada, &reading(&pasted), &[]);
    let hint = format!("/*+ OPTIONS('avro-confluent.bearer-auth.token' = '{SECRET}') */");
    let view = format!("CREATE OR REPLACE VIEW v AS SELECT * FROM s {hint}");
    let malformed_hint = view.replace(" = ", " ");
    let with_login = table.replace("TABLE s", "TEMPORARY TABLE r").replace("://", &format!("://key:a/{SECRET}@"));
    let saved = text(&site.json(&ada, &["savepoint", &job])["id"]);
    site.ok(&ada, &["sql", "-e", &table]);
    let script = site.script(&reading(&table));
    let broken = [
        (")", ") oops"),
        ("'avro-confluent',", "'avro-confluent', 'oops' = '1',"),
        ("sesame'", "sesame' 'oops'"),
        ("sesame'", "sesame"),
    ];
    let broken = broken.iter().enumerate().map(|(number, (right, wrong))| {
        let line = table.replace('\n', " ");
        let (before, after) = line.rsplit_once(right).expect("a part of it");
        site.cluster.write(&format!("broken-{number}.sql"), &reading(&format!("{before}{wrong}{after}")))
    });
    let broken: Vec<String> = broken.collect();
    let commands = [
        &["explain", &script][..],
        &["run", &script, "-s", &saved, "--plan"],
        &["job", "show", &job],
        &["snapshots", "show", &saved],
        &["snapshots", "explain", &saved],
        &["snapshots", "show", &saved, "--query"],
        &["sql", "-e", &view, "-e", "SHOW CREATE VIEW v", "-e", "EXPLAIN SELECT * FROM v"],
        &["sql", "-e", &malformed_hint],
        &["sql", "-e", &with_login, "-e", "SHOW CREATE TABLE r"],
        &["sql", "-e", "SHOW CREATE TABLE s"],
        &["sql", "-e", "EXPLAIN SELECT * FROM s"],
        &["sql", "-e", "SELECT oops FROM s"],
        &["sql", "-e", "CREATE TABLE l LIKE s", "-e", "SHOW CREATE TABLE l"],
        &["sql", "-e", "SELECT * FROM s /*+ OPTIONS('format' = 'json') */"],
        &["audit"],
    ];
    let refused = broken.iter().map(|script| vec!["run", "-d", script.as_str()]);
    for command in commands.into_iter().map(<[_]>::to_vec).chain(refused) {
        for format in [&[][..], &["--json"]] {
            let ran = site.command(&site.admin, &[&command, format].concat()).env("WEIR_NAMESPACE", "shop").output();
            let ran = ran.expect("weir");
            let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
            assert!(!said.is_empty() && !said.contains("sesame") && !said.contains("Usage"), "{command:?}: {said}");
        }
    }
    assert!(
        site.ok(&ada, &["sql", "-e", "SHOW CREATE TABLE s"]).contains("'avro-confluent.bearer-auth.token' = '******'")
    );
    let login = format!("Authorization: Bearer {}", site.admin);
    for route in ["/metrics", "/jobs", &format!("/jobs/{job}")] {
        let (status, body) = ask_text(&site, "jobmanager", &format!("GET {route}"), &[&login]);
        assert_eq!((status, body.contains("sesame")), (200, false), "{route}: {body}");
    }
    let misplaced = site.script(&reading(&table.replace("token' =", "token'")));
    let error = site.refused(&ada, &["run", &misplaced], 3);
    assert!(error.contains("expected =, found ******") && !error.contains(SECRET), "{error}");
    assert!(!site.ok(&site.admin, &["audit"]).contains(SECRET));
    // The job needs the secret, so the replicated log contains it.
    let mut files = site.files_with(SECRET);
    files.retain(|file| !file.ends_with(".sql") && !file.starts_with("jobmanager/metadata/"));
    assert_eq!(files, [""; 0]);
}

#[test]
fn a_secret_that_is_named_is_one_of_the_jobs_namespace_and_is_kept_nowhere() {
    let mut site = Site::start(&["access.secrets_dir={files}"]);
    fs::create_dir(site.file("shop")).expect("a directory");
    fs::write(site.file("shop/registry"), "open-sesame\n").expect("a file");
    site.cluster.kill("tm-1");
    site.cluster.restart_with("tm-1", &[("WEIR_SECRET_shop__other", "close-sesame".to_owned())]);
    let ada = site.token("ada", &["developer:shop", "developer:bank"]);
    site.ok(&ada, &["stream", "create", "shop/in"]);
    let script = |name: &str| reading(&with_secret(&site, name));
    for name in ["secret:registry", "secret:other"] {
        // A successful savepoint proves that the job is running.
        let job = site.submit(&ada, &script(name).replace("'none'", "'fixed-delay'"), &["--namespace", "shop"]);
        site.ok(&ada, &["savepoint", &job]);
        let missing = site.refused(&ada, &["run", &site.script(&script(name)), "--namespace", "bank"], 8);
        assert!(missing.contains("no variable WEIR_SECRET_bank__"), "{missing}");
    }
    for anywhere in
        ["secret:env:WEIR_SECRET_shop__other".to_owned(), format!("secret:file:{}", site.file("shop/registry"))]
    {
        let why = site.refused(&ada, &["run", &site.script(&script(&anywhere)), "--namespace", "bank"], DENIED);
        assert_eq!(
            why,
            "referencing a variable or a file in option 'avro-confluent.bearer-auth.token' requires an admin"
        );
    }
    assert_eq!(site.files_with("sesame"), [""; 0]);
}
