//! Runs a real local Kafka cluster with one or more nodes, for tests and benchmarks.
//!
//! Every node is both a broker and a controller, and has a listener for each authentication method. A test that does
//! not stop or change nodes should use [`Kafka::shared`], with topics of its own.

mod class_archive;

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::port::Port;
use crate::programs::{Programs, installed, started};

/// The CA that signed the brokers' certificates, as PEM.
pub const CA: &str = include_str!("tls/ca.pem");
/// The client certificate that the SSL listener requires, as PEM.
pub const CLIENT_CERTIFICATE: &str = include_str!("tls/client.pem");
/// The private key of the client certificate.
pub const CLIENT_KEY: &str = include_str!("tls/client-key.pem");
/// The private key and the certificate of a server on 127.0.0.1, signed by [`CA`].
pub const SERVER: &str = include_str!("tls/server.pem");

/// The user for PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512. OAUTHBEARER accepts any unsigned token.
pub const USER: &str = "alice";
/// The password, which contains characters that need escaping.
pub const PASSWORD: &str = r#"se\cret "=;"#;

/// Sixteen bytes in base64.
const CLUSTER_ID: &str = "d2Vpci1rYWZrYS10ZXN0cw";

/// How a client connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// No authentication or encryption.
    Plaintext,
    /// Mutual TLS.
    Ssl,
    /// SASL without encryption.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl Listener {
    const ALL: [Self; 4] = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// Returns the value of `security.protocol`.
    pub fn protocol(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }
}

/// The options of a test cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The number of nodes in addition to the first.
    pub more_nodes: usize,
    /// Settings of every node.
    pub settings: &'static [(&'static str, &'static str)],
    /// Arguments of `kafka-storage format`, such as `--feature transaction.version=1`.
    pub format: &'static [&'static str],
    /// Whether to favour throughput over startup time, for benchmarks.
    pub optimised: bool,
}

/// A running cluster. It ends when it is dropped, or with the process.
#[derive(Debug)]
pub struct Kafka {
    /// `None` if the process of another test has started the cluster.
    programs: Option<Programs>,
    _ports: Vec<Port>,
    jars: PathBuf,
    nodes: Vec<Node>,
    optimised: bool,
}

#[derive(Debug, Deserialize, Serialize)]
struct Node {
    name: String,
    controller: SocketAddr,
    /// In the order of [`Listener::ALL`].
    listeners: [SocketAddr; 4],
}

