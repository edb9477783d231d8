//! `weir login`, `weir token …`, `weir audit`.

use clap::{Args as ClapArgs, Subcommand};
use weir_service::units::TimeSpan;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Make a token, and print it: it cannot be shown again
    Create {
        /// Whom it stands for: owns what is made with it
        user: String,
        /// `viewer:NAMESPACE`, `operator:NAMESPACE`, `developer:NAMESPACE` or `admin`; `*` is every namespace; may be repeated
        #[arg(long = "role", value_name = "ROLE", required = true)]
        roles: Vec<String>,
        /// Refuse it after this long, for example `90d`; default: never
        #[arg(long, value_name = "DURATION")]
        expires_in: Option<TimeSpan>,
        /// What it is for
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// List tokens
    List {
        /// Those that have expired or were revoked, too
        #[arg(short, long)]
        all: bool,
    },
    /// Refuse a token from now on; jobs that were submitted with it run on
    Revoke {
        /// Its id, as `weir token list` shows it
        id: String,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct AuditArgs {
    /// Of this user only
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// About this namespace only
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Since this time, or since so long ago, for example `2h`
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Only what was refused
    #[arg(long)]
    pub refused: bool,
    /// Only the newest so many
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<u32>,
}
