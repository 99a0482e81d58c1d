//! Sets the run-time search path for RocksDB's shared library. Included by build scripts.

use std::env;

/// Tells the linker where the library is.
pub(crate) fn link() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=SHOAL_PACKAGE");
    println!("cargo::rustc-link-arg-bins=-Wl,-rpath,$ORIGIN/../lib/shoal");
    // Packages ship the library, and must not search a directory of the build machine.
    let set = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
    if set("SHOAL_PACKAGE").is_none()
        && let Some(folder) = set("ROCKSDB_LIB_DIR")
    {
        println!("cargo::rustc-link-arg-bins=-Wl,-rpath,{folder}");
    }
}
