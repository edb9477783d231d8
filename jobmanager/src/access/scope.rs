//! Restricts the streams, reader groups, files, secrets and snapshots that a user's job may access.
//!
//! Invariant: a job is checked before any resource that it names is opened or queried, so that errors reveal nothing
//! about inaccessible resources.

mod functions;
mod owners;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use weir_access::Caller;
use weir_connector_control::bounds::{self, Bounds};
use weir_connector_control::cloud_identity::{self, IdentityUse};
use weir_connector_control::secrets;
use weir_coordination::metadata::State;
use weir_coordination::restore::Restoring;
use weir_storage::CloudIdentity;
use weir_store_client::StoreClient;
use weir_types::access::Role;
use weir_types::connector::settings::{CLOUD_IDENTITY, HOSTS};
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec, TableRows};
use weir_types::ids::GroupName;
use weir_types::quota::or_default;
use weir_types::restore::ClaimMode;
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result, location};

use crate::config::AccessConfig;
use crate::snapshots::storage::blocking;
pub(crate) use functions::FunctionAccess;

/// The resources that one caller may access from one namespace.
#[derive(Clone, Debug)]
pub(crate) struct AccessScope {
    caller: Arc<Caller>,
    namespace: String,
    bounds: Bounds,
    hosts: String,
    cloud_identity: Option<CloudIdentity>,
    secrets_dir: Option<PathBuf>,
    function_user: Option<String>,
}

impl AccessScope {
    pub(crate) fn new(config: &AccessConfig, caller: Arc<Caller>, namespace: &str) -> Self {
        let namespace = or_default(namespace.to_owned());
        let uses_servers = config.admins_use_server_identity && caller.rights.is_admin();
        Self {
            cloud_identity: config.cloud_identity(&namespace).or(uses_servers.then_some(CloudIdentity::Servers)),
            caller,
            bounds: config.bounds(&namespace),
            hosts: config.hosts_of(&namespace),
            secrets_dir: config.secrets_dir.clone(),
            function_user: config.function_user(&namespace).map(str::to_owned),
            namespace,
        }
    }

    /// Checks that a snapshot directory is under the namespace's roots, and replaces it with its path after resolving
    /// symbolic links.
    pub(super) async fn directory(&self, directory: &mut String) -> Result<()> {
        if !self.is_bounded()? {
            return Ok(());
        }
        let bounds = self.bounds.clone();
        let path = PathBuf::from(location::Location::parse(directory)?.to_string());
        *directory = blocking(move || bounds.resolve_with_files(&path)).await?.display().to_string();
        Ok(())
    }

    /// Checks the tables of a new job, and adds the permitted roots and the location of secrets to their options. Every
    /// process that opens a table's resources repeats the check.
    pub(crate) async fn confine(&self, graph: &mut JobGraph) -> Result<()> {
        if !graph.options.functions.is_empty() {
            self.worker_identity()?.store_in(&mut graph.options);
        }
        let mut tables = Vec::new();
        for operator in &mut graph.operators {
            tables.push(match &mut operator.spec {
                OperatorSpec::Source(source) => &mut source.connector,
                OperatorSpec::LookupJoin(join) => &mut join.table.connector,
                OperatorSpec::Sink(sink) => &mut sink.connector,
                _ => continue,
            });
        }
        self.confine_tables(tables).await
    }

    /// Confines a table whose schema is to be inferred. That reveals the contents of its files, so it requires the same
    /// rights as a job that reads them.
    pub(crate) async fn confine_for_inference(&self, mut table: ConnectorSpec) -> Result<ConnectorSpec> {
        self.caller.check_role(Role::Developer, &self.namespace)?;
        self.confine_tables(vec![&mut table]).await?;
        Ok(table)
    }

    async fn confine_tables(&self, tables: Vec<&mut ConnectorSpec>) -> Result<()> {
        let mut with_paths = Vec::new();
        for table in tables {
            if !self.caller.rights.is_admin() {
                stream(table)?.map_or(Ok(()), |stream| self.check_stream(&stream))?;
                self.check_secrets(table)?;
            }
            self.restrict_hosts(table);
            self.lend_identity(table);
            secrets::place(table, &self.namespace, self.secrets_dir.as_deref().and_then(Path::to_str));
            if bounds::has_files(table) && self.is_bounded()? {
                self.bounds.impose(table);
                with_paths.push(table.clone());
            }
        }
        if with_paths.is_empty() {
            return Ok(());
        }
        blocking(move || with_paths.iter().try_for_each(bounds::check)).await
    }

    /// Estimates the row counts of the tables that the caller may read. Other tables are skipped, because the join
    /// order would reveal their sizes.
    pub(crate) async fn sizes(&self, store: &StoreClient, tables: &BTreeMap<String, ConnectorSpec>) -> TableRows {
        let may_be_read = |(_, table): &(&String, &ConnectorSpec)| match stream(table) {
            Ok(Some(stream)) => self.caller.rights.is_admin() || self.check_stream(&stream).is_ok(),
            Ok(None) => self.is_bounded().is_ok(),
            Err(_) => false,
        };
        let mut tables = tables.clone();
        for table in tables.values_mut() {
            self.restrict_hosts(table);
            self.lend_identity(table);
        }
        let tables: Vec<_> = tables.iter().filter(may_be_read).collect();
        weir_connector_control::sizes(store, &tables, &self.bounds).await
    }

