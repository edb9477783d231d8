//! The access rules for all methods of all gRPC services.
//!
//! Invariant: a method that is missing from this table is rejected, and makes a test fail.

use weir_types::access::Role;

/// The callers that may invoke a method. Admins may invoke all methods except those reserved for nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// Any authenticated caller, even without a role.
    Anybody,
    /// Callers that have this role in the namespace of the request.
    Role(Role),
    /// Admins, and JobManagers authenticated by certificate.
    Admin,
    /// JobManagers, authenticated by certificate.
    JobManagers,
    /// TaskManagers, authenticated by certificate.
    TaskManagers,
}

/// Additional callers that may invoke a method without having a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Also {
    /// No additional callers.
    Nobody,
    /// TaskManagers, authenticated by certificate.
    TaskManagers,
    /// Jobs, for the streams that they read or write.
    Jobs,
    /// Jobs, for the streams that they read.
    Readers,
    /// Jobs, for the streams that they write.
    Writers,
    /// Users with the role `reader`, for their materialized tables.
    TableReaders,
}

/// A gRPC method and its access rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The fully qualified service name.
    pub service: &'static str,
    /// The method name.
    pub name: &'static str,
    /// The permitted callers.
    pub who: Who,
    /// Additional permitted callers, which need no role.
    pub also: Also,
    /// Whether permitted calls are audited in addition to rejected ones.
    pub is_audited: bool,
}

/// The JobManager's service for clients.
pub const CLIENT: &str = "weir.client.v1.Client";
const STREAMS: &str = "weir.store.v1.Streams";
const GROUPS: &str = "weir.store.v1.Groups";

const VIEWER: Who = Who::Role(Role::Viewer);
const OPERATOR: Who = Who::Role(Role::Operator);
const DEVELOPER: Who = Who::Role(Role::Developer);

