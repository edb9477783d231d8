//! Resolves the names and ids by which users refer to jobs, snapshots and quota levels.
//!
//! Invariants:
//!
//! - An exact id or name takes precedence over any prefix match.
//! - A prefix of an id matches only if it is long enough that the user must have copied it.
//! - The id of a deleted object never resolves to another object.

use std::collections::BTreeSet;

use weir_types::access::Rights;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::quota::QuotaLevel;
use weir_types::snapshot::SnapshotState;
use weir_types::{Error, Result, location};

use super::{DeletedRecord, JobRecord, SnapshotEntry, State, no_job};
use crate::checkpoint::short;

/// The maximum number of candidates listed in the error for an ambiguous name.
const CANDIDATES_MAX: usize = 10;

impl State {
    /// Resolves a user's reference to a job. Tries, in order: the exact id, the name of a job that has not ended, the
    /// name of a table in a group, the newest ended job with that name, and an id prefix.
    ///
    /// # Errors
    /// `NOT_FOUND`, or `INVALID_ARGUMENT` if the reference is ambiguous.
    pub fn find_job(&self, text: &str, namespace: Option<&str>) -> Result<&JobRecord> {
        self.find_job_as(&Rights::ADMIN, text, namespace)
    }

    /// Like [`State::find_job`], but considers only the namespaces that are visible with `rights`.
    ///
    /// # Errors
    /// As [`State::find_job`].
    pub fn find_job_as(&self, rights: &Rights, text: &str, namespace: Option<&str>) -> Result<&JobRecord> {
        let is_seen = |job: &&JobRecord| rights.sees(&job.namespace);
        if let Some(job) = JobId::new(text).ok().and_then(|id| self.jobs.get(&id)).filter(is_seen) {
            return Ok(job);
        }
        let named = |job: &&JobRecord| job.name == text && namespace.is_none_or(|namespace| job.namespace == namespace);
        let (ended, mut found): (Vec<_>, Vec<_>) =
            self.jobs.values().filter(is_seen).filter(named).partition(|job| job.state.is_terminal());
        if found.is_empty() {
            found.extend(self.groups_with_table(rights, text, namespace));
        }
        if found.is_empty() {
            found.extend(ended.into_iter().max_by_key(|job| job.submitted_at));
        }
        if found.is_empty() {
            found.extend(self.jobs.values().filter(is_seen).filter(|job| begins(&job.id, text)));
        }
        match found.as_slice() {
            [] => Err(no_job(text)),
            [job] => Ok(job),
            several => {
                let ids: Vec<_> = several.iter().map(|job| job.id.as_str()).collect();
                Err(Error::invalid(format!("{text:?} matches more than one job"))
                    .with_detail(ids.join(", "))
                    .with_hint("Give one of these ids."))
            }
        }
    }

    /// Returns the jobs of the groups that have a table of this name, of which a namespace has at most one.
    fn groups_with_table(&self, rights: &Rights, table: &str, namespace: Option<&str>) -> Vec<&JobRecord> {
        let is_seen = |job: &&JobRecord| rights.sees(&job.namespace) && namespace.is_none_or(|of| job.namespace == of);
        self.jobs.values().filter(is_seen).filter(|job| job.has_group_table(table)).collect()
    }

    /// Resolves a job reference for selecting snapshots: returns all jobs with that name, or else the one job that it
    /// identifies.
    ///
    /// # Errors
    /// As [`State::find_job`].
    pub fn find_runs(&self, text: &str, namespace: Option<&str>) -> Result<BTreeSet<&JobId>> {
        self.find_runs_as(&Rights::ADMIN, text, namespace)
    }

