//! The multi-host fixture. Every cluster process runs the workspace's binaries in its own container, with its own
//! address on a private network. Tests can kill, freeze and partition hosts ([`network`]), and fill or throttle their
//! disks ([`disks`]).
//!
//! All connections use TLS. Each server can read only its own certificate, and clients use the admin token.
//!
//! Hosts are addressed by name, because a restarted host may get a new IP address. The names resolve only inside the
//! network, so CLI commands run on a separate host named `client`.

pub mod disks;
mod image;
pub mod network;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use serde_json::Value;
use tempfile::TempDir;
use testcontainers::bollard::Docker;
use testcontainers::bollard::models::ContainerUpdateBody;
use testcontainers::bollard::query_parameters::{
    InspectContainerOptions, KillContainerOptionsBuilder, StartContainerOptions,
};
use testcontainers::core::{ExecCommand, Mount};
use testcontainers::runners::AsyncRunner;
use testcontainers::{ContainerAsync, GenericImage, ImageExt};
use weir_net::authority::{Authority, Layout};
use weir_net::{Credentials, NodeName};

use crate::api::{Api, Names};
use crate::cluster::{DEADLINE, Ran, security_settings};
use disks::Disk;
pub use image::unavailable;

/// Ports, the same on every host.
const JOBMANAGER_PORT: u16 = 6123;
const JOBMANAGER_HTTP: u16 = 6125;
const STORE_PORT: u16 = 6124;
const STORE_HTTP: u16 = 6126;
const TASK_MANAGER_PORT: u16 = 7500;
const TASK_MANAGER_HTTP: u16 = 7501;
/// The mount points of the shared snapshot directory and of the client's test files.
const SNAPSHOTS: &str = "/var/lib/weir/snapshots";
const FILES: &str = "/files";
/// The mount point of the certificates.
const SECURITY: &str = "/security";
/// The data directories inside the containers.
const JOBMANAGER_DATA: &str = "/var/lib/weir/jobmanager";
const STORE_DATA: &str = "/var/lib/weir/store";
/// The disk that JobManagers and TaskManagers share.
const SNAPSHOTS_DISK: &str = "snapshots";
/// The user id that runs the processes in the image.
const IMAGE_USER: u32 = 10_001;
/// The host that commands run on.
const CLIENT: &str = "client";
/// Lines of each host's log that a failing test prints.
const LOG_TAIL: &str = "80";

/// A cluster of hosts; everything is removed when it is dropped.
pub struct Hosts {
    /// The prefix of all Docker names, which keeps clusters from colliding.
    name: String,
    docker: Docker,
    image: GenericImage,
    hosts: BTreeMap<String, ContainerAsync<GenericImage>>,
    /// The disks by host name, plus the shared `snapshots` disk. Empty if loop devices are unavailable.
    disks: BTreeMap<String, Disk>,
    /// The working directory. It is dropped after the containers and disks that use it.
    dir: TempDir,
    names: Names,
    ready: BTreeMap<String, String>,
    jobmanagers: Vec<String>,
    task_managers: Vec<String>,
}

impl Hosts {
    /// Starts a store, JobManagers (`jobmanager-1`, …) and TaskManagers (`tm-1`, …), and waits until all are ready.
    /// `settings` are `KEY=VALUE` settings for the JobManagers.
    pub async fn start(jobmanagers: u32, task_managers: u32, slots: u32, settings: &[&str]) -> Self {
        Self::start_with(jobmanagers, task_managers, settings, &[&format!("slots={slots}")]).await
    }