    /// Stores the allowed hosts in a table, where every process that connects for it finds them.
    fn restrict_hosts(&self, table: &mut ConnectorSpec) {
        if !self.hosts.is_empty() {
            table.set(&HOSTS, &self.hosts);
        }
    }

    /// Stores the namespace's cloud identity in a table. Only admins may use it where no roots or hosts restrict it.
    fn lend_identity(&self, table: &mut ConnectorSpec) {
        // A resumed job has the identity that its predecessor was given.
        table.unset(&CLOUD_IDENTITY);
        let is_restricted = match cloud_identity::use_of(table) {
            None => return,
            Some(IdentityUse::Bucket) => !self.bounds.is_everywhere(),
            Some(IdentityUse::Login) => !self.hosts.is_empty(),
            Some(IdentityUse::BucketAndLogin) => !self.bounds.is_everywhere() && !self.hosts.is_empty(),
        };
        if let Some(identity) = &self.cloud_identity
            && (is_restricted || self.caller.rights.is_admin())
        {
            table.set(&CLOUD_IDENTITY, &identity.to_string());
        }
    }

    /// Checks access to the reader groups that a job names. A group belongs to the namespace of its stream.
    pub(crate) async fn check_groups(&self, store: &StoreClient, graph: &JobGraph) -> Result<()> {
        let tables =
            tables(graph).filter(|(table, _)| table.kind.descriptor().in_store && !self.caller.rights.is_admin());
        let names: Vec<&str> = tables.filter_map(|(table, _)| table.text("group")).collect();
        for name in names {
            match store.describe_group(&GroupName::new(name)?).await {
                Ok(group) if self.check_stream(&group.stream).is_err() => {
                    let error = Error::new(Code::GroupInUse, format!("reader group name {name} is already in use"));
                    return Err(error.with_hint("Choose another name, or omit 'group'."));
                }
                Err(error) if error.code != Code::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks access to the resolved snapshot, because a directory may turn out to be a catalogue entry. A claim
    /// requires ownership, because the claiming job later deletes the snapshot.
    pub(crate) fn check_restore(&self, state: &State, restoring: &Restoring) -> Result<()> {
        let entry = restoring.record.snapshot.as_ref().and_then(|snapshot| state.snapshots.get(snapshot));
        let Some(entry) = entry else { return Ok(()) };
        if !self.caller.rights.has(Role::Developer, &entry.namespace) {
            return Err(self.caller.denied("the snapshot belongs to another namespace".to_owned()));
        }
        match restoring.record.claim {
            ClaimMode::Claim => {
                self.caller.check_own(&format!("snapshot {}, which is claimed,", entry.id), Some(&entry.owner))?;
                super::requests::check_deletes_stored_tables(&self.caller, state, entry)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the namespace has path roots. Without roots, only admins may use paths, and other callers get an
    /// error.
    fn is_bounded(&self) -> Result<bool> {
        if self.bounds.is_everywhere() {
            let what = format!("using a path in namespace {}, which has no root directories,", self.namespace);
            let hint = "An admin can assign directories to the namespace with access.roots.";
            self.caller.check_admin(&what).map_err(|error| error.with_hint(hint))?;
        }
        Ok(!self.bounds.is_everywhere())
    }

    fn check_stream(&self, stream: &StreamName) -> Result<()> {
        let role = Role::Developer;
        let namespace = stream.scope();
        if self.caller.rights.has(role, namespace) {
            return Ok(());
        }
        Err(self.caller.denied(format!("stream {stream} requires the role {role} in namespace {namespace}")))
    }

    /// Allows only admins to read secrets from arbitrary environment variables or files, because a job could send the
    /// value to a server that the user controls.
    fn check_secrets(&self, table: &ConnectorSpec) -> Result<()> {
        let Some(key) = secrets::anywhere(table) else { return Ok(()) };
        let checked = self.caller.check_admin(&format!("referencing a variable or a file in option '{key}'"));
        checked.map_err(|error| error.with_hint("Write 'secret:NAME' for a secret of the job's namespace."))
    }
}

/// Returns the tables of a job, each with `true` if it is a sink.
pub(super) fn tables(graph: &JobGraph) -> impl Iterator<Item = (&ConnectorSpec, bool)> {
    graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Source(source) => Some((&source.connector, false)),
        OperatorSpec::LookupJoin(join) => Some((&join.table.connector, false)),
        OperatorSpec::Sink(sink) => Some((&sink.connector, true)),
        _ => None,
    })
}

/// Returns a table's stream, or `None` if the table is not in the stream store.
pub(super) fn stream(table: &ConnectorSpec) -> Result<Option<StreamName>> {
    table.kind.descriptor().in_store.then(|| table.required("stream")?.parse()).transpose()
}
