//! `weir cluster start`: starts the store, the JobManagers and the TaskManagers, and waits until every TaskManager has
//! registered.
//!
//! If the cluster is partly running, for example after its disk filled up, only the processes that exited are
//! restarted. The store and the JobManagers keep their addresses.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::{Duration, Instant};

use weir_net::NodeName;
use weir_proto::from_status;
use weir_proto::pb::client::v1::{AddMemberRequest, ClusterStatusReply, ClusterStatusRequest};
use weir_types::location::Location;
use weir_types::{Code, Error, Result};

use crate::args::StartArgs;
use crate::cluster::file::{ClusterFile, Process};
use crate::cluster::process::{self, Launch, Started};
use crate::cluster::security::Certificates;
use crate::cluster::stop;
use crate::commands::snapshots::absolute;
use crate::connect;

/// The start-up timeout. Start-up is normally quick, but the machine may be heavily loaded.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval for polling whether the TaskManagers have registered.
const ASK_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of JobManagers in a local cluster.
const JOBMANAGERS_MAX: u32 = 5;
/// The file that records `--snapshots` for later starts.
const SNAPSHOTS_FILE: &str = "snapshot-location";
/// The default `--port`, and the port for PostgreSQL clients that goes with it.
const DEFAULT_PORTS: (u16, u16) = (6123, 6132);

/// Starts a cluster in `dir`, or restarts the exited processes of an existing one, and returns once it is ready.
///
/// # Errors
/// - `ALREADY_EXISTS` if a cluster in `dir` is fully running or is being started.
/// - `FAILED_PRECONDITION` if `dir` has more JobManagers than requested.
/// - `CANCELLED` if the command is interrupted.
/// - Any error that prevents a process from starting.
///
/// On error, all processes that this call started are stopped.
pub(crate) async fn start(dir: &Path, args: &StartArgs) -> Result<ClusterFile> {
    // A secured cluster gets a private directory, so that other local users cannot bypass access control by reading its
    // files.
    let mut directories = std::fs::DirBuilder::new();
    let parents = dir.parent().map_or(Ok(()), std::fs::create_dir_all);
    parents
        .and_then(|()| {
            directories.recursive(true).mode(if args.unsecured { 0o777 } else { 0o700 }).create(dir.join("log"))
        })
        .map_err(|error| Error::io(format!("could not create {}", dir.join("log").display()), &error))?;
    let dir = dir.canonicalize().map_err(|error| Error::io(format!("could not open {}", dir.display()), &error))?;
    let _alone = ClusterFile::lock(&dir)?;
    let left = ClusterFile::read(&dir)?.filter(|file| file.processes.iter().any(|process| process.id.is_running()));
    if left.as_ref().is_some_and(|file| file.processes.iter().all(|process| process.id.is_running())) {
        return Err(Error::new(Code::AlreadyExists, format!("a cluster is already running in {}", dir.display()))
            .with_hint("Stop it with `weir cluster stop`, or choose another --dir."));
    }
    let jobmanagers = jobmanagers(&dir, args.jobmanagers, left.as_ref())?;
    let snapshots = snapshot_location(&dir, args.snapshots.as_deref(), left.as_ref())?;
    let deadline = Instant::now() + START_TIMEOUT;
    // Restarted processes use the same security mode as those that are still running.
    let certificates = Certificates::open(&dir, left.as_ref().map_or(!args.unsecured, |left| left.secured))?;
    let mut cluster = Starting {
        dir: &dir,
        args,
        certificates,
        jobmanagers,
        snapshots,
        deadline,
        started: Vec::new(),
        postgres: None,
    };
    let is_new = left.is_none();
    let run = async {
        match left {
            Some(left) => cluster.revive(left).await,
            None => cluster.run().await,
        }
    };
    let ran = tokio::select! {
        // Install the signal handlers before spawning anything, so that a signal cannot orphan a process.
        biased;
        interruption = process::interrupted() => Err(interruption),
        ran = run => ran,
    };
    if ran.is_err() {
        let processes: Vec<_> = cluster.started.iter().map(|(process, _)| process.clone()).collect();
        stop::stop_processes(&processes).await;
        if is_new {
            let _absent = ClusterFile::remove(&dir);
        }
    }
    ran
}

