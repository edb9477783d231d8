//! The arguments of `weir token` and `weir audit`.

use clap::{Args as ClapArgs, Subcommand};
use weir_service::units::TimeSpan;

use super::examples;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create an access token and print it; the token cannot be shown again
    #[command(after_help = examples(&["weir token create ann --role developer:shop --expires-in 90d"]))]
    Create {
        /// User that the token authenticates, who owns the jobs and snapshots created with it
        user: String,
        /// Role to grant: `reader:NAMESPACE[/TABLE]`, `viewer:NAMESPACE`, `operator:NAMESPACE`, `developer:NAMESPACE` or
        /// `admin`, where the namespace `*` means all; may be repeated
        #[arg(long = "role", value_name = "ROLE", required = true)]
        roles: Vec<String>,
        /// Lifetime of the token, for example `90d`; default: unlimited
        #[arg(long, value_name = "DURATION")]
        expires_in: Option<TimeSpan>,
        /// Description of the token's purpose
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// List access tokens
    #[command(after_help = examples(&["weir token list --all"]))]
    List {
        /// Include expired and revoked tokens
        #[arg(short, long)]
        all: bool,
    },
    /// Revoke an access token; jobs that were submitted with it keep running
    #[command(after_help = examples(&["weir token revoke ID"]))]
    Revoke {
        /// Token id, as listed by `weir token list`
        id: String,
    },
    /// Replace the key that signs job tokens, without interrupting running jobs
    #[command(after_help = examples(&["weir token rotate-job-key"]))]
    RotateJobKey,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct AuditArgs {
    /// Show only this user's requests
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Show only requests for this namespace
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Show only entries since this time, or within this duration, for example `2h`
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show only denied requests
    #[arg(long)]
    pub refused: bool,
    /// Show only the latest N entries
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<u32>,
}
