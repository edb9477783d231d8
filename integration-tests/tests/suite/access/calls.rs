//! Tests the authorisation of every call of every service with every kind of credential.

use bytes::{Buf, BufMut};
use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use weir_access::calls::{CALLS, Call};
use weir_net::{Credentials, Dial, NodeName, Whom};
use weir_proto::from_status;
use weir_proto::pb::access::v1 as access;
use weir_proto::pb::client::v1 as client;
use weir_proto::pb::store::v1 as store;
use weir_store_client::StoreClient;
use weir_types::group::{GroupLimits, GroupMode, GroupSpec, GroupStart};
use weir_types::{Code, Error};

use super::{IDLE, Site};

/// The minimum privilege that a call requires.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Takes {
    Viewer,
    Operator,
    Developer,
    Admin,
    Node,
}

/// Returns the privilege that a call requires, and a request that targets an object in the namespace `shop` without
/// removing it. The privileges are deliberately independent of the product's table.
fn case(call: &Call, site: &Site) -> (Takes, Vec<u8>) {
    use Takes::*;
    macro_rules! message {
        ($package:ident::$message:ident $(, $field:ident: $value:expr)*) => {{
            let mut message = $package::$message::default();
            $(message.$field = $value.into();)*
            std::mem::take(&mut message).encode_to_vec()
        }};
    }
    let job = "orders";
    let snapshot = "nightly";
    let stream = "shop/in";
    let group = "readers";
    let reader = store::ReaderActor { reader: "nobody".to_owned(), epoch: 9 };
    let by = store::Actor { kind: Some(store::actor::Kind::Reader(reader)) };
    match call.name {
        "Exchange" | "Session" | "Deliver" | "SnapshotEvents" | "JobEvents" | "SetKeyring" | "SyncQuotas" => {
            (Node, Vec::new())
        }
        "WhoAmI" | "ClusterStatus" | "ListMembers" | "ListJobs" | "ListSnapshots" | "StreamSnapshots" => {
            (Viewer, Vec::new())
        }
        "ListDeleted" | "ListQuotas" | "ListPolicies" | "ListReplicationSlots" => (Viewer, Vec::new()),
        "ListStreams" | "ListStreamsInParts" | "ListGroups" | "ListGroupsInParts" => (Viewer, Vec::new()),
        "Explain" => (Viewer, message!(client::SubmitRequest, namespace: "shop", sql: IDLE)),
        "ForecastQuotas" => (Viewer, message!(client::ForecastQuotasRequest, namespace: "shop")),
        "ListWriters" => (Developer, message!(client::ListWritersRequest, namespace: "shop")),
        "Execute" => (Viewer, message!(client::ExecuteRequest, namespace: "shop", statement: "SHOW TABLES")),
        "DescribeJob" | "ListJobVersions" | "ReadJobLog" | "WatchJob" => {
            (Viewer, message!(client::JobRequest, job: job))
        }
        "DescribeSnapshot" | "ExplainSnapshot" => (Viewer, message!(client::SnapshotRequest, snapshot: snapshot)),
        "DescribeRequest" => (Viewer, message!(client::RequestRef, request_id: "tonight")),
        "TriggerSnapshot" => (Operator, message!(client::TriggerSnapshotRequest, job: job)),
        "StopJob" => (Operator, message!(client::StopJobRequest, job: job)),
        "RescaleJob" => (Operator, message!(client::RescaleJobRequest, job: job, parallelism: 2u32)),
        "UpdateJob" => (Developer, message!(client::UpdateJobRequest, job: job)),
        "DescribeUpdate" | "CancelUpdate" => (Developer, message!(client::JobRequest, job: job)),
        "CutOver" => (Developer, message!(client::CutOverRequest, job: job)),
        "ResumeJob" => {
            (Developer, message!(client::ResumeJobRequest, job: job, options: [("a".to_owned(), "b".to_owned())]))
        }
        "CancelJob" | "SuspendJob" => (Operator, message!(client::JobRequest, job: job)),
        "CancelSnapshot" | "VerifySnapshot" => (Operator, message!(client::SnapshotRequest, snapshot: snapshot)),
        "AnnotateSnapshot" => (Operator, message!(client::AnnotateSnapshotRequest, snapshot: snapshot, pinned: true)),
        "Submit" | "PlanRestore" => (Developer, message!(client::SubmitRequest, namespace: "shop")),
        "ImportSnapshot" => {
            (Developer, message!(client::ImportSnapshotRequest, namespace: "shop", directory: site.file("shop/none")))
        }
        "OpenTables" => (Developer, message!(client::OpenTablesRequest, namespace: "shop")),
        "WriteTable" => (Developer, message!(client::WriteTableRequest, namespace: "shop", table: "none")),
        "UploadArtifact" => (Developer, message!(client::UploadArtifactRequest, namespace: "shop")),
        "OpenSnapshot" => (Developer, message!(client::SnapshotRequest, snapshot: snapshot)),
        "DeleteSnapshot" => (Developer, message!(client::DeleteSnapshotRequest, snapshot: snapshot)),
        "ImportJobs" => (Admin, message!(client::ImportJobsRequest, dry_run: true)),
        "CollectGarbage" => (Admin, message!(client::CollectGarbageRequest, dry_run: true)),
        "SetQuota" | "SetPolicy" | "RemovePolicy" | "AddMember" | "RemoveMember" => (Admin, Vec::new()),
        "CreateToken" | "ListTokens" | "RotateJobKey" | "ListAudit" | "ListRefreshes" => (Admin, Vec::new()),
        "RevokeToken" => (Admin, message!(access::RevokeTokenRequest, id: "none")),
        "DescribeStream" | "ListTransactions" | "ListTransactionsInParts" | "ListPins" | "ListPinsInParts" => {
            (Viewer, message!(store::StreamRef, stream: stream))
        }
        // All of these have the stream as their first field.
        "CreateStream" | "DeleteStream" | "Truncate" | "FenceProducers" | "BeginTransaction" | "RenewTransaction" => {
            (Developer, message!(store::StreamRef, stream: stream))
        }
        "SetRetention" | "PrepareTransaction" | "DecideTransactions" | "DecideFamily" | "AcknowledgeTransactions" => {
            (Developer, message!(store::StreamRef, stream: stream))
        }
        "Append" => (Developer, message!(store::AppendRequest, stream: stream)),
        "Read" => {
            let open = store::ReadOpen { stream: stream.to_owned(), from: [(0, 0)].into(), ..Default::default() };
            (Developer, message!(store::ReadRequest, kind: store::read_request::Kind::Open(open)))
        }
        "CreatePin" | "DeletePin" | "ListBrokenPins" | "ListBrokenPinsInParts" | "Assign" | "NoteRefusal" => {
            (Admin, Vec::new())
        }
        "DescribeGroup" | "WatchGroup" => (Viewer, message!(store::GroupRef, group: group)),
        "CreateGroup" => (Developer, message!(store::GroupSpec, name: group, stream: stream)),
        // All of these have the group as their first field.
        "Join" | "Leave" | "Heartbeat" | "ReleasePartitions" | "WatchMember" | "StartCheckpoint"
        | "CancelCheckpoint" => (Developer, message!(store::GroupRef, group: group)),
        "ReleaseCheckpoint" | "Reset" | "DeleteGroup" => (Developer, message!(store::GroupRef, group: group)),
        "AckCheckpoint" => (Developer, message!(store::AckCheckpointRequest, group: group, id: "c", by: by)),
        "CommitPositions" => (Developer, message!(store::CommitPositionsRequest, group: group, by: by)),
        other => panic!("say what {other} takes"),
    }
}

