//! Converts the claims and origins of snapshots to and from their replicated forms.

use weir_coordination::checkpoint::Trigger;
use weir_coordination::metadata::{Claim, Evict, Import, Origin, Reserve, RestoreRecord, Taken};
use weir_types::ids::{Attempt, BarrierId, ClusterId, JobId, Nonce, Parallelism, SnapshotId};
use weir_types::restore::ClaimMode;
use weir_types::snapshot::SnapshotKind;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::commands::{nonempty, optional};
use super::required;
use crate::pb;

impl From<&Claim> for pb::Claim {
    fn from(claim: &Claim) -> Self {
        let Claim { job, job_name, at } = claim;
        Self { job: job.to_string(), job_name: job_name.clone(), at_ms: at.0 }
    }
}

impl TryFrom<pb::Claim> for Claim {
    type Error = Error;

    fn try_from(claim: pb::Claim) -> Result<Self> {
        let pb::Claim { job, job_name, at_ms } = claim;
        Ok(Self { job: JobId::new(job)?, job_name, at: Millis(at_ms) })
    }
}

impl From<&Origin> for pb::Origin {
    fn from(origin: &Origin) -> Self {
        let Origin { cluster, snapshot, job, taken_at, directory } = origin;
        Self {
            cluster: cluster.to_string(),
            snapshot: snapshot.to_string(),
            job: job.to_string(),
            taken_at_ms: taken_at.0,
            directory: directory.clone(),
        }
    }
}

impl TryFrom<pb::Origin> for Origin {
    type Error = Error;

    fn try_from(origin: pb::Origin) -> Result<Self> {
        let pb::Origin { cluster, snapshot, job, taken_at_ms, directory } = origin;
        Ok(Self {
            cluster: ClusterId::new(cluster)?,
            snapshot: SnapshotId::new(snapshot)?,
            job: JobId::new(job)?,
            taken_at: Millis(taken_at_ms),
            directory,
        })
    }
}

impl From<&RestoreRecord> for pb::RestoreFrom {
    fn from(restore: &RestoreRecord) -> Self {
        let RestoreRecord { directory, snapshot, allow_non_restored_state, claim, taken, partial } = restore;
        let taken = taken.as_ref().map(|Taken { job, barrier, nonce }| pb::Taken {
            job: job.to_string(),
            barrier: barrier.0,
            nonce: nonce.0.clone(),
        });
        Self {
            directory: directory.clone(),
            snapshot: optional(snapshot.as_ref()),
            allow_non_restored_state: *allow_non_restored_state,
            claim: *claim == ClaimMode::Claim,
            taken,
            partial_json: partial.iter().filter_map(|result| serde_json::to_string(result).ok()).collect(),
        }
    }
}

impl TryFrom<pb::RestoreFrom> for RestoreRecord {
    type Error = Error;

    fn try_from(restore: pb::RestoreFrom) -> Result<Self> {
        let pb::RestoreFrom { directory, snapshot, allow_non_restored_state, claim, taken, partial_json } = restore;
        let snapshot = nonempty(snapshot).map(SnapshotId::new).transpose()?;
        let claim = if claim { ClaimMode::Claim } else { ClaimMode::NoClaim };
        let taken = taken.map(|pb::Taken { job, barrier, nonce }| -> Result<_> {
            Ok(Taken { job: JobId::new(job)?, barrier: BarrierId(barrier), nonce: Nonce(nonce) })
        });
        let partial = partial_json.iter().map(|json| serde_json::from_str(json)).collect::<serde_json::Result<_>>();
        let partial =
            partial.map_err(|error| Error::invalid("a partial result is malformed").with_detail(error.to_string()))?;
        Ok(Self { directory, snapshot, allow_non_restored_state, claim, taken: taken.transpose()?, partial })
    }
}

impl From<&Import> for pb::Import {
    fn from(import: &Import) -> Self {
        let Import {
            request,
            snapshot,
            job,
            job_name,
            owner,
            namespace,
            annotations,
            barrier,
            nonce,
            directory,
            deadline,
            parallelism,
            plan_hash,
            bytes,
            origin,
        } = import.clone();
        let reservation = Reserve {
            request,
            snapshot,
            job,
            kind: SnapshotKind::Savepoint,
            trigger: Trigger::Import,
            barrier,
            attempt: Attempt(0),
            nonce,
            directory,
            deadline,
            owner,
            annotations,
            plan_hash,
            subtasks: 0,
            evict: Evict::Never,
            estimate_bytes: bytes,
        };
        Self {
            reservation: Some((&reservation).into()),
            namespace,
            job_name,
            parallelism: parallelism.get(),
            origin: Some((&origin).into()),
        }
    }
}

impl TryFrom<pb::Import> for Import {
    type Error = Error;

    fn try_from(import: pb::Import) -> Result<Self> {
        let pb::Import { reservation, namespace, job_name, parallelism, origin } = import;
        let Reserve {
            request,
            snapshot,
            job,
            kind: _,
            trigger: _,
            barrier,
            attempt: _,
            nonce,
            directory,
            deadline,
            owner,
            annotations,
            plan_hash,
            subtasks: _,
            evict: _,
            estimate_bytes,
        } = required("reservation", reservation)?.try_into()?;
        Ok(Self {
            request,
            snapshot,
            job,
            job_name,
            owner,
            namespace,
            annotations,
            barrier,
            nonce,
            directory,
            deadline,
            parallelism: Parallelism::new(parallelism)?,
            plan_hash,
            bytes: estimate_bytes,
            origin: required("origin", origin)?.try_into()?,
        })
    }
}
