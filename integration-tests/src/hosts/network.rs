//! Injects network faults with packet filters in the hosts' network namespaces. Packets are dropped silently, as in a
//! real partition. Tests can check that the filters took effect.

use std::process::Command;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::Hosts;
use crate::cluster::binary_path;

/// The number of bytes sent to a host to check whether it drops packets.
const LOAD: usize = 512 << 10;
/// The timeout for sending `LOAD` bytes.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);

impl Hosts {
    /// Drops all packets from `from` to `to`. The other direction stays open.
    pub async fn cut_one_way(&self, from: &str, to: &str) {
        let source = self.address_of(from).await.to_string();
        self.filter(to, &["-A", "INPUT", "-s", &source, "-j", "DROP"]).await;
    }

    /// Drops all packets between two hosts.
    pub async fn cut(&self, one: &str, other: &str) {
        self.cut_one_way(one, other).await;
        self.cut_one_way(other, one).await;
    }

    /// Partitions a host from all other running hosts except the client.
    pub async fn isolate(&self, name: &str) {
        let ended = self.ended().await;
        for other in self.names() {
            if other != name && !ended.contains(&other) {
                self.cut(name, &other).await;
            }
        }
    }

    /// Drops `percent` per cent of a host's incoming packets.
    pub async fn lose(&self, name: &str, percent: u32) {
        let probability = format!("{:.2}", f64::from(percent) / 100.0);
        self.filter(
            name,
            &["-A", "INPUT", "-m", "statistic", "--mode", "random", "--probability", &probability, "-j", "DROP"],
        )
        .await;
    }

    /// Limits a host's incoming traffic to `kilobytes` per second. The excess is dropped, as by a congested router.
    pub async fn throttle(&self, name: &str, kilobytes: u32) {
        let above = format!("{kilobytes}kb/s");
        let limit = ["-m", "hashlimit", "--hashlimit-above", &above, "--hashlimit-name", "throttle"];
        self.filter(name, &[&["-A", "INPUT"], &limit[..], &["-j", "DROP"]].concat()).await;
    }

    /// Removes all packet filters of a host.
    pub async fn heal(&self, name: &str) {
        self.filter(name, &["-F", "INPUT"]).await;
    }

    /// Removes the packet filters of all running hosts.
    pub async fn heal_all(&self) {
        for name in self.names() {
            if self.container(&name).is_running().await.expect("Docker") {
                self.heal(&name).await;
            }
        }
    }

    /// Returns whether a request from `from` to `to` succeeds.
    pub async fn reaches(&self, from: &str, to: &str) -> bool {
        let pid = self.pid(from).await.to_string();
        let port = self.ready[to].rsplit_once(':').expect("host:port").1;
        let address = format!("{}:{port}", self.address_of(to).await);
        let mut ask = tokio::process::Command::new("nsenter");
        ask.args(["--target", &pid, "--net"]).arg(binary_path("weir")).args(["ready", &address]);
        ask.output().await.expect("nsenter, of util-linux").status.success()
    }

    /// Returns the number of packets that a host's filters have dropped.
    pub async fn lost_packets(&self, name: &str) -> u64 {
        let rules = self.filter(name, &["-L", "INPUT", "-v", "-n", "-x"]).await;
        let dropped = rules.lines().filter(|line| line.contains(" DROP "));
        dropped.filter_map(|line| line.split_whitespace().next()?.parse::<u64>().ok()).sum()
    }

    /// Sends a host a burst that exceeds the capacity of a throttled network.
    pub async fn load(&self, name: &str) {
        let port = self.ready[name].rsplit_once(':').expect("host:port").1;
        let address = format!("{}:{port}", self.address_of(name).await);
        let send = async { TcpStream::connect(address).await?.write_all(&vec![b'x'; LOAD]).await };
        // The host does not have to accept the data.
        let _sent = tokio::time::timeout(LOAD_TIMEOUT, send).await;
    }

    /// Runs iptables in a host's network namespace, and returns its output.
    async fn filter(&self, name: &str, arguments: &[&str]) -> String {
        let pid = self.pid(name).await.to_string();
        let ran = Command::new("nsenter").args(["--target", &pid, "--net", "iptables", "-w"]).args(arguments).output();
        let ran = ran.expect("nsenter, of util-linux");
        assert!(ran.status.success(), "iptables {arguments:?} on {name}: {}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }
}
