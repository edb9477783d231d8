//! The `Groups` gRPC service. It translates requests into reader group commands, and streams group changes to watchers.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use weir_access::CallContext;
use weir_proto::convert::store::cut_from_pb;
use weir_proto::pb::store::v1 as pb;
use weir_proto::pb::store::v1::groups_server::Groups;
use weir_types::group::{CheckpointOwner, GroupActor, GroupSpec};
use weir_types::ids::{
    Attempt, Epoch, GroupName, JobId, NAME_BYTES_MAX, PartitionId, ReaderId, SnapshotId, check_length,
};
use weir_types::stream::{StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::Context;
use super::streams::{Parts, in_parts, status};
use crate::group::Group;

pub(crate) struct GroupsService(pub(crate) Context);

impl GroupsService {
    /// Returns whether the group exists, even if it is damaged.
    fn exists(&self, name: &GroupName) -> bool {
        !self.0.store.inner.groups.get(name).is_err_and(|error| error.code == Code::NotFound)
    }
}

type Pushed<T> = ReceiverStream<Result<T, Status>>;
type States = watch::Receiver<Option<Arc<Group>>>;

fn group_name(name: String) -> Result<GroupName, Status> {
    GroupName::new(name).map_err(status)
}

fn job(job: Option<String>) -> Result<Option<JobId>, Status> {
    job.map(JobId::new).transpose().map_err(status)
}

fn snapshot(id: String) -> Result<SnapshotId, Status> {
    SnapshotId::new(id).map_err(status)
}

fn actor(by: Option<pb::Actor>) -> Result<GroupActor, Status> {
    by.ok_or_else(|| Error::invalid("the request does not specify an actor"))
        .and_then(TryInto::try_into)
        .map_err(status)
}

/// A validated request of a group member.
struct Member {
    group: GroupName,
    reader: ReaderId,
    epoch: Epoch,
    positions: StreamCut,
}

fn member(message: pb::MemberPositions) -> Result<Member, Status> {
    let pb::MemberPositions { group, reader, epoch, positions } = message;
    Ok(Member {
        group: group_name(group)?,
        reader: ReaderId::new(reader).map_err(status)?,
        epoch: Epoch(epoch),
        positions: cut_from_pb(positions),
    })
}

/// Streams one message per group state, starting with the current one, until `describe` fails or the group is deleted.
/// A slow client may miss intermediate states, but always receives the latest.
fn push<T: Send + 'static>(
    mut states: States,
    stopping: CancellationToken,
    describe: impl Fn(&Group) -> Result<T> + Send + 'static,
) -> Pushed<T> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        loop {
            let current = states.borrow_and_update().clone();
            let described = match current {
                Some(group) => describe(&group),
                None => Err(Error::not_found("the reader group has been deleted")),
            };
            let is_over = described.is_err();
            if sender.send(described.map_err(status)).await.is_err() || is_over {
                return;
            }
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                () = sender.closed() => return,
                () = stopping.cancelled() => {
                    let _ = sender.send(Err(status(Error::unavailable("the store is shutting down")))).await;
                    return;
                }
            }
        }
    });
    ReceiverStream::new(receiver)
}

#[tonic::async_trait]
impl Groups for GroupsService {
    type WatchMemberStream = Pushed<pb::MemberView>;
    type WatchGroupStream = Pushed<pb::GroupInfo>;
    type ListGroupsInPartsStream = Parts<pb::ListGroupsReply>;

    async fn create_group(&self, request: Request<pb::GroupSpec>) -> Result<Response<pb::GroupInfo>, Status> {
        let (spec, pass) = self.0.pass(request).await?;
        let spec: GroupSpec = spec.try_into().map_err(status)?;
        let name = spec.name.clone();
        let exists = || self.exists(&name);
        let create = self.0.store.create_group(spec);
        let created = self
            .0
            .authenticator
            .owners()
            .create(&pass.subject.target, pass.call_context.caller.owner(), exists, create)
            .await;
        let info = pass.end(created)?;
        Ok(Response::new((&info).into()))
    }