    /// Like [`Hosts::start`], with any settings for the TaskManagers.
    pub async fn start_with(
        jobmanagers: u32,
        task_managers: u32,
        settings: &[&str],
        task_manager_settings: &[&str],
    ) -> Self {
        let docker = testcontainers::core::client::docker_client_instance().await.expect("Docker");
        let image = image::build().await;
        let dir = tempfile::Builder::new().prefix("weir-hosts-").tempdir().expect("a temporary directory");
        let name = dir.path().file_name().expect("a name").to_str().expect("UTF-8").to_lowercase();
        for shared in [SNAPSHOTS_DISK, "files"] {
            let path = dir.path().join(shared);
            std::fs::create_dir(&path).expect("a directory");
            // The containers run as a different user.
            std::fs::set_permissions(&path, Permissions::from_mode(0o777)).expect("one's own directory");
        }
        let named = |role: &str, count: u32| (1..=count).map(|number| format!("{role}-{number}")).collect();
        let jobmanagers: Vec<String> = named("jobmanager", jobmanagers);
        let disks = jobmanagers.iter().map(String::as_str).chain(["store", SNAPSHOTS_DISK]);
        let disks: Option<BTreeMap<String, Disk>> =
            disks.map(|disk| Some((disk.to_owned(), Disk::make(dir.path(), disk)?))).collect();
        let mut hosts = Self {
            name,
            dir,
            docker,
            image,
            disks: disks.unwrap_or_default(),
            names: Names::default(),
            hosts: BTreeMap::new(),
            ready: BTreeMap::new(),
            jobmanagers,
            task_managers: named("tm", task_managers),
        };
        hosts.start_store().await;
        for (number, name) in (1..).zip(hosts.jobmanagers.clone()) {
            hosts.start_jobmanager(&name, number, settings).await;
        }
        for task_manager in hosts.task_managers.clone() {
            hosts.start_task_manager(&task_manager, task_manager_settings).await;
        }
        hosts.start_client().await;
        let all: Vec<String> = hosts.ready.keys().cloned().collect();
        hosts.are_ready(&all).await;
        hosts
    }

    async fn start_store(&mut self) {
        let listen = format!("0.0.0.0:{STORE_PORT}");
        let http = format!("0.0.0.0:{STORE_HTTP}");
        let command = ["weir-store", "--data-dir", STORE_DATA, "--listen", &listen, "--http-listen", &http];
        self.launch("store", Some(NodeName::Store), &command, &[], Some(STORE_HTTP)).await;
    }

    async fn start_jobmanager(&mut self, name: &str, number: u32, settings: &[&str]) {
        let mut command: Vec<String> = vec!["weir-jobmanager".to_owned()];
        let mut flag = |flag: &str, value: String| command.extend([flag.to_owned(), value]);
        flag("--data-dir", JOBMANAGER_DATA.to_owned());
        flag("--checkpoint-root", format!("{SNAPSHOTS}/checkpoints"));
        flag("--savepoint-root", format!("{SNAPSHOTS}/savepoints"));
        flag("--listen", format!("0.0.0.0:{JOBMANAGER_PORT}"));
        flag("--http-listen", format!("0.0.0.0:{JOBMANAGER_HTTP}"));
        flag("--store", format!("{}:{STORE_PORT}", self.host("store")));
        flag("--member", number.to_string());
        for (member, name) in (1..).zip(&self.jobmanagers) {
            flag("--cluster-member", format!("{member}={}:{JOBMANAGER_PORT}", self.host(name)));
        }
        for setting in settings {
            flag("--set", (*setting).to_owned());
        }
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        let snapshots = self.snapshots();
        self.launch(
            name,
            Some(NodeName::JobManager(number.into())),
            &command,
            &[(&snapshots, SNAPSHOTS)],
            Some(JOBMANAGER_HTTP),
        )
        .await;
    }

    async fn start_task_manager(&mut self, name: &str, settings: &[&str]) {
        let mut command: Vec<String> = vec!["weir-taskmanager".to_owned()];
        let mut flag = |flag: &str, value: String| command.extend([flag.to_owned(), value]);
        for jobmanager in &self.jobmanagers {
            flag("--jobmanager", format!("{}:{JOBMANAGER_PORT}", self.host(jobmanager)));
        }
        flag("--id", name.to_owned());
        flag("--listen", format!("0.0.0.0:{TASK_MANAGER_PORT}"));
        flag("--http-listen", format!("0.0.0.0:{TASK_MANAGER_HTTP}"));
        flag("--set", format!("exchange.advertised_address={}:{TASK_MANAGER_PORT}", self.host(name)));
        for setting in settings {
            flag("--set", (*setting).to_owned());
        }
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        let snapshots = self.snapshots();
        self.launch(
            name,
            Some(NodeName::TaskManager(name.to_owned())),
            &command,
            &[(&snapshots, SNAPSHOTS)],
            Some(TASK_MANAGER_HTTP),
        )
        .await;
    }

    async fn start_client(&mut self) {
        let snapshots = self.snapshots();
        let files = self.dir.path().join("files");
        // A container needs a main process, and an unused store is a cheap one.
        let command =
            ["weir-store", "--data-dir", "/tmp/idle", "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"];
        self.launch(CLIENT, None, &command, &[(&snapshots, SNAPSHOTS), (&files, FILES)], None).await;
    }

