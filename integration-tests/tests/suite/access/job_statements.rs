//! Tests that SQL statements and options about jobs require the same rights as the equivalent commands.

use super::{DENIED, IDLE, NOT_FOUND, Site, each, text};

#[test]
fn sql_lists_stops_and_restores_jobs_with_the_rights_of_its_caller() {
    let site = Site::start(&[]);
    let ada = site.token("ada", &["developer:shop"]);
    let bob = site.token("bob", &["developer:bank"]);
    let viewer = site.token("carl", &["viewer:shop"]);
    let job = site.submit(&ada, IDLE, &[]);
    site.ok(&ada, &["savepoint", &job]);
    assert_eq!(each(&site.json(&viewer, &["sql", "-e", "SHOW JOBS"])["rows"], "job id"), [job.as_str()]);
    assert!(!site.ok(&bob, &["sql", "-e", "SHOW JOBS"]).contains(&job));

    let stop = format!("STOP JOB '{job}' WITH SAVEPOINT");
    for statement in [&stop, &format!("STOP JOB '{job}'")] {
        site.refused(&viewer, &["sql", "-e", statement], DENIED);
        site.refused(&bob, &["sql", "-e", statement], NOT_FOUND);
    }
    let stopped = &site.json(&ada, &["sql", "-e", &stop])["rows"][0];
    let restore = |from: &str| {
        format!(
            "SET 'execution.savepoint.path' = '{}'; {}",
            text(&stopped[from]),
            IDLE.replace("CREATE TABLE", "CREATE TEMPORARY TABLE")
        )
    };
    for (from, code) in [("savepoint", NOT_FOUND), ("savepoint path", DENIED)] {
        site.refused(&bob, &["run", "-d", &site.script(&restore(from))], code);
        site.refused(&bob, &["sql", "-e", &restore(from)], code);
    }
    let restored = site.submit(&ada, &format!("{}; RESET;", restore("savepoint")), &[]);
    site.ok(&ada, &["sql", "-e", &format!("STOP JOB '{restored}'; {}", restore("savepoint"))]);
    let mut origins = each(&site.json(&ada, &["list", "-a"]), "restored_from");
    origins.sort();
    assert_eq!(origins, [String::new(), text(&stopped["savepoint"]), text(&stopped["savepoint"])]);
}
