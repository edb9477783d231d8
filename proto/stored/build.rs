//! Compiles `proto/*.proto` with protox, so that no protoc needs to be installed.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["schema.proto", "expression.proto"], ["proto"])?;
    // Ordered maps make the encoding deterministic, which matters because encoded messages are hashed and compared.
    tonic_prost_build::configure().btree_map(".").compile_fds(descriptors)?;
    Ok(())
}