    /// Runs `weir` with these arguments on a new host, which can be killed like any other.
    pub async fn add_program(&mut self, name: &str, arguments: &[&str]) {
        let command: Vec<&str> = std::iter::once("weir").chain(arguments.iter().copied()).collect();
        let files = self.dir.path().join("files");
        self.launch(name, None, &command, &[(&files, FILES)], None).await;
    }

    async fn launch(
        &mut self,
        name: &str,
        node: Option<NodeName>,
        command: &[&str],
        mounts: &[(&Path, &str)],
        http: Option<u16>,
    ) {
        let jobmanagers: Vec<String> =
            self.jobmanagers.iter().map(|name| format!("{}:{JOBMANAGER_PORT}", self.host(name))).collect();
        let inside = Layout(SECURITY.into());
        let settings =
            node.iter().flat_map(|node| security_settings(&inside, node)).map(|setting| format!("--set={setting}"));
        let mut request = self
            .image
            .clone()
            .with_cmd(command.iter().map(|word| (*word).to_owned()).chain(settings))
            .with_container_name(self.host(name))
            .with_network(&self.name)
            .with_env_var("WEIR_JOBMANAGER", jobmanagers.join(","))
            .with_env_var("WEIR_STORE", format!("{}:{STORE_PORT}", self.host("store")))
            .with_startup_timeout(DEADLINE);
        let (from, to) = match &node {
            Some(node) => (self.issue(node), inside.directory(node)),
            None => {
                request = request
                    .with_env_var("WEIR_CA", inside.ca().display().to_string())
                    .with_env_var("WEIR_TOKEN", self.token());
                (self.certificates().ca(), inside.ca())
            }
        };
        request = request.with_mount(Mount::bind_mount(from.display().to_string(), to.display().to_string()));
        let data = if name == "store" { STORE_DATA } else { JOBMANAGER_DATA };
        let disk = self.disks.get(name).map(|disk| (disk.path(), data));
        for (from, to) in mounts.iter().copied().chain(disk) {
            request = request.with_mount(Mount::bind_mount(from.to_str().expect("UTF-8"), to));
        }
        let container = request.start().await.unwrap_or_else(|error| panic!("{name} does not start: {error}"));
        self.hosts.insert(name.to_owned(), container);
        if let Some(port) = http {
            self.ready.insert(name.to_owned(), format!("{}:{port}", self.host(name)));
        }
        self.locate(name).await;
    }

    fn certificates(&self) -> Layout {
        Layout(self.dir.path().join("security"))
    }

    /// Issues a node's certificate files, and returns their directory.
    fn issue(&self, node: &NodeName) -> PathBuf {
        let layout = self.certificates();
        Authority::open(&layout).and_then(|authority| authority.issue(node, &[], 7)).expect("a certificate");
        for secret in layout.admin_token_of(node).into_iter().chain([layout.certificate(node)]) {
            // The containers run as a different user. If `chown` is not permitted, make the file world-readable.
            if std::os::unix::fs::chown(&secret, Some(IMAGE_USER), None).is_err() {
                std::fs::set_permissions(secret, Permissions::from_mode(0o644)).expect("one's own file");
            }
        }
        layout.directory(node)
    }

    fn token(&self) -> String {
        std::fs::read_to_string(self.certificates().admin_token()).expect("the admin's token").trim().to_owned()
    }

    /// Returns the admin's credentials, for clients in this process.
    pub fn credentials(&self) -> Credentials {
        Credentials::trusting(&self.certificates().ca())
            .and_then(|trusting| trusting.with_token(&self.token()))
            .expect("a CA")
    }

    /// Registers a JobManager's address so that clients in this process can resolve its name.
    async fn locate(&self, name: &str) {
        if self.jobmanagers.iter().any(|jobmanager| jobmanager == name) {
            let place = format!("{}:{JOBMANAGER_PORT}", self.address_of(name).await);
            self.names.set(format!("{}:{JOBMANAGER_PORT}", self.host(name)), place);
        }
    }

    /// Returns an in-process client of the JobManagers.
    pub fn api(&self) -> Api {
        let addresses = self.jobmanagers.iter().map(|name| format!("{}:{JOBMANAGER_PORT}", self.host(name)));
        Api::among(&addresses.collect::<Vec<_>>(), self.names.clone(), self.credentials())
    }

