//! Applies a random history of commits while processes are killed and input expires, and compares every sink with an oracle
//! after each commit. `WEIR_CHAOS_SEED` selects another history.
//!
//! A commit may be rejected only for a reason that the test can name, and `--plan` must predict it. Rows keep arriving during
//! a deployment. They have the value [`NEUTRAL`], so that the expected results do not depend on the time of the switch.

mod oracle;
mod project;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::polling::Polling;
use weir_integration_tests::random::Random;
use weir_testkit::size::sized;

use super::actions;
use crate::support::lines;
use oracle::{Results, Row};
use project::{Change, INPUTS, Kind, NEUTRAL, Project, Statement, WINDOW};

/// The changes that follow the first commit. Later ones are chosen from the same list at random.
const CHANGES: [Change; 14] = [
    Change::EditView,
    Change::Split,
    Change::RenameAndEdit,
    Change::Revert,
    Change::Merge,
    Change::EditFilter,
    Change::Revert,
    Change::Reformat,
    Change::EditFactor,
    Change::SplitAndEdit,
    Change::Add,
    Change::Rename,
    Change::EditFilter,
    Change::Revert,
];
const VICTIMS: [&str; 6] = ["apply", "apply", "tm-1", "tm-1", "jobmanager", "store"];

struct History {
    cluster: Cluster,
    random: Random,
    rows: Vec<Row>,
    /// The number of records that the first input has lost.
    expired: usize,
    deployed: Project,
    /// The possible results of each statement. There are several only after an edit from now on, because a later update
    /// may or may not rebuild such state.
    results: BTreeMap<String, Vec<Results>>,
    /// The commit to which a revert returns, with its results when it was replaced.
    previous: Option<(Project, BTreeMap<String, Vec<Results>>)>,
    /// The sinks whose statements have been edited from now on.
    partial: BTreeSet<String>,
}