/// Returns the parent of the checkpoint and savepoint roots. It cannot change while a part of the cluster is `running`.
fn snapshot_location(dir: &Path, wanted: Option<&str>, running: Option<&ClusterFile>) -> Result<Location> {
    let path = dir.join(SNAPSHOTS_FILE);
    let previous = match std::fs::read_to_string(&path) {
        Ok(text) => Location::parse(text.trim_end_matches('\n'))?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => dir.into(),
        Err(error) => return Err(Error::io(format!("could not read {}", path.display()), &error)),
    };
    let Some(wanted) = wanted else { return Ok(previous) };
    let wanted = Location::parse(&absolute(Path::new(wanted))?)?;
    if running.is_some() && wanted != previous {
        return Err(Error::new(
            Code::FailedPrecondition,
            format!("the running processes store snapshots in {previous}"),
        )
        .with_hint("Omit --snapshots, or run `weir cluster stop` first."));
    }
    Ok(wanted)
}

/// Returns the number of JobManagers to start. This includes all that exist in `dir`, because fewer may not form a
/// quorum. The first can join the others only while the cluster is `running`, because their addresses are then known.
fn jobmanagers(dir: &Path, wanted: Option<u32>, running: Option<&ClusterFile>) -> Result<u32> {
    let is_there = |number: &u32| dir.join(jobmanager_name(*number)).is_dir();
    // A JobManager that was removed from the group may have left a gap in the numbering.
    let present = (1..=JOBMANAGERS_MAX).rev().find(is_there).unwrap_or(1);
    if present > 1 && !is_there(&1) && running.is_none() {
        let what = format!(
            "{} is missing, but the directories of other JobManagers exist",
            dir.join(jobmanager_name(1)).display()
        );
        return Err(Error::new(Code::FailedPrecondition, what)
            .with_hint("JobManager 1 would create a new cluster. Restore its directory, or choose another --dir."));
    }
    match wanted {
        Some(wanted) if wanted < present => {
            let what = format!("{} has {present} JobManagers, not {wanted}", dir.display());
            Err(Error::new(Code::FailedPrecondition, what).with_hint(
                "Omit --jobmanagers to start them all. If some were removed from the group, delete their \
                 directories.",
            ))
        }
        wanted => Ok(wanted.unwrap_or(present)),
    }
}

/// Returns the name of a JobManager, which is also the name of its data directory.
fn jobmanager_name(number: u32) -> String {
    if number == 1 { "jobmanager".to_owned() } else { format!("jobmanager-{number}") }
}

/// Returns the port of `address`, or 0 (any free port) if it has none.
fn port_of(address: &str) -> u16 {
    address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
}

