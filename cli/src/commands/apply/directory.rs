//! Reads the desired state of a namespace from a directory.
//!
//! Symbolic links are followed and hidden entries are ignored, because Kubernetes mounts a ConfigMap as links into a
//! hidden directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_proto::pb::client::v1 as pb;
use weir_service::config::{self, Config};
use weir_service::units::{ByteSize, TimeSpan};
use weir_types::quota::{QuotaDimension, QuotaLevel, QuotaLimits};
use weir_types::{Error, Result};

use super::definitions::Definitions;
use super::names;
use super::variables::Variables;
use crate::commands::run::read_script;
use crate::connect::timeout_ms;

/// The file with the quotas and policies.
const LIMITS_FILE: &str = "namespace.toml";

/// The contents of a directory.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// The scripts, by job name. They include the shared definitions that they use, and the values of their variables.
    pub(super) scripts: BTreeMap<String, String>,
    /// The names that each script declares in its own file.
    own_names: BTreeMap<String, BTreeSet<String>>,
    /// The subdirectories that have scripts, which are not deployed.
    pub(super) skipped: Vec<PathBuf>,
    /// Whether a job should be suspended, for the jobs that declare it.
    pub(super) suspended: BTreeMap<String, bool>,
    pub(super) quotas: BTreeMap<QuotaLevel, QuotaLimits>,
    /// The policies, of which only the rules are set.
    pub(super) policies: BTreeMap<QuotaLevel, pb::Policy>,
    has_limits_file: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LimitsFile {
    quota: Option<QuotaTable>,
    policy: Option<PolicyTable>,
    jobs: BTreeMap<String, JobTables>,
}

impl Config for LimitsFile {}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct JobTables {
    suspended: Option<bool>,
    quota: Option<QuotaTable>,
    policy: Option<PolicyTable>,
}

/// The limits by dimension. A limit is a number or a string.
type QuotaTable = BTreeMap<String, serde_json::Value>;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PolicyTable {
    keep_last: Option<u32>,
    keep_for: Option<TimeSpan>,
    keep_labels: BTreeMap<String, String>,
    every: Option<TimeSpan>,
    cron: Option<String>,
}

impl Directory {
    /// Reads a whole directory. Any unreadable file is an error, because its job would otherwise appear to be removed.
    pub(super) fn read(path: &Path, namespace: &str, variables: &Variables) -> Result<Self> {
        let mut directory = Self::default();
        let mut definitions = Definitions::default();
        for file in visible_entries(path)? {
            if file.ends_with(LIMITS_FILE) {
                directory.has_limits_file = true;
                directory.add_limits(config::read(&file)?, namespace)?;
            } else if file.is_dir() {
                let has_scripts = visible_entries(&file).is_ok_and(|entries| entries.iter().any(|it| is_script(it)));
                directory.skipped.extend(has_scripts.then_some(file));
            } else if is_script(&file) {
                let in_file =
                    |error: Error| Error { message: format!("{}: {}", file.display(), error.message), ..error };
                let text = variables.expand(read_script(&file)?.trim_start_matches('\u{feff}')).map_err(in_file)?;
                weir_sql::check_tokens(&text).map_err(in_file)?;
                if !definitions.add_file(&text).map_err(in_file)? {
                    directory.add_script(&file, text)?;
                }
            }
        }
        for script in directory.scripts.values_mut() {
            *script = definitions.included_in(script);
        }
        Ok(directory)
    }

    /// Returns the names of the shared definitions that a script has received.
    pub(super) fn shared_names(&self, job: &str) -> BTreeSet<String> {
        let Some((script, own)) = self.scripts.get(job).zip(self.own_names.get(job)) else { return BTreeSet::new() };
        &declared_names(script) - own
    }

    /// Rejects a directory that declares nothing. Its path is probably wrong, and pruning would stop every job.
    pub(super) fn check_prunable(&self, path: &Path) -> Result<()> {
        if self.scripts.is_empty() && !self.has_limits_file {
            let hint = format!("Subdirectories are not searched. To stop all jobs, add an empty {LIMITS_FILE}.");
            return Err(Error::invalid(format!("{} has no scripts", path.display())).with_hint(hint));
        }
        Ok(())
    }

    fn add_script(&mut self, file: &Path, text: String) -> Result<()> {
        let stem = || file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let name = weir_sql::assigned_settings(&text).remove("pipeline.name");
        let name = name.unwrap_or_else(stem).trim().to_owned();
        self.own_names.insert(name.clone(), declared_names(&text));
        if self.scripts.insert(name.clone(), text).is_some() {
            return Err(Error::invalid(format!("{} is the second script for the job {name}", file.display()))
                .with_hint("Give each script its own 'pipeline.name', or remove that option."));
        }
        Ok(())
    }