    /// Like [`State::find_runs`], but considers only the namespaces that are visible with `rights`.
    ///
    /// # Errors
    /// As [`State::find_job`].
    pub fn find_runs_as(&self, rights: &Rights, text: &str, namespace: Option<&str>) -> Result<BTreeSet<&JobId>> {
        let jobs = self.jobs.values().map(|job| (&job.id, &job.name, &job.namespace));
        // An imported savepoint has the name of a job that never ran in this cluster.
        let all = jobs.chain(self.snapshots.values().map(|entry| (&entry.job, &entry.job_name, &entry.namespace)));
        let all = all.filter(|(.., of)| rights.sees(of));
        let named = all.filter(|(_, name, of)| *name == text && namespace.is_none_or(|namespace| *of == namespace));
        let mut runs: BTreeSet<&JobId> = named.map(|(job, ..)| job).collect();
        for group in self.groups_with_table(rights, text, namespace) {
            runs.extend(self.predecessors(&group.id).chain([&group.id]));
        }
        if runs.is_empty() || JobId::new(text).is_ok_and(|id| self.jobs.contains_key(&id)) {
            return Ok(BTreeSet::from([&self.find_job_as(rights, text, namespace)?.id]));
        }
        Ok(runs)
    }

    /// Resolves a user's reference to a snapshot: an id, a directory (path or URL), a name, or an id without its
    /// barrier number if only one snapshot matches.
    ///
    /// If `namespace` is given, names are looked up only in it; ids and directories are globally unique. A failed
    /// snapshot matches by name only if no other snapshot has that name. A reference never resolves to anything outside
    /// the catalogue.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the reference is malformed or ambiguous, `NOT_FOUND` if nothing matches.
    pub fn find_snapshot(&self, text: &str, namespace: Option<&str>) -> Result<&SnapshotEntry> {
        self.find_snapshot_as(&Rights::ADMIN, text, namespace)
    }

    /// Like [`State::find_snapshot`], but considers only the namespaces that are visible with `rights`.
    ///
    /// # Errors
    /// As [`State::find_snapshot`].
    pub fn find_snapshot_as(&self, rights: &Rights, text: &str, namespace: Option<&str>) -> Result<&SnapshotEntry> {
        let is_seen = |entry: &&SnapshotEntry| rights.sees(&entry.namespace);
        if text.split('/').any(|part| part == "..") || text.chars().any(char::is_control) {
            return Err(Error::invalid(format!("{text:?} is not a snapshot's id, name or directory"))
                .with_hint("Paths must be absolute, without `..`."));
        }
        if let Some(entry) = SnapshotId::new(text).ok().and_then(|id| self.snapshots.get(&id)).filter(is_seen) {
            return Ok(entry);
        }
        if text.contains('/') {
            return self.snapshot_in(rights, text);
        }
        let named = |entry: &&SnapshotEntry| {
            entry.annotations.name.as_deref() == Some(text) && namespace.is_none_or(|of| entry.namespace == of)
        };
        let mut found: Vec<_> = self.snapshots.values().filter(is_seen).filter(named).collect();
        if found.iter().any(|entry| entry.state != SnapshotState::Failed) {
            found.retain(|entry| entry.state != SnapshotState::Failed);
        }
        if found.is_empty() {
            found = self.snapshots.values().filter(is_seen).filter(|entry| tells_job(&entry.id, text)).collect();
        }
        match found.as_slice() {
            [entry] => Ok(entry),
            [] => Err(Error::not_found(format!("snapshot {text:?} is not in the catalogue"))
                .with_hint("`weir snapshots list` shows all of them.")),
            several => Err(ambiguous(text, several)),
        }
    }

    /// Returns the snapshot in a directory, preferring it to any failed snapshot that used the same directory.
    fn snapshot_in(&self, rights: &Rights, text: &str) -> Result<&SnapshotEntry> {
        // Older releases stored URLs without converting them to paths.
        let path = |place| location::path(place).unwrap_or(place);
        let canonical = location::Location::parse(text).map_or_else(|_| text.to_owned(), |parsed| parsed.to_string());
        let directory = canonical.trim_end_matches('/');
        let found = self
            .snapshots
            .values()
            .filter(|entry| path(&entry.directory) == directory && rights.sees(&entry.namespace));
        let found = found.max_by_key(|entry| (entry.state != SnapshotState::Failed, entry.barrier));
        found.ok_or_else(|| {
            Error::not_found(format!("no snapshot in the catalogue is stored in {text:?}"))
                .with_hint("`weir snapshots list` shows all of them.")
        })
    }

