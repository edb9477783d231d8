//! Compiles `proto/*.proto` with protox, so that no protoc needs to be installed.

use std::error::Error;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut files = std::fs::read_dir("proto")?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<Vec<PathBuf>, _>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
    // The crate in `metadata/` compiles this file.
    files.retain(|path| !path.ends_with("metadata.proto"));
    files.sort();
    let descriptors = protox::compile(&files, ["proto"])?;
    // Ordered maps make the encoding deterministic, which matters because encoded messages are hashed and compared.
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .boxed(".weir.control.v1.Deployment.handover")
        .compile_fds(descriptors)?;
    Ok(())
}
