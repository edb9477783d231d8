//! `weir cluster start`: store, JobManager, TaskManagers, until every TaskManager has registered. Of a cluster that runs in part, as
//! after its disk was full, what has ended is started again where it was.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::{Duration, Instant};

use weir_net::NodeName;
use weir_proto::from_status;
use weir_proto::pb::client::v1::{AddMemberRequest, ClusterStatusReply, ClusterStatusRequest};
use weir_types::{Code, Error, Result};

use crate::args::StartArgs;
use crate::cluster::file::{ClusterFile, Process};
use crate::cluster::process::{self, Launch, Started};
use crate::cluster::security::Certificates;
use crate::cluster::stop;
use crate::connect;

/// How long a cluster may take to come up: a moment, but on a machine that is starting other things too.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// How often to ask whether the TaskManagers have registered.
const ASK_INTERVAL: Duration = Duration::from_millis(10);
/// JobManagers of a local cluster.
const JOBMANAGERS_MAX: u32 = 5;

/// Starts a cluster in `dir`, or what has ended of the one there, and returns once it is ready.
///
/// # Errors
/// `ALREADY_EXISTS` if all of one runs there, or one is being started; `FAILED_PRECONDITION` if it has more JobManagers than are wanted;
/// `CANCELLED` if this is interrupted; else what kept a process from starting. Nothing that was started is left running then.
pub(crate) async fn start(dir: &Path, args: &StartArgs) -> Result<ClusterFile> {
    // What the ports keep from other users of the machine, they are not to read in a new cluster's files.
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
    let jobmanagers = jobmanagers(&dir, args.jobmanagers)?;
    let deadline = Instant::now() + START_TIMEOUT;
    // What has ended of a cluster comes back as the rest is.
    let certificates = Certificates::open(&dir, left.as_ref().map_or(!args.unsecured, |left| left.secured))?;
    let mut cluster = Starting { dir: &dir, args, certificates, jobmanagers, deadline, started: Vec::new() };
    let is_new = left.is_none();
    let run = async {
        match left {
            Some(left) => cluster.revive(left).await,
            None => cluster.run().await,
        }
    };
    let ran = tokio::select! {
        // Signals are awaited before there is a process that they would leave behind.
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

/// How many JobManagers to start: all that the directory has, as fewer may be no majority of their group.
fn jobmanagers(dir: &Path, wanted: Option<u32>) -> Result<u32> {
    let is_there = |number: &u32| dir.join(jobmanager_name(*number)).is_dir();
    // One that was removed from the group may have left a gap.
    let present = (1..=JOBMANAGERS_MAX).rev().find(is_there).unwrap_or(1);
    if present > 1 && !is_there(&1) {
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

/// What a JobManager is called, and its data directory.
fn jobmanager_name(number: u32) -> String {
    if number == 1 { "jobmanager".to_owned() } else { format!("jobmanager-{number}") }
}

/// The port of an address; 0, which is any, if it has none.
fn port_of(address: &str) -> u16 {
    address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
}

/// Adds a JobManager that waits for that; a leader may be lost meanwhile, and adding again changes nothing.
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
    deadline: Instant,
    started: Vec<(Process, Started)>,
}

impl Starting<'_> {
    async fn run(&mut self) -> Result<ClusterFile> {
        let store_arguments = vec!["--data-dir".to_owned(), self.path("store")];
        let (store, _) = self.launch("store", &NodeName::Store, store_arguments, self.port(1), self.port(3)).await?;
        let (jobmanager, http) = self.launch_jobmanagers(&store).await?;
        let launched = self.started.len();
        for number in 1..=self.args.taskmanagers {
            self.spawn_task_manager(number, &jobmanager)?;
        }
        for index in launched..self.started.len() {
            let (process, started) = &mut self.started[index];
            process.http = started.addresses(self.deadline).await?.get("http")?.to_string();
        }
        let processes = self.started.iter().map(|(process, _)| process.clone()).collect();
        let file =
            ClusterFile { jobmanager, jobmanager_http: http, store, secured: self.certificates.is_some(), processes };
        file.write(self.dir)?;
        self.await_registrations(&file).await?;
        Ok(file)
    }

    /// Starts what has ended of a cluster, at the addresses that the others know.
    async fn revive(&mut self, mut file: ClusterFile) -> Result<ClusterFile> {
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
            // Whatever becomes of the others: this one is to be found.
            file.write(self.dir)?;
        }
        self.await_registrations(&file).await?;
        Ok(file)
    }

    /// Starts the JobManagers and makes one group of them; their addresses, with commas, and that of the first one's pages.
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
        // A group that has run before has no leader until most of it runs again: nobody is added before that.
        let all = addresses.join(",");
        if addresses.len() > 1 {
            // The first one, too: it may have been removed.
            for (number, address) in (1..).zip(&addresses) {
                add_member(&all, number, address, self.deadline).await?;
            }
        }
        Ok((all, pages))
    }

    /// What a JobManager is started with, beside the `others` that run already.
    fn jobmanager_arguments<'a>(
        &self,
        number: u32,
        store: &str,
        others: impl Iterator<Item = (u32, &'a String)>,
    ) -> Vec<String> {
        let name = jobmanager_name(number);
        let arguments = [
            ("--data-dir", self.path(&name)),
            ("--checkpoint-root", self.path("checkpoints")),
            ("--savepoint-root", self.path("savepoints")),
            ("--store", store.to_owned()),
        ];
        let mut arguments: Vec<String> =
            arguments.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
        if number > 1 {
            arguments.extend(["--member".to_owned(), number.to_string(), "--join".to_owned()]);
            // After a restart the others may be elsewhere than they were.
            for (member, address) in others {
                arguments.extend(["--cluster-member".to_owned(), format!("{member}={address}")]);
            }
            arguments.extend(["--set".to_owned(), format!("log.file={name}.log")]);
        }
        arguments
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// The port `n` places after the first one; 0 stays 0.
    fn port(&self, n: u16) -> u16 {
        if self.args.port == 0 { 0 } else { self.args.port.saturating_add(n) }
    }

    /// Starts a server and waits for its addresses: API, HTTP.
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

    /// Starts a process. From here on it is one to stop, whatever happens while it comes up.
    fn spawn(&mut self, name: &str, node: &NodeName, mut arguments: Vec<String>) -> Result<()> {
        let binary = match node {
            NodeName::Store => "weir-store",
            NodeName::JobManager(_) => "weir-jobmanager",
            NodeName::TaskManager(_) => "weir-taskmanager",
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
                    // Members of a group that has just begun may choose another one.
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
    fn all_jobmanagers_of_a_directory_are_started_also_behind_a_gap_and_never_without_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let count = |wanted| jobmanagers(dir.path(), wanted).map_err(|error| error.code);
        assert_eq!((count(None), count(Some(3))), (Ok(1), Ok(3)));
        std::fs::create_dir(dir.path().join("jobmanager-3")).unwrap();
        assert_eq!(count(None), Err(Code::FailedPrecondition), "another cluster would be founded beside it");
        std::fs::create_dir(dir.path().join("jobmanager")).unwrap();
        assert_eq!((count(None), count(Some(5))), (Ok(3), Ok(5)));
        assert_eq!(count(Some(1)), Err(Code::FailedPrecondition));
    }

    #[tokio::test]
    async fn what_another_command_is_starting_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let _other = ClusterFile::lock(dir.path()).unwrap();
        let [jobmanager, jobmanager_http, store] = ["a:1", "a:2", "a:3"].map(str::to_owned);
        let file = ClusterFile { jobmanager, jobmanager_http, store, secured: true, processes: Vec::new() };
        file.write(dir.path()).unwrap();
        let args = StartArgs {
            jobmanagers: None,
            taskmanagers: 1,
            slots: 1,
            port: 0,
            unsecured: false,
            exit_with_parent: true,
        };
        assert_eq!(start(dir.path(), &args).await.unwrap_err().code, Code::AlreadyExists);
        assert_eq!(ClusterFile::read(dir.path()).unwrap(), Some(file));
    }
}
