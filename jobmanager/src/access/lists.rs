//! List requests, whose results are filtered to the namespaces that the caller can see.

use weir_access::CallContext;
use weir_proto::pb::client::v1 as pb;
use weir_types::Result;

use super::Authorizer;
use super::requests::sees_level;
use crate::event::Request as Asked;

impl Authorizer {
    pub(crate) async fn jobs(
        &self,
        call_context: &CallContext,
        request: pb::ListJobsRequest,
    ) -> Result<pb::ListJobsReply> {
        let mut reply = self.ask(call_context, request, Asked::Jobs).await?;
        reply.jobs.retain(|job| call_context.caller.rights.sees(&job.namespace));
        Ok(reply)
    }

    /// Lists snapshots. The leader does the filtering, so that the request's limit counts only visible snapshots.
    pub(crate) async fn snapshots(
        &self,
        call_context: &CallContext,
        request: pb::ListSnapshotsRequest,
    ) -> Result<pb::ListSnapshotsReply> {
        let rights = call_context.caller.rights.clone();
        self.ask(call_context, request, |request, answer| Asked::Snapshots(request, rights, answer)).await
    }

    pub(crate) async fn deleted(
        &self,
        call_context: &CallContext,
        request: pb::ListDeletedRequest,
    ) -> Result<pb::ListDeletedReply> {
        let mut reply = self.ask(call_context, request, Asked::Deleted).await?;
        reply.snapshots.retain(|snapshot| call_context.caller.rights.sees(&snapshot.namespace));
        Ok(reply)
    }

    pub(crate) async fn replication_slots(
        &self,
        call_context: &CallContext,
        request: pb::ListReplicationSlotsRequest,
    ) -> Result<pb::ListReplicationSlotsReply> {
        let mut reply = self.ask(call_context, request, Asked::ReplicationSlots).await?;
        reply.slots.retain(|slot| call_context.caller.rights.sees(&slot.namespace));
        Ok(reply)
    }

    pub(crate) async fn quotas(
        &self,
        call_context: &CallContext,
        request: pb::ListQuotasRequest,
    ) -> Result<pb::ListQuotasReply> {
        let caller = call_context.caller.clone();
        self.ask(call_context, request, |request, answer| Asked::Quotas(request, caller, answer)).await
    }

    pub(crate) async fn policies(
        &self,
        call_context: &CallContext,
        request: pb::ListPoliciesRequest,
    ) -> Result<pb::ListPoliciesReply> {
        let mut reply = self.ask(call_context, request, Asked::Policies).await?;
        reply.policies.retain(|policy| sees(call_context, &policy.level));
        Ok(reply)
    }
}

fn sees(call_context: &CallContext, level: &str) -> bool {
    call_context.caller.rights.is_admin() || level.parse().is_ok_and(|level| sees_level(&call_context.caller, &level))
}