/// Adds a JobManager that is waiting to join the group. The request is idempotent, and is retried if the leader
/// changes.
async fn add_member(jobmanagers: &str, id: u64, address: &str, deadline: Instant) -> Result<()> {
    loop {
        let request = AddMemberRequest { id, address: address.to_owned() };
        let mut jobmanager = connect::jobmanager_at(jobmanagers).await?;
        let Err(status) = jobmanager.add_member(request).await else { return Ok(()) };
        let error = from_status(&status);
        let passing = matches!(error.code, Code::NotLeader | Code::Unavailable | Code::FailedPrecondition);
        if !passing || Instant::now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

struct Starting<'a> {
    dir: &'a Path,
    args: &'a StartArgs,
    certificates: Option<Certificates>,
    jobmanagers: u32,
    snapshots: Location,
    deadline: Instant,
    started: Vec<(Process, Started)>,
    /// The first JobManager's address for PostgreSQL clients, once it is known.
    postgres: Option<String>,
}

impl Starting<'_> {
    async fn run(&mut self) -> Result<ClusterFile> {
        let store_arguments = vec!["--data-dir".to_owned(), self.path("store")];
        let (store, _) = self.launch("store", &NodeName::Store, store_arguments, self.port(1), self.port(3)).await?;
        let (jobmanager, http) = self.launch_jobmanagers(&store).await?;
        // The JobManagers have accepted the location.
        if self.args.snapshots.is_some() {
            let path = self.dir.join(SNAPSHOTS_FILE);
            std::fs::write(&path, format!("{}\n", self.snapshots))
                .map_err(|error| Error::io(format!("could not write {}", path.display()), &error))?;
        }
        let launched = self.started.len();
        for number in 1..=self.args.taskmanagers {
            self.spawn_task_manager(number, &jobmanager)?;
        }
        for index in launched..self.started.len() {
            let (process, started) = &mut self.started[index];
            process.http = started.addresses(self.deadline).await?.get("http")?.to_string();
        }
        let processes = self.started.iter().map(|(process, _)| process.clone()).collect();
        let file = ClusterFile {
            jobmanager,
            jobmanager_http: http,
            postgres: self.postgres.clone(),
            store,
            secured: self.certificates.is_some(),
            processes,
        };
        file.write(self.dir)?;
        self.await_registrations(&file).await?;
        Ok(file)
    }

    /// Restarts the exited processes of a cluster at the addresses that the running ones know.
    async fn revive(&mut self, mut file: ClusterFile) -> Result<ClusterFile> {
        self.postgres.clone_from(&file.postgres);
        let jobmanagers: Vec<String> = file.jobmanager.split(',').map(str::to_owned).collect();
        for index in 0..file.processes.len() {
            let Process { name, id, http } = file.processes[index].clone();
            if id.is_running() {
                continue;
            }
            let launched = self.started.len();
            let number = (1..=JOBMANAGERS_MAX).find(|number| jobmanager_name(*number) == name);
            if let Some(number) = number {
                let others = (1..).zip(&jobmanagers).filter(|(other, _)| *other != number);
                let arguments = self.jobmanager_arguments(number, &file.store, others);
                let port = jobmanagers.get(number as usize - 1).map_or(0, |address| port_of(address));
                self.launch(&name, &NodeName::JobManager(number.into()), arguments, port, port_of(&http)).await?;
            } else if let Some(number) = name.strip_prefix("tm-").and_then(|number| number.parse().ok()) {
                self.spawn_task_manager(number, &file.jobmanager)?;
                let (process, started) = &mut self.started[launched];
                process.http = started.addresses(self.deadline).await?.get("http")?.to_string();
            } else {
                let arguments = vec!["--data-dir".to_owned(), self.path("store")];
                self.launch(&name, &NodeName::Store, arguments, port_of(&file.store), port_of(&http)).await?;
            }
            file.processes[index] = self.started[launched].0.clone();
            file.postgres.clone_from(&self.postgres);
            // Record this process now, in case a later one fails to start.
            file.write(self.dir)?;
        }
        self.await_registrations(&file).await?;
        Ok(file)
    }

    /// Starts the JobManagers and joins them into one group. Returns their comma-separated API addresses and the HTTP
    /// address of the first.
    async fn launch_jobmanagers(&mut self, store: &str) -> Result<(String, String)> {
        let name = jobmanager_name(1);
        let arguments = self.jobmanager_arguments(1, store, std::iter::empty());
        let (first, pages) =
            self.launch(&name, &NodeName::JobManager(1), arguments, self.port(0), self.port(2)).await?;
        let mut addresses = vec![first];
        for number in 2..=self.jobmanagers {
            let name = jobmanager_name(number);
            let arguments = self.jobmanager_arguments(number, store, (1..).zip(&addresses));
            addresses.push(self.launch(&name, &NodeName::JobManager(number.into()), arguments, 0, 0).await?.0);
        }
        // Start all members before adding any, because an existing group has no leader until a majority is running.
        let all = addresses.join(",");
        if addresses.len() > 1 {
            // Include the first member, which may have been removed from the group.
            for (number, address) in (1..).zip(&addresses) {
                add_member(&all, number, address, self.deadline).await?;
            }
        }
        Ok((all, pages))
    }

    /// Returns the command-line arguments of a JobManager. `others` lists the numbers and addresses of its running
    /// peers.
    fn jobmanager_arguments<'a>(
        &self,
        number: u32,
        store: &str,
        others: impl Iterator<Item = (u32, &'a String)>,
    ) -> Vec<String> {
        let name = jobmanager_name(number);
        let arguments = [
            ("--data-dir", self.path(&name)),
            ("--checkpoint-root", self.snapshots.join("checkpoints").to_string()),
            ("--savepoint-root", self.snapshots.join("savepoints").to_string()),
            ("--store", store.to_owned()),
            ("--postgres-listen", format!("127.0.0.1:{}", if number == 1 { self.postgres_port() } else { 0 })),
            // The servers run as the user, with the user's environment.
            ("--set", "access.admins_use_server_identity=true".to_owned()),
        ];
        let mut arguments: Vec<String> =
            arguments.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
        // A member with peers never founds a group, so it can also return with an empty directory.
        let mut others = others.peekable();
        if others.peek().is_some() {
            arguments.extend(["--member".to_owned(), number.to_string(), "--join".to_owned()]);
            // The peers' addresses may have changed after a restart.
            for (member, address) in others {
                arguments.extend(["--cluster-member".to_owned(), format!("{member}={address}")]);
            }
        }
        if number > 1 {
            arguments.extend(["--set".to_owned(), format!("log.file={name}.log")]);
        }
        arguments
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Returns the base port plus `n`, or 0 if the base port is 0.
    fn port(&self, n: u16) -> u16 {
        if self.args.port == 0 { 0 } else { self.args.port.saturating_add(n) }
    }

    /// Returns the first JobManager's port for PostgreSQL clients, which a restart keeps.
    fn postgres_port(&self) -> u16 {
        let default = if self.args.port == DEFAULT_PORTS.0 { DEFAULT_PORTS.1 } else { 0 };
        self.postgres.as_deref().map(port_of).or(self.args.postgres_port).unwrap_or(default)
    }

    /// Starts a server, waits until it listens, and returns its API and HTTP addresses.
    async fn launch(
        &mut self,
        name: &str,
        node: &NodeName,
        mut arguments: Vec<String>,
        port: u16,
        http_port: u16,
    ) -> Result<(String, String)> {
        arguments.extend(["--listen".to_owned(), format!("127.0.0.1:{port}")]);
        arguments.extend(["--http-listen".to_owned(), format!("127.0.0.1:{http_port}")]);
        let launched = self.started.len();
        self.spawn(name, node, arguments)?;
        let (process, started) = &mut self.started[launched];
        let addresses = started.addresses(self.deadline).await.map_err(|error| match port {
            0 => error,
            _ => error.with_hint("If a port is in use, choose other ports with --port; --port 0 picks free ports."),
        })?;
        process.http = addresses.get("http")?.to_string();
        if *node == NodeName::JobManager(1) {
            self.postgres = Some(addresses.get("postgres")?.to_string());
        }
        Ok((addresses.get("rpc")?.to_string(), process.http.clone()))
    }

    fn spawn_task_manager(&mut self, number: u32, jobmanager: &str) -> Result<()> {
        let name = format!("tm-{number}");
        let jobmanagers = jobmanager.split(',').map(|address| ("--jobmanager", address.to_owned()));
        let arguments = [
            ("--listen", "127.0.0.1:0".to_owned()),
            ("--http-listen", "127.0.0.1:0".to_owned()),
            ("--slots", self.args.slots.to_string()),
            ("--id", name.clone()),
        ];
        let arguments = jobmanagers.chain(arguments).flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
        self.spawn(&name, &NodeName::TaskManager(name.clone()), arguments)
    }

    /// Spawns a process and records it immediately, so that it is stopped if start-up fails.
    fn spawn(&mut self, name: &str, node: &NodeName, mut arguments: Vec<String>) -> Result<()> {
        let binary = match node {
            NodeName::Store => "weir-store",
            NodeName::JobManager(_) => "weir-jobmanager",
            NodeName::TaskManager(_) | NodeName::AnyTaskManager => "weir-taskmanager",
        };
        if let Some(certificates) = &self.certificates {
            arguments.extend(certificates.arguments(node)?);
        }
        let log_dir = self.dir.join("log");
        let exit_with_parent = self.args.exit_with_parent;
        let started = Launch { name, binary, arguments, log_dir: &log_dir, exit_with_parent }.start()?;
        self.started.push((Process { name: name.to_owned(), id: started.id, http: String::new() }, started));
        Ok(())
    }

    async fn await_registrations(&mut self, file: &ClusterFile) -> Result<()> {
        let mut jobmanager = connect::jobmanager_at(&file.jobmanager).await?;
        let wanted = file.processes.iter().filter(|process| process.name.starts_with("tm-")).count();
        loop {
            let status: ClusterStatusReply = match jobmanager.cluster_status(ClusterStatusRequest {}).await {
                Ok(status) => status.into_inner(),
                Err(status) => {
                    let error = from_status(&status);
                    if error.code != Code::NotLeader || Instant::now() >= self.deadline {
                        return Err(error);
                    }
                    // A newly started group may elect another leader.
                    jobmanager = connect::jobmanager_at(&file.jobmanager).await?;
                    continue;
                }
            };
            if status.task_managers.len() >= wanted {
                return Ok(());
            }
            for (_, started) in &mut self.started {
                started.check_alive()?;
            }
            if Instant::now() >= self.deadline {
                let detail = format!("{} of {wanted} registered", status.task_managers.len());
                return Err(Error::new(Code::Timeout, "not all TaskManagers have registered").with_detail(detail));
            }
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobmanager_numbers_may_have_gaps_but_the_first_must_exist() {
        let dir = tempfile::tempdir().unwrap();
        let count = |wanted| jobmanagers(dir.path(), wanted, None).map_err(|error| error.code);
        assert_eq!((count(None), count(Some(3))), (Ok(1), Ok(3)));
        std::fs::create_dir(dir.path().join("jobmanager-3")).unwrap();
        assert_eq!(count(None), Err(Code::FailedPrecondition), "another cluster would be founded beside it");
        std::fs::create_dir(dir.path().join("jobmanager")).unwrap();
        assert_eq!((count(None), count(Some(5))), (Ok(3), Ok(5)));
        assert_eq!(count(Some(1)), Err(Code::FailedPrecondition));
    }

    #[tokio::test]
    async fn cluster_locked_by_another_command_is_not_modified() {
        let dir = tempfile::tempdir().unwrap();
        let _other = ClusterFile::lock(dir.path()).unwrap();
        let [jobmanager, jobmanager_http, store] = ["a:1", "a:2", "a:3"].map(str::to_owned);
        let file =
            ClusterFile { jobmanager, jobmanager_http, postgres: None, store, secured: true, processes: Vec::new() };
        file.write(dir.path()).unwrap();
        let args = StartArgs {
            postgres_port: None,
            jobmanagers: None,
            taskmanagers: 1,
            slots: 1,
            port: 0,
            unsecured: false,
            snapshots: None,
            exit_with_parent: true,
        };
        assert_eq!(start(dir.path(), &args).await.unwrap_err().code, Code::AlreadyExists);
        assert_eq!(ClusterFile::read(dir.path()).unwrap(), Some(file));
    }
}
