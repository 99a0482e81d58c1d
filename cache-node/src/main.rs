//! `shoal`: one binary for members, local clusters and client commands.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // Before any TLS connection: without a provider, rustls panics at its first use. An error means
    // that a provider is already installed.
    shoal_base::tls::install_provider();
    shoal_node::cli::main(std::env::args_os())
}
