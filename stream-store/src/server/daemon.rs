//! The `weir-store` process: its configuration, command line and startup.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weir_net::{Listener, Security, Whom};
use weir_service::http::{Readiness, RequestCheck};
use weir_service::log::LogConfig;
use weir_service::{Overrides, Program, ServiceArgs, Shutdown};
use weir_types::Result;

use super::serve;
use crate::config::StoreConfig;
use crate::store::{Store, blocking};

/// The program's name and environment prefix, for configuration and logging.
pub const PROGRAM: Program = Program { name: "weir-store", env_prefix: "WEIR_STORE_", snapshot_events_max: 2_048 };

/// Describes what anyone can do to a store that runs without certificates.
const UNSECURED: &str = "read, change and delete every stream";

/// The number of threads that handle calls. File I/O runs on separate threads.
const WORKERS: usize = 2;

/// Settings of the gRPC listener for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RpcConfig {
    /// The listen address as `host:port`. Port 0 selects a free port.
    pub address: String,
}

impl Default for RpcConfig {
    fn default() -> Self {
        Self { address: "127.0.0.1:6124".to_owned() }
    }
}

/// Settings of the HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// The listen address as `host:port`. Port 0 selects a free port.
    pub address: String,
    /// Host names that requests may use in addition to IP addresses, `localhost` and the machine's name.
    pub hosts: Vec<String>,
    /// A file containing a token that grants access to metrics only.
    pub metrics_token_file: Option<PathBuf>,
}

impl HttpConfig {
    pub(crate) fn request_check(&self) -> RequestCheck {
        RequestCheck { hosts: self.hosts.clone(), metrics_token_file: self.metrics_token_file.clone() }
    }
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self { address: "127.0.0.1:6126".to_owned(), hosts: Vec::new(), metrics_token_file: None }
    }
}

/// The complete configuration of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The gRPC listener for clients.
    pub rpc: RpcConfig,
    /// The HTTP listener for health and metrics.
    pub http: HttpConfig,
    /// The TLS certificates.
    pub security: Security,
    /// The logging settings.
    pub log: LogConfig,
    /// The data directory and storage settings.
    pub storage: StoreConfig,
}

impl weir_service::config::Config for Config {
    fn validate(&self) -> Result<()> {
        self.storage.validate()
    }
}

/// Weir's stream store: partitioned, durable streams and reader groups
#[derive(Debug, clap::Parser)]
#[command(name = "weir-store", version)]
#[command(after_help = "Examples:\n  weir-store --config /etc/weir/store.toml\n  weir-store --print-config")]
pub struct Args {
    /// Keep all data in this directory
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Serve clients (gRPC) on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Serve health and metrics (HTTP) on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// Write the log to a file in this directory instead of to stderr
    #[arg(long, value_name = "DIR")]
    pub log_dir: Option<PathBuf>,
    /// Options common to all Weir servers.
    #[command(flatten)]
    pub service: ServiceArgs,
}

impl Args {
    fn overrides(&self) -> Overrides {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        Overrides::new()
            .set("storage.data_dir", path(&self.data_dir))
            .set("rpc.address", self.listen.as_ref())
            .set("http.address", self.http_listen.as_ref())
            .set("log.dir", path(&self.log_dir))
    }
}

/// Runs the process until shutdown is requested.
///
/// # Errors
/// If the store cannot start or does not close cleanly.
pub fn start(args: &Args) -> Result<()> {
    weir_service::runtime::allow_huge_pages(false);
    let runtime = weir_service::runtime::build("store", WORKERS)?;
    let shutdown = Shutdown::on_signals(&args.service, &runtime)?;
    let Some(config) = weir_service::config::load::<Config>(PROGRAM, &args.service, &args.overrides())? else {
        return Ok(());
    };
    weir_service::log::init(PROGRAM, &config.log)?;
    let secured = config.security.install(&Whom::STORE, UNSECURED)?;
    weir_service::runtime::allow_many_files();
    runtime.block_on(async {
        let rpc = Listener::bind("rpc.address", &config.rpc.address, secured.as_ref()).await?;
        let http = Listener::bind("http.address", &config.http.address, secured.as_ref()).await?;
        args.service.announce(&[("rpc", &rpc), ("http", &http)])?;
        run(rpc, http, config, shutdown).await
    })
}

/// Opens the store and serves it on `rpc`, and health and metrics on `http`, until `shutdown` is requested.
///
/// # Errors
/// As [`Store::open`] and [`serve`].
pub async fn run(rpc: Listener, http: Listener, config: Config, shutdown: Shutdown) -> Result<()> {
    let readiness = Readiness::new();
    let health = weir_service::http::serve(
        http,
        Default::default(),
        config.http.request_check(),
        readiness.clone(),
        shutdown.clone(),
    );
    let health = tokio::spawn(health);
    let served = async {
        let store = blocking(move || Store::open(config.storage)).await?;
        readiness.set_ready();
        serve(rpc, store, shutdown.requested()).await
    }
    .await;
    shutdown.request();
    let health = health.await.unwrap_or_else(|error| {
        Err(weir_types::Error::internal("the HTTP server failed").with_detail(error.to_string()))
    });
    served.and(health)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_documented_with_its_default() {
        let mistakes = weir_testkit::configuration::mistakes("weir-store", &Config::default());
        assert!(mistakes.is_empty(), "docs/operations/configuration.md: {mistakes:#?}");
    }
}
