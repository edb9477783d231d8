//! Builds the container image for test hosts. It is the image that users build, made from the binaries next to the
//! running program.

use std::path::{Path, PathBuf};
use std::process::Command;

use testcontainers::runners::AsyncBuilder;
use testcontainers::{GenericBuildableImage, GenericImage};
use tokio::sync::OnceCell;

use crate::cluster::binary_path;

/// The image name and tag, which every build reuses.
const NAME: &str = "weir-test";
const TAG: &str = "latest";

/// Returns why hosts cannot be started here, or `None` if they can. A reason is also reported as a skip.
pub async fn unavailable() -> Option<String> {
    if !weir_testkit::external::is_enabled() {
        return Some("external servers are disabled".to_owned());
    }
    let reason = why_unavailable().await?;
    weir_testkit::skips::report(&format!(
        "Containers are unavailable: {reason}. Start Docker, and run the tests as root."
    ));
    Some(reason)
}

async fn why_unavailable() -> Option<String> {
    let Ok(docker) = testcontainers::core::client::docker_client_instance().await else {
        return Some("there is no Docker".to_owned());
    };
    if docker.ping().await.is_err() {
        return Some("Docker does not answer".to_owned());
    }
    if !rustix::process::getuid().is_root() {
        return Some("cutting networks takes root".to_owned());
    }
    None
}

/// Builds the image once per process. Docker's cache makes rebuilds cheap while the binaries are unchanged.
pub(super) async fn build() -> GenericImage {
    static BUILT: OnceCell<GenericImage> = OnceCell::const_new();
    BUILT
        .get_or_init(|| async {
            // The directory of the binaries may not be writable.
            let directory = tempfile::tempdir().expect("a temporary directory");
            let context = directory.path().join("image");
            gather(&context);
            let image = GenericBuildableImage::new(NAME, TAG)
                .with_dockerfile(context.join("Dockerfile"))
                .with_file(context.join("system"), "system")
                .with_file(context.join("data"), "data");
            image.build_image().await.expect("an image")
        })
        .await
        .clone()
}

/// Assembles the image's build context.
fn gather(context: &Path) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/rootfs");
    let binaries: PathBuf = binary_path("weir").parent().expect("target/<profile>").to_owned();
    let ran = Command::new(&script).arg(&binaries).arg(context).output().expect("a shell");
    assert!(ran.status.success(), "{}: {}", script.display(), String::from_utf8_lossy(&ran.stderr));
}
