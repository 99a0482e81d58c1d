//! Reads from RocksDB's memory return what the blocking reads return, or nothing.

use super::*;

fn read_blocking(index: &Index, k: u8, o: u8) -> CachedKey {
    CachedKey { head: index.head(&key(k)).unwrap(), holders: index.holders(&object(o)).unwrap() }
}

#[test]
fn cached_read_follows_holders_and_purges() {
    let dir = tempfile::tempdir().unwrap();
    let index = open(dir.path());
    run(&index, &[at(1, [join(7), join(6), join(5), head(2, 9, 0, 7)])]);
    run(&index, &[at(2, [has(6, [9]), has(5, [9])]), at(3, [lacks(6, [9])])]);
    assert_eq!(index.read_cached(&key(1)), Some(CachedKey::default()));
    let found = index.read_cached(&key(2)).unwrap();
    assert_eq!(found.holders, [5, 7].map(|id| (NodeId(id), Holding::Complete)));
    assert_eq!(found, read_blocking(&index, 2, 9));
    run(&index, &[at(4, [fence_site("docs")])]);
    assert_eq!(index.read_cached(&key(2)), Some(CachedKey::default()));
}

#[test]
fn cached_read_declines_if_older_holders_are_only_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let index = open(dir.path());
    run(&index, &[at(1, [join(5), join(6), head(2, 9, 0, 5)])]);
    let db = index.db();
    db.flush_cf(storage::family(&db, tables::HOLDERS).unwrap()).unwrap();
    run(&index, &[at(2, [has(6, [9])])]);
    assert_eq!(index.read_cached(&key(2)), None);
    let found = read_blocking(&index, 2, 9);
    assert_eq!(found.holders.len(), 2);
    assert_eq!(index.read_cached(&key(2)), Some(found), "the blocking read filled the cache");
}

#[test]
fn cached_read_declines_objects_that_may_have_partial_holders() {
    let dir = tempfile::tempdir().unwrap();
    let index = open(dir.path());
    let Command::PutHead(small) = head(2, 9, 0, 5) else { panic!("not a head") };
    let large = v1::IndexHead { length: 300_000, chunk_count: 2, ..small };
    run(&index, &[at(1, [join(5), Command::PutHead(large), head(3, 8, 0, 5)])]);
    assert_eq!(index.read_cached(&key(2)), Some(read_blocking(&index, 2, 9)));
    run(&index, &[at(2, [join(6), has_some(6, 8, vec![1])])]);
    assert_eq!(index.read_cached(&key(2)), Some(read_blocking(&index, 2, 9)), "another object");
    run(&index, &[at(3, [has_some(6, 9, vec![1])])]);
    assert_eq!(index.read_cached(&key(2)), None);
    let db = index.db();
    db.flush_cf(storage::family(&db, tables::PARTIAL).unwrap()).unwrap();
    assert_eq!(index.read_cached(&key(2)), None, "the partial holder is only on disk");
    assert_eq!(read_blocking(&index, 2, 9).holders.len(), 2);
}
