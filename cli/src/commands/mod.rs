//! The implementations of the CLI commands, one module each. A command sends requests to a server and prints the
//! responses.

mod access;
mod apply;
pub(crate) mod certificates;
mod cluster;
mod cutover;
pub(crate) mod diagnosis;
mod group;
mod job_history;
mod job_log;
mod jobs;
mod policy;
mod quota;
mod ready;
mod rescale;
mod restore_plan;
mod resync;
mod resync_check;
pub(crate) mod run;
pub(crate) mod show;
pub(crate) mod snapshots;
pub(crate) mod stream;
mod suspension;
mod test;
mod update;

use clap::CommandFactory;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use crate::args::{Args, Command};
use crate::identity::Identity;
use crate::{connect, output, quickstart, sql};

/// Runs one command.
///
/// # Errors
/// Any error of the command. The error determines the exit code.
pub(crate) async fn run(args: Args) -> Result<()> {
    let global = &args.global;
    // These commands either create the credentials or do not need them.
    if !matches!(
        args.command,
        Command::Certificates(_) | Command::Test(_) | Command::Ready { .. } | Command::Completions { .. }
    ) {
        connect::install(global)?;
    }
    match args.command {
        Command::Cluster(command) => cluster::run(global, command).await,
        Command::Certificates(args) => certificates::run(global, &args),
        Command::Sql(args) => sql::run(global, args).await,
        Command::Run(args) => run::run(global, args).await,
        Command::Apply(args) => Box::pin(apply::run(global, args)).await,
        Command::Test(args) => test::run(global, args).await,
        Command::Explain { script, plan } => run::explain(global, &script, &plan).await,
        Command::List { running, scheduled, all, scope } => jobs::list(global, running, scheduled, all, &scope).await,
        Command::Job(command) => jobs::job(global, command).await,
        Command::Savepoint { dispose: Some(snapshot), force, wait, .. } => {
            snapshots::dispose(global, snapshot, force, &wait).await
        }
        Command::Savepoint { job, directory, annotations, wait, .. } => {
            snapshots::savepoint(global, job.unwrap_or_default(), directory, annotations, wait).await
        }
        Command::Checkpoint { job, wait } => snapshots::checkpoint(global, job, wait).await,
        Command::Stop { savepoint_path, drain, job, wait } => {
            snapshots::stop(global, job, savepoint_path, drain, wait).await
        }
        Command::Update(args) => update::run(global, args).await,
        Command::Cutover(args) => cutover::run(global, args).await,
        Command::Resync(args) => resync::run(global, args).await,
        Command::Suspend { job, namespace } => suspension::suspend(global, job, &namespace).await,
        Command::Resume(args) => suspension::resume(global, args).await,
        Command::Rescale { job, parallelism, detached, request_id, namespace } => {
            let namespace = Identity::load(global)?.namespace(&namespace)?;
            let once = connect::Once::new(request_id);
            let request = pb::RescaleJobRequest { request_id: once.id.clone(), job, namespace, parallelism };
            rescale::rescale(global, &once, request, detached).await
        }
        Command::Cancel { with_savepoint: Some(_), .. } => {
            Err(Error::invalid("`weir cancel` does not take a savepoint")
                .with_hint("Use `weir stop JOB` to stop the job with a savepoint; -p DIR sets its directory."))
        }
        Command::Cancel { job, namespace, force, .. } => {
            jobs::cancel(global, job.unwrap_or_default(), &namespace, force).await
        }
        Command::Snapshots(command) => snapshots::run(global, command).await,
        Command::Policy(command) => policy::run(global, command).await,
        Command::Quota(command) => quota::run(global, command).await,
        Command::Stream(command) => stream::run(global, command).await,
        Command::Group(command) => group::run(global, command).await,
        Command::Login => access::login(global).await,
        Command::Logout => access::logout(global),
        Command::Whoami => access::whoami(global).await,
        Command::Token(command) => access::token(global, command).await,
        Command::Audit(args) => access::audit(global, args).await,
        Command::Ready { addresses, wait } => ready::run(global, &addresses, wait).await,
        Command::Quickstart(args) => quickstart::run(global, args).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "weir", &mut script);
            output::print(&String::from_utf8_lossy(&script))
        }
    }
}
