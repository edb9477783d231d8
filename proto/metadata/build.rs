//! Compiles `metadata.proto`. The messages that it imports come from `weir-proto`.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=../proto");
    let descriptors = protox::compile(["metadata.proto"], ["../proto"])?;
    // Ordered maps make the encoding deterministic, which matters because encoded messages are hashed and compared.
    let mut builder = tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .boxed(".weir.metadata.v1.BeginUpdate.plan")
        .boxed(".weir.metadata.v1.Found.defaults")
        .boxed(".weir.metadata.v1.ImportJob.job");
    for package in ["access", "client", "common", "control", "graph"] {
        builder = builder.extern_path(format!(".weir.{package}.v1"), format!("::weir_proto::pb::{package}::v1"));
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
