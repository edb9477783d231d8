//! Lists, of which a visitor gets what lies in their namespaces.

use weir_access::Visit;
use weir_proto::pb::client::v1 as pb;
use weir_types::Result;

use super::Gate;
use super::requests::sees_level;
use crate::event::Request as Asked;

impl Gate {
    pub(crate) async fn jobs(&self, visit: &Visit, request: pb::ListJobsRequest) -> Result<pb::ListJobsReply> {
        let mut reply = self.ask(visit, request, Asked::Jobs).await?;
        reply.jobs.retain(|job| visit.caller.rights.sees(&job.namespace));
        Ok(reply)
    }

    /// The leader leaves out the others itself: its limit counts what is left.
    pub(crate) async fn snapshots(
        &self,
        visit: &Visit,
        request: pb::ListSnapshotsRequest,
    ) -> Result<pb::ListSnapshotsReply> {
        let rights = visit.caller.rights.clone();
        self.ask(visit, request, |request, answer| Asked::Snapshots(request, rights, answer)).await
    }

    pub(crate) async fn deleted(&self, visit: &Visit, request: pb::ListDeletedRequest) -> Result<pb::ListDeletedReply> {
        let mut reply = self.ask(visit, request, Asked::Deleted).await?;
        reply.snapshots.retain(|snapshot| visit.caller.rights.sees(&snapshot.namespace));
        Ok(reply)
    }

    pub(crate) async fn quotas(&self, visit: &Visit, request: pb::ListQuotasRequest) -> Result<pb::ListQuotasReply> {
        let mut reply = self.ask(visit, request, Asked::Quotas).await?;
        reply.quotas.retain(|quota| sees(visit, &quota.level));
        Ok(reply)
    }

    pub(crate) async fn policies(
        &self,
        visit: &Visit,
        request: pb::ListPoliciesRequest,
    ) -> Result<pb::ListPoliciesReply> {
        let mut reply = self.ask(visit, request, Asked::Policies).await?;
        reply.policies.retain(|policy| sees(visit, &policy.level));
        Ok(reply)
    }
}

fn sees(visit: &Visit, level: &str) -> bool {
    visit.caller.rights.is_admin() || level.parse().is_ok_and(|level| sees_level(&visit.caller, &level))
}
