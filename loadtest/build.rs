//! Tells the program where RocksDB's shared library is, if it is linked to one.

#[path = "../cache-node/library.rs"]
mod library;

fn main() {
    library::link();
}
