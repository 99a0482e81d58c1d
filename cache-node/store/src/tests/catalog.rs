//! Tests the format version of the catalog.

use super::*;

#[test]
fn a_newer_format_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Catalog::open(dir.path(), CatalogMemory::new(u64::MAX, 0));
    let catalog = open().unwrap();
    catalog.write(|_, batch| batch.put(FORMAT_KEY, "7")).unwrap();
    drop(catalog);
    let Err(Fault::Failed(error)) = open() else { panic!("opened") };
    assert!(matches!(error, StoreError::Format { known: FORMAT, .. }), "{error}");
    assert!(error.to_string().contains("format 7"), "{error}");
}
