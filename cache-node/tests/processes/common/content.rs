//! Generates and searches large bodies. Tests are built without optimisation, so a loop over 20 MiB
//! takes half a second; these functions leave the loops to dependencies, which are optimised.

/// Bytes that depend only on `seed` and their position, and in which no part repeats.
pub(crate) fn generate_bytes(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
    bytes
}

/// Whether `part` occurs anywhere in `bytes`.
pub(crate) fn contains_bytes(bytes: &[u8], part: impl AsRef<[u8]>) -> bool {
    memchr::memmem::find(bytes, part.as_ref()).is_some()
}
