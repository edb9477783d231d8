//! Compiles `proto/*.proto` with protox, so that no protoc needs to be installed.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=legacy");
    let files = ["schema.proto", "expression.proto", "legacy_expression.proto"];
    let descriptors = protox::compile(files, ["proto", "legacy"])?;
    // Ordered maps make the encoding deterministic, which matters because encoded messages are hashed and compared.
    tonic_prost_build::configure().btree_map(".").compile_fds(descriptors)?;
    Ok(())
}
