//! The handler of requests that upload an artifact.

use weir_coordination::metadata::ArtifactKey;
use weir_proto::pb::client::v1 as pb;
use weir_types::Result;
use weir_types::artifact::ArtifactRef;
use weir_types::quota::or_default;
use weir_workers::ArtifactPart;

use crate::access::AccessScope;
use crate::artifacts::ArtifactRegistry;
use crate::handle::LeaderHandle;

pub(super) async fn upload(
    leader: LeaderHandle,
    registry: ArtifactRegistry,
    scope: AccessScope,
    request: pb::UploadArtifactRequest,
) -> Result<pb::UploadArtifactReply> {
    let pb::UploadArtifactRequest { hash, name, bytes, offset, data, owner, namespace } = request;
    let uri = ArtifactRef::new(&hash, &name)?.to_string();
    scope.worker_identity()?;
    leader.events().await?;
    let key = ArtifactKey { namespace: or_default(namespace), hash };
    let part = ArtifactPart { total_bytes: bytes, offset, data };
    let stored_bytes = registry.upload(key, or_default(owner), part).await?;
    Ok(pb::UploadArtifactReply { uri, stored_bytes })
}