    /// Resolves a user's reference to a quota level. Job names may contain slashes, so if `job:NAMESPACE/NAME` matches
    /// no known job, `NAMESPACE/NAME` is also tried as a whole job name.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the string is not a level, or matches jobs in more than one namespace.
    pub fn find_level(&self, text: &str) -> Result<QuotaLevel> {
        let level: QuotaLevel = text.parse()?;
        let QuotaLevel::Job { namespace, name } = &level else { return Ok(level) };
        let whole = format!("{namespace}/{name}");
        if text.strip_prefix("job:") != Some(&whole) || self.is_known(&level) {
            return Ok(level);
        }
        let of_jobs = self.jobs.values().map(|job| (&job.namespace, job.name.as_str()));
        let named = of_jobs.chain(self.snapshots.values().map(|entry| (&entry.namespace, entry.charged_job_name())));
        let namespaces: BTreeSet<&String> = named.filter(|(_, name)| *name == whole).map(|(of, _)| of).collect();
        let mut levels: Vec<_> =
            namespaces.into_iter().map(|of| QuotaLevel::Job { namespace: of.clone(), name: whole.clone() }).collect();
        match levels.len() {
            0 => Ok(level),
            1 => Ok(levels.remove(0)),
            _ => {
                let levels: Vec<String> = levels.iter().map(ToString::to_string).collect();
                Err(Error::invalid(format!("{text:?} matches more than one job"))
                    .with_detail(levels.join(", "))
                    .with_hint("Write one of these."))
            }
        }
    }

    /// Returns whether a job level has any job, snapshot, quota or policy. Other levels are always known.
    fn is_known(&self, level: &QuotaLevel) -> bool {
        let QuotaLevel::Job { namespace, name } = level else { return true };
        self.jobs.values().any(|job| job.namespace == *namespace && job.name == *name)
            || self.snapshots.at_level(level).is_some()
            || self.quotas.set.contains_key(level)
            || self.retention.policies.contains_key(level)
    }

    /// Returns the records of deleted snapshots, optionally filtered by job name or id. The jobs themselves need not
    /// exist any more.
    pub fn deleted_of(&self, job: Option<&str>) -> Vec<&DeletedRecord> {
        let records = &self.retention.deleted;
        let Some(job) = job else { return records.iter().collect() };
        let named: Vec<_> = records.iter().filter(|record| record.job_name == job).collect();
        if named.is_empty() { records.iter().filter(|record| begins(&record.job, job)).collect() } else { named }
    }
}

/// Returns whether `text` is a prefix of the job id, at least as long as the prefix in snapshot ids. Such a prefix is
/// unlikely to match by accident.
fn begins(job: &JobId, text: &str) -> bool {
    text.len() >= short(job).len() && job.as_str().starts_with(text)
}

/// Returns whether `text` is the snapshot's id without its barrier number. Arbitrary prefixes are not accepted, because
/// one could be the full id of a deleted snapshot.
fn tells_job(snapshot: &SnapshotId, text: &str) -> bool {
    snapshot.as_str().rsplit_once('-').is_some_and(|(job, _)| job == text.strip_suffix('-').unwrap_or(text))
}

fn ambiguous(text: &str, several: &[&SnapshotEntry]) -> Error {
    let in_one = several.windows(2).all(|pair| pair[0].namespace == pair[1].namespace);
    let candidate = |entry: &&SnapshotEntry| match in_one {
        true => entry.id.to_string(),
        false => format!("{} in namespace {}", entry.id, entry.namespace),
    };
    let mut candidates: Vec<_> = several.iter().take(CANDIDATES_MAX).map(candidate).collect();
    if several.len() > CANDIDATES_MAX {
        candidates.push("…".to_owned());
    }
    Error::invalid(format!("{text:?} matches more than one snapshot"))
        .with_detail(candidates.join(", "))
        .with_hint("Give one of these ids, or select a namespace with --namespace.")
}

