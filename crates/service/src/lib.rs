//! Common infrastructure for every Weir binary: configuration, logging, shutdown, address files, health checks, metrics
//! and error reporting. Nothing here is specific to one binary.
//!
//! Every `main.rs` follows the same steps:
//!
//! ```ignore
//! fn main() -> ExitCode {
//!     report::exit(start(Args::parse()))
//! }
//!
//! fn start(args: Args) -> Result<()> {
//!     let runtime = runtime::build("control", 1)?;
//!     let shutdown = Shutdown::on_signals(&args.service, &runtime)?;
//!     let Some(config) = config::load::<Config>(PROGRAM, &args.service, &args.overrides())? else {
//!         return Ok(()); // --print-config
//!     };
//!     log::init(PROGRAM, &config.log)?;
//!     let secured = config.security.install(&Whom::STORE, UNSECURED)?;
//!     runtime.block_on(async {
//!         let rpc = Listener::bind("rpc.address", &config.rpc.address, secured.as_ref()).await?;
//!         args.service.announce(&[("rpc", &rpc)])?;
//!         run(rpc, config, shutdown).await
//!     })
//! }
//! ```

pub mod config;
pub mod escape;
pub mod events;
pub mod failpoint;
pub mod http;
pub mod job_log;
pub mod log;
pub mod log_throttle;
pub mod metrics;
pub mod net;
pub mod report;
pub mod rotate;
pub mod runtime;
pub mod shutdown;
pub mod units;
pub mod version;

mod quiet;
mod recall;

pub use config::{Overrides, Program, ServiceArgs};
pub use shutdown::Shutdown;