/// All methods and their access rules.
///
/// An `Execute` statement that declares or runs something is authorised as a `Submit`. The node-to-node services
/// themselves check that the name in the certificate matches the one in the messages.
pub const CALLS: &[Call] = &[
    call(CLIENT, "ClusterStatus", VIEWER).also(Also::TaskManagers),
    call(CLIENT, "WhoAmI", Who::Anybody),
    call(CLIENT, "Explain", VIEWER),
    call(CLIENT, "Execute", VIEWER).also(Also::TableReaders),
    call(CLIENT, "ListJobs", VIEWER),
    call(CLIENT, "DescribeJob", VIEWER),
    call(CLIENT, "ListJobVersions", VIEWER),
    call(CLIENT, "ReadJobLog", VIEWER),
    call(CLIENT, "WatchJob", VIEWER),
    call(CLIENT, "ListSnapshots", VIEWER),
    call(CLIENT, "StreamSnapshots", VIEWER),
    call(CLIENT, "DescribeSnapshot", VIEWER),
    call(CLIENT, "ExplainSnapshot", VIEWER),
    call(CLIENT, "DescribeRequest", VIEWER),
    call(CLIENT, "ListDeleted", VIEWER),
    call(CLIENT, "ListQuotas", VIEWER),
    call(CLIENT, "ForecastQuotas", VIEWER),
    call(CLIENT, "ListPolicies", VIEWER),
    call(CLIENT, "ListReplicationSlots", VIEWER),
    call(CLIENT, "ListMembers", VIEWER),
    call(CLIENT, "TriggerSnapshot", OPERATOR).audited(),
    call(CLIENT, "StopJob", OPERATOR).audited(),
    call(CLIENT, "RescaleJob", OPERATOR).audited(),
    call(CLIENT, "SuspendJob", OPERATOR).audited(),
    call(CLIENT, "CancelJob", OPERATOR).audited(),
    call(CLIENT, "CancelSnapshot", OPERATOR).audited(),
    call(CLIENT, "VerifySnapshot", OPERATOR).audited(),
    call(CLIENT, "AnnotateSnapshot", OPERATOR).audited(),
    call(CLIENT, "PlanRestore", DEVELOPER),
    call(CLIENT, "ListWriters", DEVELOPER),
    call(CLIENT, "OpenTables", DEVELOPER).also(Also::TableReaders),
    call(CLIENT, "WriteTable", DEVELOPER),
    call(CLIENT, "Submit", DEVELOPER).audited(),
    call(CLIENT, "ResumeJob", DEVELOPER).audited(),
    call(CLIENT, "UpdateJob", DEVELOPER).audited(),
    call(CLIENT, "DescribeUpdate", DEVELOPER),
    call(CLIENT, "CancelUpdate", DEVELOPER).audited(),
    call(CLIENT, "CutOver", DEVELOPER).audited(),
    call(CLIENT, "UploadArtifact", DEVELOPER).audited(),
    call(CLIENT, "OpenSnapshot", DEVELOPER).audited(),
    call(CLIENT, "ImportSnapshot", DEVELOPER).audited(),
    call(CLIENT, "DeleteSnapshot", DEVELOPER).audited(),
    call(CLIENT, "SetQuota", Who::Admin).audited(),
    call(CLIENT, "SetPolicy", Who::Admin).audited(),
    call(CLIENT, "RemovePolicy", Who::Admin).audited(),
    call(CLIENT, "ImportJobs", Who::Admin).audited(),
    call(CLIENT, "ListRefreshes", Who::Admin),
    call(CLIENT, "CollectGarbage", Who::Admin).audited(),
    call(CLIENT, "AddMember", Who::Admin).audited(),
    call(CLIENT, "RemoveMember", Who::Admin).audited(),
    call(CLIENT, "CreateToken", Who::Admin).audited(),
    call(CLIENT, "RevokeToken", Who::Admin).audited(),
    call(CLIENT, "RotateJobKey", Who::Admin).audited(),
    call(CLIENT, "ListTokens", Who::Admin),
    call(CLIENT, "ListAudit", Who::Admin),
    call(STREAMS, "ListStreams", VIEWER).also(Also::Jobs),
    call(STREAMS, "ListStreamsInParts", VIEWER).also(Also::Jobs),
    call(STREAMS, "DescribeStream", VIEWER).also(Also::Jobs),
    call(STREAMS, "ListTransactions", VIEWER).also(Also::Writers),
    call(STREAMS, "ListTransactionsInParts", VIEWER).also(Also::Writers),
    call(STREAMS, "ListPins", VIEWER),
    call(STREAMS, "ListPinsInParts", VIEWER),
    call(STREAMS, "Read", DEVELOPER).also(Also::Readers),
    call(STREAMS, "CreateStream", DEVELOPER).also(Also::Writers).audited(),
    call(STREAMS, "Append", DEVELOPER).also(Also::Writers),
    call(STREAMS, "FenceProducers", DEVELOPER).also(Also::Writers),
    call(STREAMS, "BeginTransaction", DEVELOPER).also(Also::Writers),
    call(STREAMS, "RenewTransaction", DEVELOPER).also(Also::Writers),
    call(STREAMS, "PrepareTransaction", DEVELOPER).also(Also::Writers),
    call(STREAMS, "DecideTransactions", DEVELOPER).also(Also::Writers),
    call(STREAMS, "AcknowledgeTransactions", DEVELOPER).also(Also::Writers),
    call(STREAMS, "DecideFamily", DEVELOPER),
    call(STREAMS, "SetRetention", DEVELOPER).audited(),
    call(STREAMS, "Truncate", DEVELOPER).audited(),
    call(STREAMS, "DeleteStream", DEVELOPER).audited(),
    call(STREAMS, "CreatePin", Who::Admin),
    call(STREAMS, "DeletePin", Who::Admin).audited(),
    call(STREAMS, "ListBrokenPins", Who::Admin),
    call(STREAMS, "ListBrokenPinsInParts", Who::Admin),
    call(GROUPS, "ListGroups", VIEWER),
    call(GROUPS, "ListGroupsInParts", VIEWER),
    call(GROUPS, "DescribeGroup", VIEWER),
    call(GROUPS, "WatchGroup", VIEWER),
    call(GROUPS, "CreateGroup", DEVELOPER).audited(),
    call(GROUPS, "Join", DEVELOPER),
    call(GROUPS, "Leave", DEVELOPER),
    call(GROUPS, "Heartbeat", DEVELOPER),
    call(GROUPS, "ReleasePartitions", DEVELOPER),
    call(GROUPS, "WatchMember", DEVELOPER),
    call(GROUPS, "CommitPositions", DEVELOPER),
    call(GROUPS, "StartCheckpoint", DEVELOPER),
    call(GROUPS, "AckCheckpoint", DEVELOPER),
    call(GROUPS, "CancelCheckpoint", DEVELOPER),
    call(GROUPS, "ReleaseCheckpoint", DEVELOPER),
    call(GROUPS, "Reset", DEVELOPER).audited(),
    call(GROUPS, "DeleteGroup", DEVELOPER).audited(),
    call(GROUPS, "Assign", Who::Admin),
    call(GROUPS, "NoteRefusal", Who::Admin),
    call("weir.store.v1.Quotas", "SyncQuotas", Who::JobManagers),
    call("weir.access.v1.Keyrings", "SetKeyring", Who::JobManagers),
    call("weir.members.v1.Members", "Exchange", Who::JobManagers),
    call("weir.diagnostics.v1.Diagnostics", "SnapshotEvents", Who::JobManagers),
    call("weir.diagnostics.v1.Diagnostics", "JobEvents", Who::JobManagers),
    call("weir.control.v1.Coordinator", "Session", Who::TaskManagers),
    call("weir.results.v1.Results", "Deliver", Who::TaskManagers),
    call("weir.data.v1.DataPlane", "Exchange", Who::TaskManagers),
];