impl Kafka {
    /// Returns the single-node cluster that all tests of a run share. Prints a message and returns `None` if Kafka is
    /// not installed.
    pub fn shared() -> Option<&'static Self> {
        static SHARED: OnceLock<Kafka> = OnceLock::new();
        // Every test reports its own skip.
        let jars = installed("kafka")?;
        Some(SHARED.get_or_init(|| match std::env::var_os("WEIR_TEST_RUN") {
            Some(run) => started(Self::of_run(jars, Path::new(&run))),
            None => started(Self::new(jars, Options::default())),
        }))
    }

    /// Returns the cluster that is registered in the directory of a `cargo xtask test`, or starts and registers it.
    fn of_run(jars: PathBuf, run: &Path) -> io::Result<Self> {
        let registration = File::options().create(true).read(true).append(true).open(run.join("kafka.json"))?;
        registration.lock()?;
        if let Ok(nodes) = serde_json::from_reader(&registration) {
            return Ok(Self { programs: None, _ports: Vec::new(), jars, nodes, optimised: false });
        }
        let kafka = Self::new(jars, Options::default())?;
        kafka.programs().keep_until_parent_exits()?;
        serde_json::to_writer(&registration, &kafka.nodes)?;
        Ok(kafka)
    }

    /// Starts a dedicated cluster and waits until it responds. Prints a message and returns `None` if Kafka is not
    /// installed.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(options: Options) -> Option<Self> {
        installed("kafka").map(|jars| started(Self::new(jars, options)))
    }

    fn new(jars: PathBuf, options: Options) -> io::Result<Self> {
        let mut ports = Vec::new();
        let mut reserve = || Port::reserve().map(|port| ports.push_mut(port).address());
        let node = |number: usize| {
            let listeners = [reserve()?, reserve()?, reserve()?, reserve()?];
            Ok(Node { name: format!("node-{number}"), controller: reserve()?, listeners })
        };
        let nodes = (1..=options.more_nodes + 1).map(node).collect::<io::Result<Vec<_>>>()?;
        let programs = Some(Programs::new("kafka")?);
        let kafka = Self { programs, _ports: ports, jars, nodes, optimised: options.optimised };
        let directory = kafka.programs().directory();
        fs::write(directory.join("ca.pem"), CA)?;
        fs::write(directory.join("server.pem"), SERVER)?;
        for (index, node) in kafka.nodes.iter().enumerate() {
            fs::write(directory.join(&node.name).with_extension("properties"), kafka.properties(index, &options))?;
            kafka.launch(index, &options)?;
        }
        (0..kafka.nodes.len()).try_for_each(|node| kafka.wait_for(node, kafka.nodes.len()))?;
        // The installation may be read-only.
        let _created = class_archive::create(kafka.java(), &kafka.jars, directory);
        Ok(kafka)
    }

    fn programs(&self) -> &Programs {
        started(self.programs.as_ref().ok_or_else(|| io::Error::other("a test cannot control the shared cluster")))
    }

    /// The addresses of all brokers, for `bootstrap.servers`.
    pub fn bootstrap(&self, listener: Listener) -> String {
        let addresses = self.nodes.iter().map(|node| node.listeners[listener as usize].to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The number of nodes. Their ids count from 1.
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// Kills a node as `kill -9` does.
    ///
    /// # Panics
    /// If that fails.
    pub fn kill(&self, id: usize) {
        started(self.programs().kill(&self.nodes[id - 1].name));
    }

    /// Restarts a killed node and waits until it responds.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&self, id: usize) {
        started(self.launch(id - 1, &Options::default()).and_then(|()| self.wait_for(id - 1, 1)));
    }

    /// Returns a command for a Kafka tool, such as `org.apache.kafka.tools.TopicCommand`.
    pub fn tool(&self, class: &str) -> Command {
        let mut command = self.java();
        command.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", class]);
        command
    }

    /// Returns the total CPU time of the nodes.
    ///
    /// # Errors
    /// If it cannot be read from `/proc`.
    pub fn cpu_time(&self) -> io::Result<Duration> {
        let mut ticks = 0;
        for node in &self.nodes {
            let pid = fs::read_to_string(self.programs().directory().join(&node.name).with_extension("pid"))?;
            let stat = fs::read_to_string(format!("/proc/{}/stat", pid.trim()))?;
            // The program's name, in parentheses, may hold spaces. User and system time are the 14th and 15th field.
            let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
            ticks += fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum::<u64>();
        }
        Ok(Duration::from_millis(ticks * 10))
    }

    fn java(&self) -> Command {
        let mut command = Command::new("java");
        command.args(if self.optimised {
            ["-Xmx1g"].as_slice()
        } else {
            &["-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
        });
        // A warning about the archive would become part of a tool's output.
        command.args(class_archive::usage_option(&self.jars)).arg("-Xlog:disable");
        command.arg("-cp").arg(self.jars.join("*"));
        command
    }

    fn launch(&self, index: usize, options: &Options) -> io::Result<()> {
        let node = &self.nodes[index].name;
        let directory = self.programs().directory();
        let properties = format!("{node}.properties");
        if !directory.join(node).join("meta.properties").exists() {
            let scram = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
            let scram = scram.map(|mechanism| format!("{mechanism}=[name={USER},password={PASSWORD}]"));
            let mut format = self.tool("kafka.tools.StorageTool");
            format.args([
                "format",
                "-t",
                CLUSTER_ID,
                "-c",
                &properties,
                "--add-scram",
                &scram[0],
                "--add-scram",
                &scram[1],
            ]);
            let done = format.args(options.format).current_dir(directory).output()?;
            if !done.status.success() {
                let said = [done.stdout, done.stderr].concat();
                return Err(io::Error::other(String::from_utf8_lossy(&said).into_owned()));
            }
        }
        let mut command = self.java();
        if index == 0 {
            command.arg(class_archive::listing_option(directory));
        }
        command.args(["kafka.Kafka", &properties]);
        self.programs().start(node, &command)
    }

    /// Waits until a node responds and reports at least `brokers` brokers.
    fn wait_for(&self, index: usize, brokers: usize) -> io::Result<()> {
        let node = &self.nodes[index];
        let address = node.listeners[0];
        self.programs().wait_for(&node.name, || Ok(brokers_known_at(address)? >= brokers))
    }

    fn properties(&self, index: usize, options: &Options) -> String {
        let node = &self.nodes[index];
        let copies = self.nodes.len().min(3);
        let voters = self.nodes.iter().enumerate().map(|(index, node)| format!("{}@{}", index + 1, node.controller));
        let voters = voters.collect::<Vec<_>>().join(",");
        let own = Listener::ALL.iter().zip(&node.listeners);
        let advertised = own.map(|(listener, port)| format!("{}://{port}", listener.protocol())).collect::<Vec<_>>();
        let advertised = advertised.join(",");
        let mut text = format!(
            "process.roles=broker,controller
node.id={id}
controller.quorum.voters={voters}
listeners={advertised},CONTROLLER://{controller}
advertised.listeners={advertised}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
inter.broker.listener.name=PLAINTEXT
log.dirs={name}
default.replication.factor={copies}
min.insync.replicas={enough}
offsets.topic.num.partitions=4
offsets.topic.replication.factor={copies}
transaction.state.log.num.partitions=4
transaction.state.log.replication.factor={copies}
transaction.state.log.min.isr={enough}
transaction.abort.timed.out.transaction.cleanup.interval.ms=200
group.initial.rebalance.delay.ms=0
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=3000
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
ssl.keystore.type=PEM
ssl.keystore.location=server.pem
listener.name.ssl.ssl.client.auth=required
",
            id = index + 1,
            controller = node.controller,
            name = node.name,
            enough = copies.div_ceil(2),
        );
        let quoted = PASSWORD.replace('\\', r"\\").replace('"', r#"\""#);
        let modules = [
            ("plain", format!("plain.PlainLoginModule required user_{USER}=\"{quoted}\"")),
            ("scram-sha-256", "scram.ScramLoginModule required".to_owned()),
            ("scram-sha-512", "scram.ScramLoginModule required".to_owned()),
            (
                "oauthbearer",
                "oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"x\"".to_owned(),
            ),
        ];
        for listener in ["sasl_plaintext", "sasl_ssl"] {
            for (mechanism, module) in &modules {
                // Backslashes must be escaped in a properties file.
                let module = module.replace('\\', r"\\");
                let key = format!("listener.name.{listener}.{mechanism}.sasl.jaas.config");
                let _ = writeln!(text, "{key}=org.apache.kafka.common.security.{module};");
            }
        }
        for (name, value) in options.settings {
            let _ = writeln!(text, "{name}={value}");
        }
        text
    }
}

/// Asks a broker for the number of live brokers.
fn brokers_known_at(address: SocketAddr) -> io::Result<usize> {
    let patience = Duration::from_secs(5);
    let mut stream = TcpStream::connect_timeout(&address, patience)?;
    stream.set_read_timeout(Some(patience))?;
    // Metadata (3) in version 1: correlation id 0, no client id, no topics.
    let request = [0, 3, 0, 1, 0, 0, 0, 0, 0xff, 0xff, 0, 0, 0, 0];
    let frame: Vec<u8> = [0, 0, 0, request.len() as u8].into_iter().chain(request).collect();
    stream.write_all(&frame)?;
    // Length, correlation id, number of brokers.
    let mut answer = [0; 12];
    stream.read_exact(&mut answer)?;
    Ok(answer[8..].iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}
