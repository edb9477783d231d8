//! Converts the records of artifacts, and the commands that change them.

use weir_coordination::metadata::{ArtifactChange, ArtifactKey, ArtifactRecord, Command};
use weir_types::Result;
use weir_types::time::Millis;

use super::required;
use crate::pb;
use crate::pb::artifact_change::{Change, Remove, Upload};

pub(super) fn record_to_pb((key, record): (&ArtifactKey, &ArtifactRecord)) -> pb::Artifact {
    let ArtifactKey { namespace, hash } = key.clone();
    let ArtifactRecord { owner, bytes, uploaded_at, is_marked } = record.clone();
    pb::Artifact { namespace, hash, owner, bytes, uploaded_at_ms: uploaded_at.0, is_marked }
}

pub(super) fn record_from_pb(artifact: pb::Artifact) -> (ArtifactKey, ArtifactRecord) {
    let pb::Artifact { namespace, hash, owner, bytes, uploaded_at_ms, is_marked } = artifact;
    (ArtifactKey { namespace, hash }, ArtifactRecord { owner, bytes, uploaded_at: Millis(uploaded_at_ms), is_marked })
}

pub(super) fn change_to_pb(key: &ArtifactKey, change: &ArtifactChange) -> pb::ArtifactChange {
    let ArtifactKey { namespace, hash } = key.clone();
    let change = match change.clone() {
        ArtifactChange::Upload { owner, bytes } => Change::Upload(Upload { owner, bytes }),
        ArtifactChange::Mark { uploaded_at } => Change::Mark(uploaded_at.0),
        ArtifactChange::Remove => Change::Remove(Remove {}),
    };
    pb::ArtifactChange { namespace, hash, change: Some(change) }
}

pub(super) fn change_from_pb(message: pb::ArtifactChange) -> Result<Command> {
    let pb::ArtifactChange { namespace, hash, change } = message;
    let change = match required("change", change)? {
        Change::Upload(Upload { owner, bytes }) => ArtifactChange::Upload { owner, bytes },
        Change::Mark(uploaded_at_ms) => ArtifactChange::Mark { uploaded_at: Millis(uploaded_at_ms) },
        Change::Remove(Remove {}) => ArtifactChange::Remove,
    };
    Ok(Command::Artifact(ArtifactKey { namespace, hash }, change))
}