const fn call(service: &'static str, name: &'static str, who: Who) -> Call {
    Call { service, name, who, also: Also::Nobody, is_audited: false }
}

impl Call {
    const fn also(self, also: Also) -> Self {
        Self { also, ..self }
    }

    const fn audited(self) -> Self {
        Self { is_audited: true, ..self }
    }

    /// Returns the role that the method requires in a namespace, or the highest role if its rule is not role-based.
    pub fn role(&self) -> Role {
        match self.who {
            Who::Role(role) => role,
            _ => Role::Developer,
        }
    }
}

/// Looks up a method by service and name.
pub fn find(service: &str, name: &str) -> Option<&'static Call> {
    CALLS.iter().find(|call| call.name == name && call.service == service)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn root() -> &'static Path {
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
    }

    /// Service and name of the calls in a `.proto` file.
    fn declared(file: &str) -> Vec<(String, String)> {
        let code = file.lines().map(|line| line.split("//").next().unwrap());
        let words: Vec<&str> =
            code.flat_map(|line| line.split([' ', '(', ';', '{'])).filter(|word| !word.is_empty()).collect();
        let mut package = "";
        let mut service = "";
        let mut calls = Vec::new();
        for pair in words.windows(2) {
            match *pair {
                ["package", name] => package = name,
                ["service", name] => service = name,
                ["rpc", name] => calls.push((format!("{package}.{service}"), name.to_owned())),
                _ => {}
            }
        }
        calls
    }

    #[test]
    fn every_call_of_every_service_is_in_the_table_once_and_no_other() {
        let files = std::fs::read_dir(root().join("proto/proto")).unwrap();
        // The query server's service is on no listener, and only its parent process can call it.
        let files = files.map(|file| file.unwrap().path()).filter(|path| !path.ends_with("serving.proto"));
        let mut declared: Vec<_> = files.flat_map(|path| declared(&std::fs::read_to_string(path).unwrap())).collect();
        let mut listed: Vec<_> = CALLS.iter().map(|call| (call.service.to_owned(), call.name.to_owned())).collect();
        let missing: Vec<_> = declared.iter().filter(|call| !listed.contains(call)).collect();
        assert!(missing.is_empty(), "say in crates/access/src/calls.rs who may make {missing:?}");
        declared.sort();
        listed.sort();
        assert_eq!(listed, declared);
    }

    #[test]
    fn security_docs_list_each_call_under_its_required_role() {
        let page = std::fs::read_to_string(root().join("docs/operations/security.md")).unwrap();
        for call in CALLS {
            let who = match call.who {
                Who::Anybody => "any login",
                Who::Role(role) => role.as_str(),
                Who::Admin => "admin",
                Who::JobManagers => "a JobManager",
                Who::TaskManagers => "a TaskManager",
            };
            let row = format!("| {who} |");
            let name = format!("`{}`", call.name);
            assert!(page.lines().any(|line| line.starts_with(&row) && line.contains(&name)), "{row} lacks {name}");
        }
    }
}