#[cfg(test)]
mod tests {
    use weir_types::Code;
    use weir_types::annotations::AnnotationChange;
    use weir_types::job::JobChange;
    use weir_types::time::Millis;

    use super::super::fixture::{change, delete, fail, job, run, run_in, savepoint, take};
    use super::super::{Command, State};
    use super::*;
    use crate::checkpoint::Trigger;

    fn rename(state: &mut State, snapshot: &SnapshotId, name: &str) {
        let change = AnnotationChange { name: Some(name.to_owned()), ..AnnotationChange::default() };
        state.apply(Millis(1), Command::Annotate { snapshot: snapshot.clone(), request: None, change }).unwrap();
    }

    #[test]
    fn a_name_is_no_beginning_of_another_jobs_id() {
        let mut state = State::default();
        // Their ids are 00000001aaaa and so on.
        run(&mut state, 1, "payroll", None);
        run(&mut state, 2, "0", None);
        run(&mut state, 3, "00000001", None);
        let found = |state: &State, text: &str| state.find_job(text, None).map(|job| job.id.clone());
        let code = |state: &State, text: &str| found(state, text).unwrap_err().code;
        assert_eq!(found(&state, "0").unwrap(), job(2));
        assert_eq!(found(&state, "00000001").unwrap(), job(3), "names go before the beginnings of ids, however long");
        assert_eq!(found(&state, "00000001aaaa").unwrap(), job(1), "whole ids go before names");
        assert_eq!(found(&state, "00000001a").unwrap(), job(1));
        for text in ["", "00", "0000000", "00000001b"] {
            assert_eq!(code(&state, text), Code::NotFound, "{text:?}");
        }
        change(&mut state, 2, 2, JobChange::Finish);
        assert_eq!(found(&state, "0").unwrap(), job(2), "it is the one that bears the name, though it has ended");
        run(&mut state, 4, "0", None);
        assert_eq!(found(&state, "0").unwrap(), job(4), "it runs");
        run(&mut state, 5, "0", None);
        assert_eq!(code(&state, "0"), Code::InvalidArgument);
        for number in [5, 4] {
            change(&mut state, 3, number, JobChange::Finish);
        }
        state.jobs.get_mut(&job(4)).unwrap().submitted_at = Millis(2);
        assert_eq!(found(&state, "0").unwrap(), job(4), "the newest");
        let runs = |text: &str| state.find_runs(text, None).unwrap().into_iter().cloned().collect::<Vec<_>>();
        assert_eq!((runs("0"), runs(job(5).as_str())), (vec![job(2), job(4), job(5)], vec![job(5)]));
    }

    #[test]
    fn a_level_may_name_a_job_with_a_slash() {
        let mut state = State::default();
        run(&mut state, 1, "team/orders", None);
        let found = |state: &State, text: &str| state.find_level(text).map(|level| level.to_string());
        for text in ["job:team/orders", "job:default/team/orders"] {
            assert_eq!(found(&state, text).unwrap(), "job:default/team/orders");
        }
        assert_eq!(found(&state, "job:team/bills").unwrap(), "job:team/bills", "it may come yet");
        run_in(&mut state, 2, "team/orders", "other");
        let error = found(&state, "job:team/orders").unwrap_err();
        assert_eq!(error.detail.as_deref(), Some("job:default/team/orders, job:other/team/orders"));
        run_in(&mut state, 3, "orders", "team");
        assert_eq!(found(&state, "job:team/orders").unwrap(), "job:team/orders", "it is what it reads as");
    }

