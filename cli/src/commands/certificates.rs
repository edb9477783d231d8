//! `weir certificates`: creates a CA and, for each node, a directory with the node's security files.

use std::path::PathBuf;

use clap::ValueHint;
use serde_json::{Map, Value, json};
use weir_net::NodeName;
use weir_net::authority::{Authority, DAYS_DEFAULT, DAYS_MAX, Layout};
use weir_types::{Error, Result};

use crate::args::Global;
use crate::cluster::security;
use crate::output;

#[derive(Debug, clap::Args)]
pub(crate) struct CertificatesArgs {
    /// Directory of the CA; a new CA is created if there is none
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    directory: PathBuf,
    /// Nodes to issue certificates for: store, jobmanager/N, taskmanager/ID, or taskmanagers for all TaskManagers
    #[arg(value_name = "NODE", default_values = ["store", "jobmanager/1", "taskmanager/tm-1"])]
    nodes: Vec<NodeName>,
    /// Host name or address that curl, browsers and monitoring use to reach these nodes (not needed by Weir itself);
    /// may be repeated
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// Validity period of the certificates, in days
    #[arg(long, default_value_t = DAYS_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=i64::from(DAYS_MAX)))]
    days: u32,
    /// Keep existing certificates
    #[arg(long)]
    keep: bool,
}

/// Creates the files and prints each node's settings.
pub(crate) fn run(global: &Global, args: &CertificatesArgs) -> Result<()> {
    let directory = std::path::absolute(&args.directory)
        .map_err(|error| Error::io(format!("could not open {}", args.directory.display()), &error))?;
    let layout = Layout(directory);
    let authority = Authority::open(&layout)?;
    for node in args.nodes.iter().filter(|node| !args.keep || !layout.certificate(node).exists()) {
        authority.issue(node, &args.hosts, args.days)?;
        authority.sync(node)?;
    }
    let settings =
        |node| security::settings(&layout, node).into_iter().map(|(key, path)| (key.to_owned(), json!(path)));
    if global.json {
        let nodes = args.nodes.iter().map(|node| (node.to_string(), Value::Object(settings(node).collect())));
        let nodes: Map<_, _> = nodes.collect();
        return output::print_json(&json!({ "ca": layout.ca(), "admin_token": layout.admin_token(), "nodes": nodes }));
    }
    let mut text = "Give each server its own directory, and these settings:\n".to_owned();
    for node in &args.nodes {
        text += &format!("\n# {node}\n");
        text.extend(settings(node).map(|(key, path)| format!("{key} = {path}\n")));
    }
    text += &format!(
        "\nClients need --ca {} and a token; the admin token is in {}.\nKeep {} secret: it can issue node \
         certificates.\n",
        layout.ca().display(),
        layout.admin_token().display(),
        layout.ca_key().display(),
    );
    output::print(&text)
}