    /// The name under which Docker and the other hosts know a host.
    fn host(&self, name: &str) -> String {
        format!("{}-{name}", self.name)
    }

    fn container(&self, name: &str) -> &ContainerAsync<GenericImage> {
        self.hosts.get(name).unwrap_or_else(|| panic!("no host {name}"))
    }

    /// Returns the snapshot directory outside the containers.
    pub fn snapshots(&self) -> PathBuf {
        self.disks
            .get(SNAPSHOTS_DISK)
            .map_or_else(|| self.dir.path().join(SNAPSHOTS_DISK), |disk| disk.path().to_owned())
    }

    /// Translates a snapshot path inside the containers to the path outside them.
    pub fn outside(&self, path: &str) -> PathBuf {
        let below = path.strip_prefix(SNAPSHOTS).expect("a path of a snapshot");
        self.snapshots().join(below.trim_start_matches('/'))
    }

    /// Returns the name prefix of this cluster's Docker and kernel resources.
    pub fn prefix(&self) -> String {
        self.name.clone()
    }

    /// Returns the names of all server hosts.
    pub fn names(&self) -> Vec<String> {
        self.ready.keys().cloned().collect()
    }

    /// Returns the hosts whose process has exited.
    pub async fn ended(&self) -> Vec<String> {
        let mut ended = Vec::new();
        for (name, container) in &self.hosts {
            if !container.is_running().await.expect("Docker") {
                ended.push(name.clone());
            }
        }
        ended
    }

    /// Returns the names of the JobManager hosts.
    pub fn jobmanagers(&self) -> &[String] {
        &self.jobmanagers
    }

    /// Returns the names of the TaskManager hosts.
    pub fn task_managers(&self) -> &[String] {
        &self.task_managers
    }

    /// Waits until the processes of these hosts are ready.
    pub async fn are_ready(&self, names: &[String]) {
        let mut command = vec!["ready", "--wait", "60s"];
        command.extend(names.iter().map(|name| self.ready[name].as_str()));
        let ran = self.weir(&command).await;
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    }

    /// Runs `weir` on the client's host.
    pub async fn weir(&self, arguments: &[&str]) -> Ran {
        let command = std::iter::once("weir").chain(arguments.iter().copied());
        let mut run = self.container(CLIENT).exec(ExecCommand::new(command)).await.expect("a host that runs");
        let stdout = run.stdout_to_vec().await.expect("what it printed");
        let stderr = run.stderr_to_vec().await.expect("what it printed");
        let deadline = Instant::now() + DEADLINE;
        let code = loop {
            match run.exit_code().await.expect("Docker") {
                Some(code) => break code,
                // The output is closed, but Docker has not recorded the exit yet.
                None => assert!(Instant::now() < deadline, "weir {arguments:?} does not end"),
            }
        };
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        Ran { code: i32::try_from(code).unwrap_or(-1), stdout: text(stdout), stderr: text(stderr) }
    }

    /// Runs `weir --json`, asserts that it succeeds, and returns the parsed output.
    pub async fn weir_json(&self, arguments: &[&str]) -> Value {
        let all: Vec<&str> = std::iter::once("--json").chain(arguments.iter().copied()).collect();
        let ran = self.weir(&all).await;
        assert_eq!(ran.code, 0, "weir {all:?}: {}", ran.stderr);
        serde_json::from_str(&ran.stdout).unwrap_or_else(|error| panic!("{error}: {}", ran.stdout))
    }

    /// Writes a file for the client and program hosts, and returns its path inside their containers.
    pub fn write(&self, name: &str, text: &str) -> String {
        std::fs::write(self.file(name), text).expect("a writable directory");
        format!("{FILES}/{name}")
    }