/// A codec that passes messages through as raw bytes.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining()).to_vec()))
    }
}

/// Returns all responses to a call, or only the first if the response stream is unbounded.
async fn answer(server: &Dial, credentials: &Credentials, call: &Call, message: &[u8]) -> Result<String, Error> {
    let mut grpc = tonic::client::Grpc::new(server.clone().credentials(credentials.clone()).connect().await?);
    grpc.ready().await.expect("a connection");
    let (sender, messages) = tokio::sync::mpsc::channel(1);
    sender.send(message.to_vec()).await.expect("room for one");
    // A read ends when the client closes its request stream, so keep that open.
    let _open = (call.name == "Read").then_some(sender);
    let request = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(messages));
    let path = format!("/{}/{}", call.service, call.name).parse().expect("a path");
    let mut replies = grpc.streaming(request, path, Raw).await.map_err(|status| from_status(&status))?.into_inner();
    let mut all = Vec::new();
    while let Some(reply) = replies.message().await.map_err(|status| from_status(&status))? {
        all.extend(reply);
        if call.name.starts_with("Watch") || ["Read", "OpenTables"].contains(&call.name) {
            break;
        }
    }
    if call.name == "Append"
        && let Some(store::append_reply::Result::Error(error)) =
            store::AppendReply::decode(&*all).expect("a reply").result
    {
        return Err(weir_proto::pb::common::v1::Error::decode(error).expect("an error").into());
    }
    Ok(String::from_utf8_lossy(&all).into_owned())
}

