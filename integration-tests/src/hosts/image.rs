//! Builds the container image for test hosts. It is the image that users build, made from the binaries next to the
//! running program.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use testcontainers::bollard::query_parameters::InspectImageOptions;
use testcontainers::runners::AsyncBuilder;
use testcontainers::{GenericBuildableImage, GenericImage};

use crate::cluster::binary_path;

const NAME: &str = "weir-test";
const PROGRAMS: [&str; 4] = ["weir", "weir-store", "weir-jobmanager", "weir-taskmanager"];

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

/// Builds the image once for each set of binaries. Even a cached build would leave two copies of them in Docker's cache.
pub(super) async fn build() -> GenericImage {
    let tag = fingerprint();
    // Each test runs in its own process.
    let lock = File::open(deploy_file("Dockerfile")).expect("the source tree");
    let _lock = tokio::task::spawn_blocking(|| lock.lock().map(|()| lock)).await.expect("a thread").expect("a lock");
    let docker = testcontainers::core::client::docker_client_instance().await.expect("Docker");
    if docker.inspect_image(&format!("{NAME}:{tag}"), None::<InspectImageOptions>).await.is_ok() {
        return GenericImage::new(NAME, &tag);
    }
    // The directory of the binaries may not be writable.
    let directory = tempfile::tempdir().expect("a temporary directory");
    let context = directory.path().join("image");
    gather(&context);
    let image = GenericBuildableImage::new(NAME, tag)
        .with_dockerfile(context.join("Dockerfile"))
        .with_file(context.join("system"), "system")
        .with_file(context.join("data"), "data");
    image.build_image().await.expect("an image")
}

/// Returns a tag that changes with the image's contents.
fn fingerprint() -> String {
    let mut hasher = DefaultHasher::new();
    for file in PROGRAMS.map(binary_path).into_iter().chain(["Dockerfile", "rootfs"].map(deploy_file)) {
        file.metadata().and_then(|metadata| metadata.modified()).expect("a file").hash(&mut hasher);
    }
    format!("{:016x}", hasher.finish())
}

fn deploy_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name)
}

/// Assembles the image's build context.
fn gather(context: &Path) {
    let script = deploy_file("rootfs");
    let binaries: PathBuf = binary_path("weir").parent().expect("target/<profile>").to_owned();
    let ran = Command::new(&script).arg(&binaries).arg(context).output().expect("a shell");
    assert!(ran.status.success(), "{}: {}", script.display(), String::from_utf8_lossy(&ran.stderr));
}
