//! The route that uploads the files of user-defined functions.

use axum::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use crate::http::call::{ApiCall, rpc};
use crate::http::reply::Json;
use crate::http::routes::{Empty, Routes};

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::POST, "/artifacts", "UploadArtifact", "Upload a jar or a Python file", upload_artifact);
}

/// One part of a file. A request without data asks where to continue.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ArtifactRequest {
    /// The file name, such as `functions.jar`.
    name: String,
    /// The SHA-256 hash of the whole file.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    hash: String,
    /// The size of the whole file.
    bytes: u64,
    /// The position of the part, which is a multiple of 4 MiB.
    #[serde(default)]
    offset: u64,
    /// The next 4 MiB or the rest of the file, in Base64.
    #[serde(default)]
    data: String,
    owner: Option<String>,
    namespace: Option<String>,
}

/// The progress of an upload.
#[derive(Serialize, ToSchema)]
struct ArtifactUpload {
    /// The name of the file in `ADD JAR`, `USING JAR` and `python.files`.
    uri: String,
    /// The offset of the next part, or the size of the file if the upload is complete.
    stored_bytes: u64,
}

async fn upload_artifact(call: ApiCall, _: Empty, body: ArtifactRequest) -> Result<Json<ArtifactUpload>> {
    let ArtifactRequest { name, hash, bytes, offset, data, owner, namespace } = body;
    let data =
        STANDARD.decode(data).map_err(|error| Error::invalid("data is not Base64").with_detail(error.to_string()))?;
    let request = pb::UploadArtifactRequest {
        hash,
        name,
        bytes,
        offset,
        data: data.into(),
        owner: owner.unwrap_or_default(),
        namespace: namespace.unwrap_or_default(),
    };
    let pb::UploadArtifactReply { uri, stored_bytes } = rpc!(call.upload_artifact(request))?;
    Ok(Json(ArtifactUpload { uri, stored_bytes }))
}
