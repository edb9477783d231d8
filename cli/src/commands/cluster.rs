//! `weir cluster start|stop|status`.

use serde_json::json;
use weir_api_json::cluster::{Cluster, Member, postgres_url};
use weir_proto::pb::client::v1::{
    AddMemberRequest, ClusterStatusReply, ClusterStatusRequest, ListMembersRequest, RemoveMemberRequest,
};
use weir_types::spelling::plural;
use weir_types::{Error, Result};

use crate::args::{ClusterCommand, Global, MembersCommand};
use crate::cluster::file::{ClusterFile, Process};
use crate::cluster::{start, stop};
use crate::connect::JobManager;
use crate::{connect, output};

/// Runs a `cluster` command.
pub(crate) async fn run(global: &Global, command: ClusterCommand) -> Result<()> {
    match command {
        ClusterCommand::Start(args) => {
            let begun = std::time::Instant::now();
            let file = start::start(&global.dir, &args).await?;
            if global.json {
                return output::print_json(&json!(file));
            }
            let psql =
                file.postgres.iter().map(|address| format!("Materialized tables: psql {}\n", postgres_url(address)));
            output::print(&format!(
                "Cluster ready in {:.0?}: JobManager {}, {}, store {}.\nDashboard and API at \
                 http://{}, logs in {}.\n{}",
                begun.elapsed(),
                file.jobmanager,
                plural(args.taskmanagers, "TaskManager"),
                file.store,
                file.jobmanager_http,
                global.dir.join("log").display(),
                psql.collect::<String>()
            ))
        }
        ClusterCommand::Stop => {
            let stopped = stop::stop(&global.dir).await?;
            if global.json {
                let processes: Vec<_> =
                    stopped.iter().map(|(name, how)| json!({"name": name, "outcome": how.as_str()})).collect();
                return output::print_json(&json!(processes));
            }
            let rows = stopped.into_iter().map(|(name, how)| vec![name, how.as_str().to_owned()]);
            output::print(&output::table(&["process", "outcome"], &[], rows))
        }
        ClusterCommand::Status => status(global).await,
        ClusterCommand::Members(command) => members(global, command).await,
    }
}

async fn members(global: &Global, command: MembersCommand) -> Result<()> {
    let reply = match command {
        MembersCommand::List => {
            let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_members(request).await };
            connect::ask(global, ListMembersRequest {}, list).await?
        }
        MembersCommand::Add { member } => {
            let parsed = member.split_once('=').and_then(|(id, address)| Some((id.parse().ok()?, address.to_owned())));
            let (id, address) = parsed
                .ok_or_else(|| Error::invalid(format!("{member:?} is not a member")).with_hint("Write N=HOST:PORT."))?;
            let add = |mut jobmanager: JobManager, request| async move { jobmanager.add_member(request).await };
            connect::ask(global, AddMemberRequest { id, address }, add).await?
        }
        MembersCommand::Remove { member } => {
            let remove = |mut jobmanager: JobManager, request| async move { jobmanager.remove_member(request).await };
            connect::ask(global, RemoveMemberRequest { id: member }, remove).await?
        }
    };
    if global.json {
        return output::print_json(&json!(reply.members.iter().map(Member::from).collect::<Vec<_>>()));
    }
    let rows = reply.members.iter().map(|member| {
        let role = match (member.leads, member.votes) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        let state = if member.active { "active" } else { "silent" };
        vec![member.id.to_string(), member.address.clone(), role.to_owned(), state.to_owned(), member.lag.to_string()]
    });
    output::print(&output::table(&["member", "address", "role", "state", "entries behind"], &[0, 4], rows))
}

async fn status(global: &Global) -> Result<()> {
    // Show local processes only if they belong to the cluster being queried.
    let asked = connect::jobmanager_address(global)?;
    let local = ClusterFile::read(&global.dir)?.filter(|file| file.jobmanager == asked);
    let ask = |mut jobmanager: JobManager, request| async move { jobmanager.cluster_status(request).await };
    let reply = match connect::ask(global, ClusterStatusRequest {}, ask).await {
        Ok(reply) => reply,
        Err(error) => {
            // Show which processes have exited, to help diagnose a broken cluster.
            if let Some(file) = local.as_ref().filter(|_| !global.json) {
                output::print(&processes_table(file))?;
            }
            return Err(error);
        }
    };
    if global.json {
        return output::print_json(&status_json(&reply, local.as_ref()));
    }
    let mut text = format!(
        "Cluster {} (version {}), checkpoints in {}\n\n",
        reply.cluster_id, reply.version, reply.checkpoint_root
    );
    if !reply.security_warning.is_empty() {
        text += &format!("This cluster is {}.\n\n", reply.security_warning);
    }
    if let Some(file) = &local {
        text += &processes_table(file);
        text.push('\n');
    }
    let rows = reply.task_managers.iter().map(|tm| {
        vec![
            tm.id.clone(),
            tm.data_address.clone(),
            format!("{}/{}", tm.slots_free, tm.slots),
            format!("{} ms ago", tm.last_heartbeat_ms_ago),
        ]
    });
    text += &output::table(&["taskmanager", "address", "free slots", "heartbeat"], &[2, 3], rows);
    for tm in reply.task_managers.iter().filter(|tm| !tm.other_release.is_empty()) {
        text += &format!(
            "\nTaskManager {} runs a different release ({}): it finishes its running subtasks and gets no new \
             ones.\n",
            tm.id, tm.other_release
        );
    }
    output::print(&text)
}

fn processes_table(file: &ClusterFile) -> String {
    let rows = file.processes.iter().map(process_row);
    output::table(&["process", "state", "pid", "memory", "http"], &[2, 3], rows)
}

fn process_row(process: &Process) -> Vec<String> {
    let state = if process.id.is_running() { "running" } else { "ended" };
    vec![
        process.name.clone(),
        state.to_owned(),
        process.id.pid.to_string(),
        process.id.resident_bytes().map_or_else(|| "-".to_owned(), output::bytes),
        process.http.clone(),
    ]
}

fn status_json(reply: &ClusterStatusReply, local: Option<&ClusterFile>) -> serde_json::Value {
    let processes: Vec<_> = local
        .iter()
        .flat_map(|file| &file.processes)
        .map(|process| {
            json!({
                "name": process.name, "pid": process.id.pid, "running": process.id.is_running(),
                "resident_bytes": process.id.resident_bytes(), "http": process.http,
            })
        })
        .collect();
    let mut status = json!(Cluster::from(reply));
    status["processes"] = json!(processes);
    status
}
