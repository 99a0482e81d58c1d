//! Compiles the subset of etcd's API that the etcd comparison uses, without a system `protoc`, and
//! lets the program find RocksDB's shared library when it is linked dynamically.

use std::error::Error;

#[path = "../cache-node/library.rs"]
mod library;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=wire");
    library::link();
    let descriptors = protox::compile(["etcd.proto"], ["wire"])?;
    tonic_prost_build::configure().build_server(false).bytes(".").compile_fds(descriptors)?;
    Ok(())
}
