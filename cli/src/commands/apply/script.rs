//! Compares a script with the version that a job has stored.
//!
//! A stored script lacks its secrets, so `weir apply` stores a digest of the whole script among the job's settings. The
//! digest also marks the job as deployed by this command. The script's own statements come first. If it uses shared definitions
//! or the catalogue, the digests of those inputs follow.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use ring::pbkdf2;
use weir_proto::pb::client::v1 as pb;
use weir_sql::{APPLY_DIGEST, RESTORE_PATHS, assigned_settings, significant_tokens, without_secrets};

use super::names;
use crate::sql::statements::{split, words};

/// Every viewer can read a digest, so testing a guessed secret against it must be slow.
const SECRET_ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(99_999);
/// Separates the digest of a script from that of its inputs.
const SEPARATOR: char = '.';
const PARALLELISM: &str = "parallelism.default";
/// The settings that a job does not store beside its script.
const OF_THE_JOB: [&str; 3] = ["pipeline.name", PARALLELISM, "parallelism.min"];
/// The settings that Weir adds to a submission.
const IMPLICIT: [&str; 2] = [weir_sql::WORKING_DIRECTORY, weir_sql::UPSERT_TABLES];

/// A script in which the URIs of artifacts have replaced the paths of files.
#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) text: String,
    text_digest: String,
    /// The digest of the shared definitions in the text, or empty if there are none.
    shared_digest: String,
    /// The digest of the declarations and the materialized tables that the script uses, or empty if there are none.
    pub(super) inputs_digest: String,
    /// The versions of jobs whose plan is that of this script, whatever their text.
    pub(super) same_plans: Vec<pb::JobVersionRef>,
    masked: String,
}

impl Script {
    /// `shared` are the names of the shared definitions that have been copied into the text.
    pub(super) fn new(namespace: &str, name: &str, text: String, shared: &BTreeSet<String>) -> Self {
        let masked = without_secrets(&text);
        let salt = format!("weir apply\0{namespace}\0{name}");
        let (text_digest, shared_digest) = if shared.is_empty() {
            (digest(&salt, &text), String::new())
        } else {
            let is_shared = |statement: &&str| names::declared(statement).is_some_and(|it| shared.contains(&it.name));
            let (copied, own): (Vec<_>, Vec<_>) = split(&text).iter().map(|it| it.text).partition(is_shared);
            (digest(&salt, &own.join("\n;\n")), digest(&salt, &copied.join("\n;\n")))
        };
        Self { text, text_digest, shared_digest, inputs_digest: String::new(), same_plans: Vec::new(), masked }
    }

    /// Returns the digest that a job stores.
    pub(super) fn digest(&self) -> String {
        match self.all_inputs().as_str() {
            "" => self.text_digest.clone(),
            inputs => format!("{}{SEPARATOR}{inputs}", self.text_digest),
        }
    }

    fn all_inputs(&self) -> String {
        format!("{}{}", self.shared_digest, self.inputs_digest)
    }

    /// Returns whether `weir apply` has deployed a version from this file, whatever the shared definitions were.
    pub(super) fn has_own_statements_of(&self, version: &pb::JobVersion) -> bool {
        let has_digest = version.options.get(APPLY_DIGEST).is_some_and(|digest| parts(digest).0 == self.text_digest);
        has_digest && !self.shared_digest.is_empty()
    }

    /// Returns whether a job that the cluster has forgotten has finished with this script.
    pub(super) fn has_finished(&self, writer: &pb::SinkWriter) -> bool {
        writer.finished_digest.as_ref().is_some_and(|digest| parts(digest).0 == self.text_digest)
    }

    /// Returns whether a version was planned with the inputs that the script has now.
    pub(super) fn has_inputs_of(&self, version: &pb::JobVersion) -> bool {
        version.options.get(APPLY_DIGEST).map_or("", |digest| parts(digest).1) == self.all_inputs()
    }