/// Creates one object of every kind in the namespace `shop`, owned by ada.
async fn furnish(site: &Site, ada: &str) {
    site.submit(ada, IDLE, &["--name", "orders"]);
    site.ok(ada, &["savepoint", "orders", "--name", "gone"]);
    site.ok(ada, &["savepoint", "orders", "--name", "nightly", "--pin", "--request-id", "tonight"]);
    site.ok(ada, &["snapshots", "delete", "gone"]);
    site.ok(ada, &["cancel", "orders"]);
    site.ok(&site.admin, &["policy", "set", "namespace:shop", "--keep-last", "5"]);
    site.ok(ada, &["stream", "create", "shop/in"]);
    let group = GroupSpec {
        name: "readers".parse().expect("a name"),
        stream: "shop/in".parse().expect("a name"),
        mode: GroupMode::Free,
        limits: GroupLimits::default(),
        start: GroupStart::Earliest,
    };
    let store = StoreClient::connect_as(&site.cluster.address("store"), site.credentials(ada)).expect("an address");
    store.create_group(&group).await.expect("a group");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_is_allowed_for_exactly_the_authorised_roles() {
    let site = Site::start(&[r#"access.roots=["{files}/{namespace}"]"#]);
    let [viewer, operator, developer] =
        ["viewer:shop", "operator:shop", "developer:shop"].map(|role| site.token("ada", &[role]));
    furnish(&site, &developer).await;
    let expired = site.ok(&site.admin, &["token", "create", "eve", "--role", "admin", "--expires-in", "0s"]);
    let revoked = site.token("eve", &["admin"]);
    site.ok(&site.admin, &["token", "revoke", &revoked]);
    let strangers = ["", expired.trim(), &revoked, "weir_made_up", "a.b.c"]
        .map(|token| (token.to_owned(), site.credentials(token)));
    let outsider = site.credentials(&site.token("bob", &["developer:bank"]));
    let people = [(Takes::Viewer, viewer), (Takes::Operator, operator), (Takes::Developer, developer)];
    let people: Vec<_> = people.into_iter().chain([(Takes::Admin, site.token("root", &["admin"]))]).collect();
    let node = NodeName::TaskManager("tm-1".to_owned());
    let task_manager =
        site.cluster.certificates().security(&node).open(&node.into()).expect("files").expect("a certificate");
    let exchange = site.cluster.exchange_address("tm-1");

    for call in CALLS {
        let server = match call.service.rsplit('.').next() {
            Some("Streams" | "Groups" | "Keyrings" | "Quotas") => {
                Dial::new(Whom::STORE, &site.cluster.address("store"))
            }
            Some("DataPlane") => Dial::new(Whom::TaskManagers, &exchange),
            _ => Dial::new(Whom::JobManagers, &site.cluster.jobmanagers()[0]),
        };
        let server = server.expect("an address");
        let (takes, message) = case(call, &site);
        let name = call.name;
        let said = async |credentials: &Credentials| answer(&server, credentials, call, &message).await;
        let code = |answer: &Result<String, Error>| answer.as_ref().err().map(|error| error.code);
        let is_refused = |answer| matches!(code(answer), Some(Code::Unauthenticated | Code::PermissionDenied));

        for (token, credentials) in &strangers {
            assert_eq!(code(&said(credentials).await), Some(Code::Unauthenticated), "{name} with {token:?}");
        }
        if takes != Takes::Node && !["ClusterStatus", "WhoAmI"].contains(&name) {
            assert_eq!(
                code(&said(&task_manager.credentials()).await),
                Some(Code::PermissionDenied),
                "{name} by a TaskManager"
            );
        }
        let from_outside = said(&outsider).await;
        match &from_outside {
            Ok(reply) => {
                assert!(takes == Takes::Viewer && message.is_empty() && !reply.contains("shop"), "{name}: {reply}")
            }
            Err(error) => assert!(is_refused(&from_outside) || error.code == Code::NotFound, "{name}: {error}"),
        }
        let mut answers = Vec::new();
        for (_, token) in &people {
            answers.push(said(&site.credentials(token)).await);
        }
        for ((is, _), answer) in people.iter().zip(&answers) {
            assert_eq!(is_refused(answer), *is < takes, "{name} as {is:?}: {answer:?}");
            // The namespace has no replication slot, because that would need a database.
            let is_about_shop =
                takes < Takes::Admin && !["ClusterStatus", "ListMembers", "ListReplicationSlots"].contains(&name);
            assert!(*is != takes || !is_about_shop || *answer != from_outside, "{name} finds nothing: {answer:?}");
        }
    }
}