#[test]
fn every_sink_is_exact_after_each_commit_of_a_random_history() {
    let seed = std::env::var("WEIR_CHAOS_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut history = History::start(seed);
    for number in 0..sized(7, 50) {
        let mut change = CHANGES[number % CHANGES.len()];
        let next = loop {
            if number >= CHANGES.len() {
                change = *history.random.one_of(&CHANGES);
            }
            let next = match change {
                Change::Revert => history.previous.as_ref().map(|(project, _)| project.clone()),
                _ => history.deployed.changed(change, number, &mut history.random),
            };
            match next {
                Some(next) => break next,
                None => change = Change::EditFilter,
            }
        };
        println!("commit {number} of seed {seed}: {change:?}");
        let before = history.rows.len();
        history.commit(change, next);
        history.append_rows();
        history.check_sinks();
        if number % 4 == 3 {
            // A rollback needs the input since its update.
            let end = if history.random.below(3) == 0 { history.rows.len() } else { before };
            history.expire(end);
        }
    }
}

impl History {
    fn start(seed: u64) -> Self {
        let cluster = Cluster::start(1, 32);
        for input in INPUTS {
            cluster.weir_json(&["stream", "create", &format!("test/{input}"), "--partitions", "1"]);
        }
        let mut random = Random::new(seed);
        let deployed = Project::first(&mut random);
        let mut history = Self {
            cluster,
            random,
            rows: Vec::new(),
            expired: 0,
            deployed: deployed.clone(),
            results: BTreeMap::new(),
            previous: None,
            partial: BTreeSet::new(),
        };
        history.append_rows();
        history.write(&deployed);
        assert_eq!(super::apply(&history.cluster, &[]), ["submit first", "submit second"]);
        history.record(deployed, false, &[]);
        history.check_sinks();
        history
    }

    fn write(&self, project: &Project) {
        let _missing_at_first = std::fs::remove_dir_all(self.cluster.path("jobs"));
        std::fs::create_dir(self.cluster.path("jobs")).expect("a directory");
        for (file, text) in project.texts() {
            self.cluster.write(&format!("jobs/{file}.sql"), &text);
        }
    }

    fn append(&mut self, rows: &[Row]) {
        let first = self.rows.len();
        let record =
            |(index, row): (usize, &Row)| json!({"id": first + index, "k": row.key, "v": row.value, "time": row.time});
        let file = self.cluster.write("rows.jsonl", &lines(&rows.iter().enumerate().map(record).collect::<Vec<_>>()));
        for input in INPUTS {
            self.cluster.weir_json(&["stream", "append", &format!("test/{input}"), &file]);
        }
        self.rows.extend(rows);
    }

    /// Appends rows that close a window, change every sink, and leave the next window half filled.
    fn append_rows(&mut self) {
        let start = self.rows.last().map_or(WINDOW / 2, |row| row.time);
        let row = |index: i64| Row {
            key: self.random.below(3) as i64,
            value: if index == 0 { NEUTRAL } else { self.random.below(NEUTRAL as u64) as i64 },
            time: start + index / 2,
        };
        let rows: Vec<Row> = (0..=2 * WINDOW).map(row).collect();
        self.append(&rows);
    }

    fn expire(&mut self, end: usize) {
        let stream = format!("test/{}", INPUTS[0]);
        self.cluster.weir_json(&["stream", "truncate", &stream, "--before", &format!("0={end}"), "--force"]);
        self.expired = end;
    }

    /// Runs the command, and returns its report with the names of the jobs that it has rejected.
    fn apply(&self, flags: &[&str]) -> (Value, Vec<String>) {
        let (_, report) = super::try_apply(&self.cluster, &[&["--prune"], flags].concat());
        let resources = report["resources"].as_array().expect("resources").iter();
        let failed = resources.filter(|resource| !resource["error"].is_null());
        let failed = failed.map(|resource| resource["name"].as_str().expect("a name").to_owned()).collect();
        (report, failed)
    }

    fn commit(&mut self, change: Change, next: Project) {
        self.write(&next);
        let (plan, rejected) = self.apply(&["--plan"]);
        println!("  {:?}, rejected: {rejected:?}", actions(&plan));
        let origins = |file: &str| {
            let old = next.sinks_of(file).into_iter().filter_map(|sink| self.deployed.statements.get(sink));
            old.map(|statement| statement.file.as_str()).collect::<BTreeSet<_>>()
        };
        let is_impossible =
            change == Change::SplitAndEdit || next.files().into_iter().any(|file| origins(file).len() > 1);
        assert!(!is_impossible || !rejected.is_empty(), "{plan:#}");
        assert!(change != Change::Reformat || plan["changes"] == 0, "{plan:#}");
        for file in rejected.iter().filter(|_| !is_impossible) {
            assert!(next.sinks_of(file).into_iter().any(|sink| self.may_be_rejected(&next, sink)), "{plan:#}");
            for job in origins(file).into_iter().filter(|_| change == Change::Revert) {
                assert_ne!(self.cluster.weir(&["update", job, "--rollback", "--plan"]).code, 0, "{plan:#}");
            }
        }
        let adds_statement = next.statements.keys().any(|sink| !self.deployed.statements.contains_key(sink));
        if is_impossible || (adds_statement && !rejected.is_empty()) {
            let (report, failed) = self.apply(&[]);
            assert!(failed == rejected && report["changes"] == 0, "{report:#}");
            self.write(&self.deployed);
            return;
        }
        let from_now = self.deploy_under_kills(rejected);
        if change == Change::Reformat {
            // A later revert must recognise the previous version in its new layout.
            self.previous.iter_mut().for_each(|(project, _)| project.is_lower_case = next.is_lower_case);
            self.deployed = next;
        } else {
            self.record(next, change == Change::Revert, &from_now);
        }
    }

    /// Returns whether exact results may be impossible for a statement of the next commit.
    fn may_be_rejected(&self, next: &Project, sink: &str) -> bool {
        let statement = &next.statements[sink];
        let has_expired = statement.input == 0 && self.expired > 0;
        match self.deployed.statements.get(sink) {
            None => has_expired || self.results.contains_key(sink),
            Some(old) => {
                let has_other_filter = self.deployed.filter(old) != next.filter(statement);
                let is_partial = self.partial.contains(sink) && statement.kind != Kind::Copy;
                (has_other_filter && has_expired && statement.kind != Kind::Copy)
                    || (is_partial && (has_other_filter || old.factor != statement.factor))
            }
        }
    }

    /// Deploys the directory, and returns the jobs that have needed `--from-now`. The first run or a server is killed at a
    /// random moment.
    fn deploy_under_kills(&mut self, mut from_now: Vec<String>) -> Vec<String> {
        fn flags(from_now: &[String]) -> Vec<&str> {
            from_now.iter().flat_map(|file| ["--from-now", file]).collect()
        }
        let time = self.rows.last().map_or(0, |row| row.time);
        let arriving = [0, 1, 2].map(|key| Row { key, value: NEUTRAL, time });
        self.append(&arriving);
        let mut run =
            self.cluster.weir_in_background(&[&["apply", "jobs", "--prune"], flags(&from_now).as_slice()].concat());
        self.append(&arriving);
        // The pause only selects the moment of the fault. Every moment must give the same results.
        std::thread::sleep(Duration::from_millis(self.random.below(600)));
        let victim = *self.random.one_of(&VICTIMS);
        match victim {
            "apply" => run.kill().expect("a process"),
            server => {
                self.cluster.kill(server);
                self.cluster.restart(server);
            }
        }
        self.append(&arriving);
        run.wait().expect("a process");
        let polling = Polling::start();
        loop {
            let (report, failed) = self.apply(&flags(&from_now));
            if failed.is_empty() {
                break;
            }
            for resource in report["resources"].as_array().expect("resources") {
                let Some(message) = resource["error"]["message"].as_str() else { continue };
                println!("  {} has failed: {message}", resource["name"]);
                // A new leader does not know from which position the open windows can be replayed.
                if victim == "jobmanager" && message.ends_with("try again when the open windows have closed") {
                    from_now.extend(resource["name"].as_str().map(str::to_owned));
                }
            }
            assert!(polling.retry(), "{report:#}");
        }
        let (report, failed) = self.apply(&[]);
        assert!(failed.is_empty() && report["changes"] == 0, "{report:#}");
        from_now
    }

    /// Tells the oracle about a commit. The files in `from_now` were deployed with that flag.
    fn record(&mut self, next: Project, is_revert: bool, from_now: &[String]) {
        let replaced = (self.deployed.clone(), self.results.clone());
        for (sink, statement) in &next.statements {
            let filter = next.filter(statement);
            let is_from_now = from_now.contains(&statement.file);
            let saved = self.previous.as_ref().and_then(|(_, results)| results.get(sink)).filter(|_| is_revert);
            let is_sibling = |other: &&Statement| other.file == statement.file && other.input == statement.input;
            let sibling = self.deployed.statements.iter().find(|(_, other)| is_sibling(other));
            let head = if statement.input == 0 { self.expired } else { 0 };
            let start = sibling.and_then(|(sink, _)| replaced.1.get(sink)).map_or(head, |results| results[0].start);
            let mut possible = Vec::new();
            for mut kept in self.results.remove(sink).unwrap_or_else(|| vec![Results::new(statement, filter, start)]) {
                let is_edited = kept.filter != filter;
                kept.edit_from_now(statement, filter);
                let mut rebuilt = kept.clone();
                rebuilt.rebuild(&self.rows);
                possible.extend((!is_from_now || is_revert).then_some(rebuilt));
                for saved in saved.into_iter().flatten() {
                    let mut restored = kept.clone();
                    restored.rebuild_from(saved, &self.rows);
                    possible.push(restored);
                }
                possible.extend((is_from_now || !is_edited).then_some(kept));
                self.partial.extend((is_from_now && is_edited).then(|| sink.clone()));
            }
            let mut distinct = Vec::new();
            for results in possible {
                distinct.extend((!distinct.contains(&results)).then_some(results));
            }
            assert!(distinct.len() == 1 || self.partial.contains(sink), "{sink}");
            self.results.insert(sink.clone(), distinct);
        }
        self.previous = (next != replaced.0).then_some(replaced);
        self.deployed = next;
    }

    /// Waits until every job has a checkpoint of all input, and every sink has its expected rows.
    fn check_sinks(&mut self) {
        self.results.values_mut().flatten().for_each(|results| results.read(&self.rows));
        for file in self.deployed.files() {
            let polling = Polling::start();
            let found = loop {
                let has_checkpoint = self.has_checkpoint(file);
                let sinks = self.deployed.sinks_of(file).into_iter();
                let found: Vec<_> = sinks.map(|sink| (sink, self.read(sink))).collect();
                let expected =
                    |sink: &str| Vec::from_iter(self.results[sink].iter().map(|it| Some(it.sink(&self.rows))));
                match found.iter().find(|(sink, rows)| !expected(sink).contains(rows)) {
                    None if has_checkpoint => break found,
                    None => assert!(polling.retry(), "job {file} has no checkpoint of its input"),
                    Some((sink, rows)) => assert!(
                        polling.retry(),
                        "{sink} has {rows:?} instead of one of {:?}: {:#?}",
                        expected(sink),
                        self.deployed
                    ),
                }
            };
            for (sink, rows) in found {
                let possible = self.results.get_mut(sink).expect("a statement");
                possible.retain(|results| Some(results.sink(&self.rows)) == rows);
            }
        }
    }

    /// Takes a checkpoint, and returns whether it covers all input.
    fn has_checkpoint(&self, job: &str) -> bool {
        let taken = serde_json::from_str::<Value>(&self.cluster.weir(&["--json", "checkpoint", job]).stdout);
        let is_at_end = |source: &Value| source["offset"] == self.rows.len();
        taken.is_ok_and(|taken| taken["sources"].as_array().is_some_and(|sources| sources.iter().all(is_at_end)))
    }

    /// Returns the sorted rows of a sink, or `None` if it cannot be read yet.
    fn read(&self, sink: &str) -> Option<Vec<(i64, i64)>> {
        let kind = self.deployed.statements[sink].kind;
        let ran = match kind {
            Kind::Table => self.cluster.weir(&["sql", "--format", "json", "-e", &format!("SELECT k, v FROM {sink}")]),
            _ => self.cluster.weir(&["stream", "read", &format!("test/{sink}")]),
        };
        let pair = |row: &Value| row["k"].as_i64().zip(row["v"].as_i64());
        let mut rows = Vec::new();
        for record in ran.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            if kind == Kind::Upserts {
                rows.retain(|(key, _)| record["k"] != *key);
            }
            if let Some(retracted) = pair(&record["before"]) {
                let position = rows.iter().position(|row| *row == retracted);
                rows.swap_remove(position.unwrap_or_else(|| panic!("{sink} retracts {retracted:?}, which it lacks")));
            }
            rows.extend(pair(&record).or(pair(&record["after"])));
        }
        rows.sort_unstable();
        (ran.code == 0).then_some(rows)
    }
}