    async fn delete_group(&self, request: Request<pb::DeleteGroupRequest>) -> Result<Response<pb::Empty>, Status> {
        let (pb::DeleteGroupRequest { group, job: owner, force }, pass) = self.0.pass(request).await?;
        let name = group_name(group)?;
        let deleted = self.0.store.delete_group(&name, job(owner)?, force).await;
        self.0.authenticator.owners().forget(&pass.subject.target, || self.exists(&name)).await;
        pass.end(deleted)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn list_groups(
        &self,
        request: Request<pb::ListGroupsRequest>,
    ) -> Result<Response<pb::ListGroupsReply>, Status> {
        let call_context = CallContext::of(&request).map_err(status)?;
        let stream = request.into_inner().stream.map(|name| name.parse::<StreamName>()).transpose().map_err(status)?;
        let mut groups = self.0.store.list_groups(stream.as_ref());
        groups.retain(|group| call_context.allows(&group.stream));
        Ok(Response::new(pb::ListGroupsReply { groups: groups.iter().map(Into::into).collect() }))
    }

    async fn list_groups_in_parts(
        &self,
        request: Request<pb::ListGroupsRequest>,
    ) -> Result<Response<Self::ListGroupsInPartsStream>, Status> {
        let pb::ListGroupsReply { groups } = self.list_groups(request).await?.into_inner();
        Ok(in_parts(groups.into_iter().map(|group| pb::ListGroupsReply { groups: vec![group] })))
    }

    async fn describe_group(&self, request: Request<pb::GroupRef>) -> Result<Response<pb::GroupInfo>, Status> {
        let info = self.0.store.describe_group(&group_name(self.0.admit(request).await?.group)?).map_err(status)?;
        Ok(Response::new((&info).into()))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::MemberView>, Status> {
        let pb::JoinRequest { group, reader } = self.0.admit(request).await?;
        let reader = ReaderId::new(reader).map_err(status)?;
        let view = self.0.store.join_group(&group_name(group)?, reader).await.map_err(status)?;
        Ok(Response::new((&view).into()))
    }

    async fn leave(&self, request: Request<pb::MemberPositions>) -> Result<Response<pb::Empty>, Status> {
        let Member { group, reader, epoch, positions } = member(self.0.admit(request).await?)?;
        self.0.store.leave_group(&group, reader, epoch, positions).await.map_err(status)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn heartbeat(&self, request: Request<pb::MemberPositions>) -> Result<Response<pb::MemberView>, Status> {
        let Member { group, reader, epoch, positions } = member(self.0.admit(request).await?)?;
        let view = self.0.store.heartbeat(&group, reader, epoch, positions).await.map_err(status)?;
        Ok(Response::new((&view).into()))
    }

    async fn release_partitions(
        &self,
        request: Request<pb::MemberPositions>,
    ) -> Result<Response<pb::MemberView>, Status> {
        let Member { group, reader, epoch, positions } = member(self.0.admit(request).await?)?;
        let view = self.0.store.release_partitions(&group, reader, epoch, positions).await.map_err(status)?;
        Ok(Response::new((&view).into()))
    }

    async fn assign(&self, request: Request<pb::AssignRequest>) -> Result<Response<pb::GroupInfo>, Status> {
        let pb::AssignRequest { group, job, attempt, owners, rewinds } = self.0.admit(request).await?;
        let job = JobId::new(job).map_err(status)?;
        let owner = |(reader, list): (String, pb::PartitionList)| {
            Ok((ReaderId::new(reader)?, list.partitions.into_iter().map(PartitionId).collect()))
        };
        let owners = owners.into_iter().map(owner).collect::<Result<BTreeMap<_, _>>>().map_err(status)?;
        let group = group_name(group)?;
        let rewinds = cut_from_pb(rewinds);
        let info = self.0.store.assign(&group, job, Attempt(attempt), owners, rewinds).await.map_err(status)?;
        Ok(Response::new((&info).into()))
    }

    async fn start_checkpoint(
        &self,
        request: Request<pb::StartCheckpointRequest>,
    ) -> Result<Response<pb::GroupCheckpoint>, Status> {
        let (pb::StartCheckpointRequest { group, id, owner, deadline_ms, supersedes }, pass) =
            self.0.pass(request).await?;
        let owner = owner.ok_or_else(|| status(Error::invalid("the checkpoint has no owner")))?;
        let owner = match (owner.try_into().map_err(status)?, pass.call_context.caller.owner()) {
            (CheckpointOwner::User(_), Some(proved)) => CheckpointOwner::User(proved.to_owned()),
            (said, _) => said,
        };
        if let CheckpointOwner::User(name) = &owner {
            check_length("owner", name, NAME_BYTES_MAX).map_err(status)?;
        }
        let supersedes = supersedes.into_iter().map(snapshot).collect::<Result<_, _>>()?;
        let group = group_name(group)?;
        let id = snapshot(id)?;
        let started = self.0.store.start_checkpoint(&group, id, owner, Millis(deadline_ms), supersedes);
        Ok(Response::new((&started.await.map_err(status)?).into()))
    }

    async fn ack_checkpoint(
        &self,
        request: Request<pb::AckCheckpointRequest>,
    ) -> Result<Response<pb::GroupCheckpoint>, Status> {
        let pb::AckCheckpointRequest { group, id, by, offsets } = self.0.admit(request).await?;
        let group = group_name(group)?;
        let id = snapshot(id)?;
        let by = actor(by)?;
        let acked = self.0.store.ack_checkpoint(&group, id, by, cut_from_pb(offsets)).await.map_err(status)?;
        Ok(Response::new((&acked).into()))
    }

    async fn cancel_checkpoint(
        &self,
        request: Request<pb::EndCheckpointRequest>,
    ) -> Result<Response<pb::GroupCheckpoint>, Status> {
        let pb::EndCheckpointRequest { group, id, job: owner } = self.0.admit(request).await?;
        let group = group_name(group)?;
        let id = snapshot(id)?;
        let owner = job(owner)?;
        let ended = self.0.store.cancel_checkpoint(&group, id, owner).await.map_err(status)?;
        Ok(Response::new((&ended).into()))
    }

    async fn release_checkpoint(
        &self,
        request: Request<pb::EndCheckpointRequest>,
    ) -> Result<Response<pb::GroupCheckpoint>, Status> {
        let pb::EndCheckpointRequest { group, id, job: owner } = self.0.admit(request).await?;
        let group = group_name(group)?;
        let id = snapshot(id)?;
        let owner = job(owner)?;
        let ended = self.0.store.release_checkpoint(&group, id, owner).await.map_err(status)?;
        Ok(Response::new((&ended).into()))
    }

    async fn commit_positions(
        &self,
        request: Request<pb::CommitPositionsRequest>,
    ) -> Result<Response<pb::Empty>, Status> {
        let pb::CommitPositionsRequest { group, by, positions } = self.0.admit(request).await?;
        let group = group_name(group)?;
        let by = actor(by)?;
        self.0.store.commit_positions(&group, by, cut_from_pb(positions)).await.map_err(status)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn note_refusal(&self, request: Request<pb::RefusalNote>) -> Result<Response<pb::Empty>, Status> {
        let pb::RefusalNote { snapshot: id, job, reason } = request.into_inner();
        let snapshot = snapshot(id)?;
        let job = JobId::new(job).map_err(status)?;
        tracing::info!(%snapshot, %job, reason, "snapshot rejected before any reader group was contacted");
        Ok(Response::new(pb::Empty {}))
    }

    async fn reset(&self, request: Request<pb::ResetRequest>) -> Result<Response<pb::GroupInfo>, Status> {
        let (pb::ResetRequest { group, job: owner, to }, pass) = self.0.pass(request).await?;
        let to = to.ok_or_else(|| status(Error::invalid("the request does not specify a reset position")))?;
        let target = to.try_into().map_err(status)?;
        let info = pass.end(self.0.store.reset_group(&group_name(group)?, job(owner)?, target).await)?;
        Ok(Response::new((&info).into()))
    }

    async fn watch_member(
        &self,
        request: Request<pb::WatchMemberRequest>,
    ) -> Result<Response<Self::WatchMemberStream>, Status> {
        let pb::WatchMemberRequest { group, reader, epoch } = self.0.admit(request).await?;
        let group = group_name(group)?;
        let reader = ReaderId::new(reader).map_err(status)?;
        let states = self.0.store.inner.groups.watch(&group).map_err(status)?;
        let describe = move |group: &Group| {
            let view = group.view(&reader)?;
            if view.epoch.0 != epoch {
                return Err(Error::fenced(format!("reader {reader} was replaced"))
                    .with_detail(format!("its epoch is {}, not {epoch}", view.epoch)));
            }
            Ok((&view).into())
        };
        Ok(Response::new(push(states, self.0.stopping.clone(), describe)))
    }

    async fn watch_group(&self, request: Request<pb::GroupRef>) -> Result<Response<Self::WatchGroupStream>, Status> {
        let group = group_name(self.0.admit(request).await?.group)?;
        let states = self.0.store.inner.groups.watch(&group).map_err(status)?;
        let describe = |group: &Group| Ok((&group.info()).into());
        Ok(Response::new(push(states, self.0.stopping.clone(), describe)))
    }
}