    #[test]
    fn deleted_snapshot_id_is_not_matched_as_a_prefix_of_another() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        (1..=12).for_each(|number| drop(take(&mut state, number, 1, number)));
        for number in (1..=11).filter(|number| *number != 2) {
            delete(&mut state, 20, &savepoint(1, number), false).unwrap();
            state.apply(Millis(21), Command::Deleted { snapshot: savepoint(1, number) }).unwrap();
        }
        let found = |state: &State, text: &str| state.find_snapshot(text, None).map(|entry| entry.id.clone());
        assert_eq!(found(&state, "sp-00000001-1").unwrap_err().code, Code::NotFound);
        assert_eq!(found(&state, "sp-00000001").unwrap_err().code, Code::InvalidArgument);
        delete(&mut state, 22, &savepoint(1, 2), false).unwrap();
        state.apply(Millis(23), Command::Deleted { snapshot: savepoint(1, 2) }).unwrap();
        for text in ["sp-00000001", "sp-00000001-"] {
            assert_eq!(found(&state, text).unwrap(), savepoint(1, 12), "{text}");
        }
        for text in ["s", "sp", "sp-", "sp-0", "sp-0000000"] {
            assert_eq!(found(&state, text).unwrap_err().code, Code::NotFound, "{text}");
        }
        let deleted = |job: &str| state.deleted_of(Some(job)).len();
        assert_eq!([deleted("clicks"), deleted("00000001"), deleted("0"), deleted("")], [11, 11, 0, 0]);
    }

    #[test]
    fn snapshots_are_found_by_id_directory_and_name() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        let first = take(&mut state, 1, 1, 1);
        let second = take(&mut state, 2, 1, 2);
        rename(&mut state, &first, "nightly");
        let found = |text: &str| state.find_snapshot(text, None).map(|entry| entry.id.clone());
        for text in
            [first.as_str(), "nightly", &format!("/{first}"), &format!("/{first}/"), &format!("file:///{first}")]
        {
            assert_eq!(found(text).unwrap(), first, "{text}");
        }
        assert_eq!(found("sp-00000001-2").unwrap(), second);
        let several = found("sp-00000001").unwrap_err();
        assert_eq!(several.code, Code::InvalidArgument);
        assert_eq!(several.detail, Some(format!("{first}, {second}")));
        for text in ["", "sp-x", "/", "/nowhere", "night"] {
            assert_eq!(found(text).unwrap_err().code, Code::NotFound, "{text}");
        }
        rename(&mut state, &second, "nightly");
        assert_eq!(state.find_snapshot("nightly", None).unwrap_err().code, Code::InvalidArgument);
    }

    #[test]
    fn names_are_looked_for_in_a_namespace_and_a_failed_attempt_takes_none_away() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        run_in(&mut state, 2, "clicks", "other");
        let here = take(&mut state, 1, 1, 1);
        let there = take(&mut state, 2, 2, 1);
        let failed = fail(&mut state, 3, 1, 2, Trigger::User, Code::Timeout);
        [&here, &there, &failed].into_iter().for_each(|snapshot| rename(&mut state, snapshot, "nightly"));
        let found = |text: &str, namespace| state.find_snapshot(text, namespace).map(|entry| entry.id.clone());
        assert_eq!(found("nightly", Some("default")).unwrap(), here);
        assert_eq!(found("nightly", Some("other")).unwrap(), there);
        assert_eq!(found("nightly", Some("none")).unwrap_err().code, Code::NotFound);
        assert_eq!(found(here.as_str(), Some("other")).unwrap(), here, "an id is an id everywhere");
        let ambiguous = found("nightly", None).unwrap_err();
        assert_eq!(ambiguous.code, Code::InvalidArgument);
        let candidates = format!("{here} in namespace default, {there} in namespace other");
        assert_eq!(ambiguous.detail, Some(candidates));
    }

    #[test]
    fn malicious_snapshot_names_are_rejected() {
        let mut state = State::default();
        run(&mut state, 1, "clicks", None);
        take(&mut state, 1, 1, 1);
        for text in ["../../x", "/a/../sp-00000001-1", "..", "/sp-00000001-1/..", "a\0b", "x\ny"] {
            assert_eq!(state.find_snapshot(text, None).unwrap_err().code, Code::InvalidArgument, "{text:?}");
        }
    }
}
