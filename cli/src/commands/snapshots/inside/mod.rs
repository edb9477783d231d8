//! `weir snapshots inspect`, `query`, `diff`, `export` and `verify`: the commands that read a snapshot's files. They
//! need no cluster if the snapshot is specified by its directory.

mod query;
mod report;

use std::path::Path;

use serde_json::json;
use weir_api_json::snapshots::Verification;
use weir_inspect::export::{self, Format};
use weir_inspect::summary::{self, Depth};
use weir_inspect::{Report, Snapshot, names};
use weir_proto::pb::client::v1::SnapshotInput;
use weir_types::spelling::plural;
use weir_types::{Code, Error, Result};

use super::{inputs, named};
use crate::args::Global;
use crate::args::inside::{ExportArgs, ExportFormat, InspectArgs};
use crate::args::snapshots::SnapshotArgs;
use crate::identity::{Named, NamespaceArgs};
use crate::{connect, output};

pub(super) use query::query;

/// Returns the snapshot's directory. A path is used as given, and an id is resolved by the JobManager.
async fn directory(global: &Global, snapshot: Named) -> Result<String> {
    if snapshot.text.contains('/') {
        return Ok(snapshot.text);
    }
    let request = snapshot.request();
    let found =
        connect::ask(
            global,
            request,
            |mut jobmanager, request| async move { jobmanager.describe_snapshot(request).await },
        )
        .await
        .map_err(looked_up)?;
    Ok(found.directory)
}

/// Adds a hint to the error if a lookup by id failed because no JobManager is reachable.
fn looked_up(error: Error) -> Error {
    match error.code {
        Code::Unavailable => error.with_hint(
            "Looking up a snapshot by id requires a JobManager: specify one with --jobmanager HOST:PORT, or \
             give the snapshot's directory.",
        ),
        _ => error,
    }
}

async fn open(global: &Global, snapshot: Named) -> Result<Snapshot> {
    let snapshot = Snapshot::open(&directory(global, snapshot).await?)?;
    output::warn(snapshot.in_flight_warning().as_slice());
    Ok(snapshot)
}

/// `weir snapshots inspect`.
pub(super) async fn inspect(global: &Global, args: InspectArgs) -> Result<()> {
    let snapshot = open(global, named(global, args.snapshot)?).await?;
    let summary = summary::summarise(&snapshot, Depth { ranges: args.ranges, heaviest: args.heaviest })?;
    if global.json {
        return output::print_json(&json!(summary));
    }
    output::print(&report::summary(&summary))
}

/// `weir snapshots diff`.
pub(super) async fn diff(global: &Global, from: String, to: String, namespace: NamespaceArgs) -> Result<()> {
    let args = |snapshot| SnapshotArgs { snapshot, namespace: namespace.clone() };
    let from = open(global, named(global, args(from))?).await?;
    let to = open(global, named(global, args(to))?).await?;
    let diff = weir_inspect::diff::diff(&from, &to)?;
    if global.json {
        return output::print_json(&json!(diff));
    }
    output::print(&report::diff(&diff))
}

/// `weir snapshots export`.
pub(super) async fn export(global: &Global, args: ExportArgs) -> Result<()> {
    let ExportArgs { snapshot, tables, format, output } = args;
    let snapshot = open(global, named(global, snapshot)?).await?;
    let format = match format {
        ExportFormat::Csv => Format::Csv,
        ExportFormat::Jsonl => Format::Jsonl,
        ExportFormat::Parquet => Format::Parquet,
    };
    let tables = match tables.as_slice() {
        [] => snapshot.tables().to_vec(),
        named => named.iter().map(|name| names::state_table(&snapshot, name)).collect::<Result<_>>()?,
    };
    if output == Path::new("-") {
        let [table] = tables.as_slice() else { return Err(one_table(tables.len())) };
        return export::write_table(table, format, output::Stdout::new()).map(|_written| ());
    }
    let mut written = Vec::new();
    if output.is_dir() {
        for table in &tables {
            let path = output.join(export::file_name(table, format));
            written.push((names::quoted(table), path.clone(), export::write_file(table, format, &path)?));
        }
    } else {
        let [table] = tables.as_slice() else { return Err(one_table(tables.len())) };
        written.push((names::quoted(table), output.clone(), export::write_file(table, format, &output)?));
    }
    if global.json {
        let files = written.iter().map(|(table, path, (rows, bytes))| {
            json!({"table": table, "file": path.display().to_string(), "rows": rows, "bytes": bytes})
        });
        return output::print_json(&files.collect());
    }
    let rows = written.iter().map(|(table, path, (rows, bytes))| {
        vec![table.clone(), output::count(*rows), output::bytes(*bytes), path.display().to_string()]
    });
    output::print(&output::table(&["table", "rows", "size", "file"], &[1, 2], rows))
}

fn one_table(found: usize) -> Error {
    Error::invalid(format!("cannot write {found} tables to one file"))
        .with_hint("Choose one with --table, or give an existing directory as --output.")
}

/// Runs `weir snapshots verify`. A directory is verified locally. A snapshot in the catalogue is verified by the
/// JobManager, which records the result in the catalogue.
pub(super) async fn verify(global: &Global, snapshot: Named) -> Result<()> {
    let (directory, report, inputs) = match snapshot.text.contains('/') {
        true => verify_here(snapshot.text)?,
        false => verify_there(global, snapshot).await?,
    };
    if global.json {
        output::print_view(&Verification::from((&report, directory.as_str(), inputs.as_slice())))?;
    } else {
        output::print(&(report::verification(&report) + &inputs::section(&inputs)))?;
    }
    damaged(&report)?;
    inputs::check_not_lost(&inputs)
}

fn verify_here(directory: String) -> Result<(String, Report, Vec<SnapshotInput>)> {
    let mut progress = output::Progress::new();
    let show = &mut |bytes| progress.show(&format!("{} read", output::bytes(bytes)));
    let report = weir_inspect::snapshot::verify_directory(&directory, show)?;
    progress.clear();
    Ok((directory, report, Vec::new()))
}

async fn verify_there(global: &Global, snapshot: Named) -> Result<(String, Report, Vec<SnapshotInput>)> {
    let request = snapshot.request();
    let reply =
        connect::ask(
            global,
            request,
            |mut jobmanager, request| async move { jobmanager.verify_snapshot(request).await },
        )
        .await
        .map_err(looked_up)?;
    let report = serde_json::from_str(&reply.report)
        .map_err(|error| Error::internal("could not decode the JobManager's report").with_detail(error.to_string()))?;
    Ok((reply.directory, report, reply.inputs))
}

/// Fails with `CORRUPT` if the report lists any damage.
fn damaged(report: &Report) -> Result<()> {
    let Some(first) = report.first_damage() else { return Ok(()) };
    let found = report.findings();
    let findings = plural(found, "finding");
    Err(Error::new(Code::Corrupt, format!("snapshot {} is damaged: {findings}", report.manifest.snapshot))
        .with_detail(first.to_string())
        .with_hint("Restore from another snapshot, or fetch an undamaged copy of this one."))
}