    /// Returns whether `weir apply` has deployed a version of a job with the plan of this script.
    pub(super) fn has_plan_of(&self, job_id: &str, version: &pb::JobVersion) -> bool {
        self.same_plans.iter().any(|same| same.job_id == job_id && same.number == version.number)
            && version.options.contains_key(APPLY_DIGEST)
            && self.edited_parallelism(version).is_none()
    }

    /// Returns whether a version is known to have this script and its inputs, apart from its layout and comments.
    pub(super) fn matches(&self, version: &pb::JobVersion) -> bool {
        let are_secrets_comparable = self.masked == self.text || version.options.contains_key(APPLY_DIGEST);
        are_secrets_comparable && self.has_inputs_of(version) && self.may_match(version)
    }

    /// Returns whether no difference from the script of a version is known. Without a digest, its secrets are unknown.
    pub(super) fn may_match(&self, version: &pb::JobVersion) -> bool {
        if statements(&self.masked) != statements(&version.sql) {
            return false;
        }
        let mut wanted = assigned_settings(&self.masked);
        let mut stored = assigned_settings(&version.sql);
        // `weir resume` with another script keeps the digest, so the digest alone proves nothing.
        if let Some(digest) = version.options.get(APPLY_DIGEST) {
            return parts(digest).0 == self.text_digest && wanted == stored;
        }
        // The SQL shell stores the settings of its session beside the script.
        stored.extend(version.options.clone());
        for settings in [&mut stored, &mut wanted] {
            settings.retain(|key, _| !IMPLICIT.contains(&key.as_str()));
        }
        wanted.retain(|key, _| stored.contains_key(key) || !OF_THE_JOB.contains(&key.as_str()));
        wanted == stored
    }

    /// Returns the script's parallelism if it has been edited since a version. A job otherwise keeps its own.
    pub(super) fn edited_parallelism(&self, version: &pb::JobVersion) -> Option<u32> {
        let of = |script: &str| assigned_settings(script).get(PARALLELISM)?.trim().parse::<u32>().ok();
        of(&self.masked).filter(|wanted| of(&version.sql) != Some(*wanted))
    }

    /// Returns the id or the directory of the snapshot from which a new job starts.
    pub(super) fn named_snapshot(&self) -> Option<String> {
        let mut settings = assigned_settings(&self.masked);
        RESTORE_PATHS.iter().find_map(|key| settings.remove(*key))
    }

    /// Returns whether a new job starts from the snapshot with this id or directory.
    pub(super) fn starts_from(&self, snapshot: &str) -> bool {
        let normalized = |name: &str| name.trim().trim_start_matches("file://").trim_end_matches('/').to_owned();
        self.named_snapshot().is_some_and(|named| normalized(&named) == normalized(snapshot))
    }

    /// Returns the lines that only a version has, after `-`, and those that only this script has, after `+`.
    pub(super) fn changed_lines(&self, version: &pb::JobVersion) -> Vec<String> {
        let only_in = |sign: char, script: &str, other: &str| {
            let known: BTreeSet<&str> = other.lines().map(str::trim).chain([""]).collect();
            let lines = script.lines().map(str::trim).filter(|line| !known.contains(line));
            lines.map(|line| format!("{sign} {line}")).collect::<Vec<_>>()
        };
        [only_in('-', &version.sql, &self.masked), only_in('+', &self.masked, &version.sql)].concat()
    }
}

fn digest(salt: &str, text: &str) -> String {
    let iterations = if without_secrets(text) == text { NonZeroU32::MIN } else { SECRET_ITERATIONS };
    let tokens = significant_tokens(text).join("\0");
    let mut digest = [0; 16];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt.as_bytes(), tokens.as_bytes(), &mut digest);
    format!("{:032x}", u128::from_be_bytes(digest))
}

/// Splits a stored digest into that of the script and that of its inputs.
fn parts(digest: &str) -> (&str, &str) {
    digest.split_once(SEPARATOR).unwrap_or((digest, ""))
}

/// Returns the tokens of all statements but `SET`.
fn statements(script: &str) -> Vec<String> {
    let others = split(script).into_iter().filter(|statement| words(statement.text, 1) != ["SET"]);
    others.flat_map(|statement| significant_tokens(statement.text)).collect()
}
