//! `weir job history`, `weir job script` and `weir job import`.

use std::path::PathBuf;

use serde_json::json;
use weir_api_json::jobs::{JobImport, JobVersion};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use crate::args::Global;
use crate::commands::snapshots::absolute;
use crate::connect::{self, JobManager};
use crate::identity::{Identity, NamespaceArgs};
use crate::output;
use crate::time::moment;

async fn versions(global: &Global, job: String, namespace: &NamespaceArgs) -> Result<Vec<pb::JobVersion>> {
    let namespace = Identity::load(global)?.namespace(namespace)?;
    let request = pb::JobRequest { job, namespace, ..pb::JobRequest::default() };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_job_versions(request).await };
    Ok(connect::ask(global, request, list).await?.versions)
}

pub(super) async fn history(global: &Global, job: String, namespace: &NamespaceArgs) -> Result<()> {
    let versions = versions(global, job, namespace).await?;
    if global.json {
        return output::print_json(&json!(versions.iter().map(JobVersion::from).collect::<Vec<_>>()));
    }
    let row = |version: &pb::JobVersion| {
        let settings: Vec<_> = version.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
        vec![version.number.to_string(), moment(version.since_ms), version.cause.clone(), settings.join(", ")]
    };
    output::print(&output::table(&["version", "since", "cause", "settings"], &[0], versions.iter().map(row)))?;
    let mut notes = versions.iter().flat_map(|version| version.partial.iter().chain(&version.warnings));
    notes.try_for_each(|note| output::print(&format!("{note}\n")))
}

pub(super) async fn script(global: &Global, job: String, number: Option<u32>, namespace: &NamespaceArgs) -> Result<()> {
    let versions = versions(global, job, namespace).await?;
    let version = versions.iter().find(|version| number.is_none_or(|number| number == version.number));
    let version = version.ok_or_else(|| {
        Error::not_found(format!("the job has no version {}", number.unwrap_or_default()))
            .with_hint("`weir job history` lists the versions that are kept.")
    })?;
    if global.json {
        return output::print_view(&JobVersion::from(version));
    }
    output::print(&format!("{}\n", version.sql.trim_end()))
}

pub(super) async fn import(global: &Global, directories: &[PathBuf], dry_run: bool) -> Result<()> {
    let directories = directories.iter().map(|directory| absolute(directory)).collect::<Result<_>>()?;
    let import = |mut jobmanager: JobManager, request| async move { jobmanager.import_jobs(request).await };
    let reply = connect::ask(global, pb::ImportJobsRequest { directories, dry_run }, import).await?;
    if global.json {
        return output::print_view(&JobImport::from(&reply));
    }
    output::warn(&reply.warnings);
    if reply.jobs.is_empty() {
        return Ok(());
    }
    let row = |job: &pb::FoundJob| {
        vec![
            job.id.clone(),
            format!("{}/{}", job.namespace, job.name),
            job.snapshots.len().to_string(),
            job.snapshots.first().cloned().unwrap_or_default(),
            moment(job.taken_at_ms),
            job.remark.as_ref().map_or_else(|| job.outcome.clone(), |remark| format!("{}; {remark}", job.outcome)),
        ]
    };
    let header = ["job", "name", "snapshots", "newest", "taken", "outcome"];
    output::print(&output::table(&header, &[2], reply.jobs.iter().map(row)))?;
    if reply.jobs.iter().any(|job| job.outcome == "imported") {
        output::print("The imported jobs are suspended. Continue each with `weir resume JOB [SCRIPT]`.\n")?;
    }
    Ok(())
}