    fn add_limits(&mut self, LimitsFile { quota, policy, jobs }: LimitsFile, namespace: &str) -> Result<()> {
        let mut levels =
            vec![(QuotaLevel::Namespace(namespace.to_owned()), JobTables { suspended: None, quota, policy })];
        for (name, tables) in jobs {
            self.suspended.extend(tables.suspended.map(|is_suspended| (name.clone(), is_suspended)));
            levels.push((format!("job:{namespace}/{name}").parse()?, tables));
        }
        for (level, JobTables { quota, policy, .. }) in levels {
            if let Some(quota) = quota {
                self.quotas.insert(level.clone(), limits(&quota)?);
            }
            if let Some(PolicyTable { keep_last, keep_for, keep_labels, every, cron }) = policy {
                let keep_for_ms = timeout_ms(keep_for);
                let every_ms = timeout_ms(every);
                let policy =
                    pb::Policy { keep_last, keep_for_ms, keep_labels, every_ms, cron, ..pb::Policy::default() };
                self.policies.insert(level, policy);
            }
        }
        Ok(())
    }
}

fn is_script(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("sql"))
}

fn declared_names(script: &str) -> BTreeSet<String> {
    names::all_declared(script).into_iter().map(|declared| declared.name).collect()
}

fn visible_entries(path: &Path) -> Result<Vec<PathBuf>> {
    let failed = |error: std::io::Error| {
        let message = format!("could not list the directory {}", path.display());
        let hint = "Give the directory that contains the scripts.";
        if error.kind() == std::io::ErrorKind::NotFound {
            return Error::not_found(message).with_hint(hint);
        }
        Error::io(message, &error).with_hint(hint)
    };
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            entries.push(entry.path());
        }
    }
    entries.sort();
    Ok(entries)
}

fn limits(table: &QuotaTable) -> Result<QuotaLimits> {
    let mut limits = QuotaLimits::default();
    for (key, value) in table {
        let dimension =
            QuotaDimension::ALL.into_iter().find(|dimension| dimension.as_str() == key).ok_or_else(|| {
                Error::invalid(format!("{LIMITS_FILE} has a quota with the unknown key {key}"))
                    .with_hint(format!("The keys are {}.", QuotaDimension::ALL.map(QuotaDimension::as_str).join(", ")))
            })?;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        *limits.get_mut(dimension) = Some(limit(dimension, &text).ok_or_else(|| {
            Error::invalid(format!("{LIMITS_FILE} has the invalid limit {key} = {value}"))
                .with_hint("Write a number, a size such as \"10GiB\", a duration such as \"30d\", or \"unlimited\".")
        })?);
    }
    Ok(limits)
}

fn limit(dimension: QuotaDimension, text: &str) -> Option<u64> {
    match dimension {
        _ if text == "unlimited" => Some(QuotaLimits::UNLIMITED),
        QuotaDimension::MinimumInterval | QuotaDimension::Age => timeout_ms(text.parse().ok()),
        _ if dimension.is_size() => text.parse().ok().or_else(|| text.parse().ok().map(|ByteSize(bytes)| bytes)),
        _ => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: &str = "INSERT INTO t SELECT 1";
    const NAMED_JOB: &str = "SET 'pipeline.name' = 'b'; INSERT INTO t SELECT 1";

    fn read(files: &[(&str, &str)]) -> Result<Directory> {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("..data")).unwrap();
        for (name, text) in files {
            std::fs::write(root.path().join("..data").join(name), text).unwrap();
            std::os::unix::fs::symlink(Path::new("..data").join(name), root.path().join(name)).unwrap();
        }
        Directory::read(root.path(), "shop", &Variables::default())
    }

    #[test]
    fn a_mounted_config_map_gives_scripts_quotas_and_policies() {
        let limits = "[quota]\nslots = 8\nbytes = \"1KiB\"\n[jobs.a.policy]\nevery = \"1min\"\n[jobs.b.quota]\n";
        let files =
            [("a.sql", JOB), ("x.sql", NAMED_JOB), (".c.sql", JOB), ("d.sql", "-- Off."), (LIMITS_FILE, limits)];
        let directory = read(&files).unwrap();
        assert_eq!(Vec::from_iter(directory.scripts.keys()), ["a", "b"]);
        let level = |text: &str| text.parse::<QuotaLevel>().unwrap();
        let expected = QuotaLimits { slots: Some(8), bytes: Some(1024), ..QuotaLimits::default() };
        assert_eq!(directory.quotas[&level("namespace:shop")], expected);
        assert_eq!(directory.quotas[&level("job:shop/b")], QuotaLimits::default());
        assert_eq!(directory.policies[&level("job:shop/a")].every_ms, Some(60_000));
    }

    #[test]
    fn duplicate_names_unreadable_names_and_invalid_limits_are_rejected() {
        assert!(read(&[("b.sql", JOB), ("c.sql", NAMED_JOB)]).is_err());
        assert!(read(&[("a.sql", "SET 'pipeline.name' = 'b'; SELECT 'unterminated")]).is_err());
        for limits in ["[quota]\nslot = 1", "[quota]\nslots = -1", "[policy]\nkeep = 1", "[quotas]"] {
            assert!(read(&[(LIMITS_FILE, limits)]).is_err(), "{limits}");
        }
    }
}