    /// Returns the path, outside the containers, of a file created by [`Hosts::write`].
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("files").join(name)
    }

    /// Returns the store's address for clients in this process. It may change when the store's host restarts.
    pub async fn store_address(&self) -> String {
        format!("{}:{STORE_PORT}", self.address_of("store").await)
    }

    /// Returns this machine's address on the hosts' network.
    pub async fn gateway(&self) -> IpAddr {
        let found = self.docker.inspect_container(self.container(CLIENT).id(), None::<InspectContainerOptions>).await;
        let networks = found.expect("Docker").network_settings.and_then(|settings| settings.networks);
        let gateway = networks.and_then(|mut networks| networks.remove(&self.name)?.gateway);
        gateway.expect("a gateway").parse().expect("an address")
    }

    async fn address_of(&self, name: &str) -> IpAddr {
        let address = self.container(name).get_bridge_ip_address().await;
        address.unwrap_or_else(|error| panic!("{name} has no address: {error}"))
    }

    /// Kills a host's process with SIGKILL.
    pub async fn kill(&self, name: &str) {
        let options = KillContainerOptionsBuilder::default().signal("SIGKILL").build();
        let killed = self.docker.kill_container(self.container(name).id(), Some(options)).await;
        killed.unwrap_or_else(|error| panic!("{name} is not killed: {error}"));
        let deadline = Instant::now() + DEADLINE;
        while self.container(name).is_running().await.expect("Docker") {
            assert!(Instant::now() < deadline, "{name} does not die");
        }
    }

    /// Restarts an exited host with its existing data.
    pub async fn restart(&self, name: &str) {
        let started = self.docker.start_container(self.container(name).id(), None::<StartContainerOptions>).await;
        started.unwrap_or_else(|error| panic!("{name} does not start: {error}"));
        self.locate(name).await;
    }

    /// Stops a host gracefully, like `docker stop`, and returns its exit code.
    pub async fn stop(&self, name: &str) -> Option<i64> {
        let container = self.container(name);
        container.stop_with_timeout(Some(40)).await.unwrap_or_else(|error| panic!("{name} does not stop: {error}"));
        container.exit_code().await.expect("Docker")
    }

    /// Freezes a host, to imitate heavy swapping or a VM migration.
    pub async fn freeze(&self, name: &str) {
        let deadline = Instant::now() + DEADLINE;
        // Retry, because on a busy machine the container runtime gives up and thaws the host if it does not freeze
        // promptly.
        while let Err(error) = self.container(name).pause().await {
            assert!(Instant::now() < deadline, "{name} is not frozen: {error}");
        }
    }

    /// Makes the kernel kill a host that needs more than `bytes` of memory. Returns whether it can.
    pub async fn limit_memory(&self, name: &str, bytes: i64) -> bool {
        let limits = ContainerUpdateBody { memory: Some(bytes), memory_swap: Some(bytes), ..Default::default() };
        self.docker.info().await.is_ok_and(|info| info.memory_limit == Some(true))
            && self.docker.update_container(&self.host(name), limits).await.is_ok()
    }

    /// Resumes a frozen host.
    pub async fn thaw(&self, name: &str) {
        self.container(name).unpause().await.unwrap_or_else(|error| panic!("{name} stays frozen: {error}"));
    }

    /// Whether a host is frozen, as Docker sees it.
    pub async fn is_frozen(&self, name: &str) -> bool {
        let found = self.docker.inspect_container(self.container(name).id(), None::<InspectContainerOptions>).await;
        found.expect("Docker").state.and_then(|state| state.paused) == Some(true)
    }

    /// Returns the id of a host's process in this machine's PID namespace.
    async fn pid(&self, name: &str) -> u32 {
        let found = self.docker.inspect_container(self.container(name).id(), None::<InspectContainerOptions>).await;
        let pid = found.expect("Docker").state.and_then(|state| state.pid).expect("a process id");
        u32::try_from(pid).expect("a process id")
    }
}

/// Lists the leftover containers, networks and file systems of the cluster with this prefix.
pub fn traces(prefix: &str) -> Vec<String> {
    let filter = format!("name={prefix}");
    let listed =
        [&["ps", "--all", "--format", "{{.Names}}"][..], &["network", "ls", "--format", "{{.Name}}"]].map(|list| {
            let listed =
                Command::new("docker").args(list).args(["--filter", &filter]).output().expect("Docker's client");
            String::from_utf8_lossy(&listed.stdout).into_owned()
        });
    let mounts = std::fs::read_to_string("/proc/mounts").expect("Linux");
    let mounts = mounts.lines().filter(|line| line.to_lowercase().contains(prefix));
    listed.iter().flat_map(|listed| listed.lines()).chain(mounts).map(str::to_owned).collect()
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        // Print the logs now, because they are removed with the containers.
        for (name, container) in &self.hosts {
            let logs = Command::new("docker").args(["logs", "--tail", LOG_TAIL, container.id()]).output();
            if let Ok(logs) = logs {
                eprintln!("--- {name}\n{}", String::from_utf8_lossy(&logs.stderr));
            }
        }
    }
}
