//! Purges remove the heads that they cover and no others, also while the cleanup is behind.

use shoal_proto::limits::FENCES_MAX;

use super::*;

/// Purges the site of the even keys, and then fills the table with unrelated fences.
fn open_flooded(dir: &Path) -> Index {
    let index = open(dir);
    run(&index, &[at(1, [join(5), head(2, 9, 0, 5), head(3, 8, 0, 5), fence_site("docs")])]);
    for position in 2..6 {
        let fences = (0..FENCES_MAX / 4).map(|number| fence_site(&format!("{position}-{number}")));
        run(&index, &[at(position, fences)]);
    }
    index
}

#[test]
fn heads_that_a_fence_covers_are_cleared() {
    let dir = tempfile::tempdir().unwrap();
    let index = open(dir.path());
    run(&index, &[at(1, [join(5), head(2, 9, 0, 5), head(3, 8, 0, 5), fence_site("docs")])]);
    assert_eq!(index.find_obsolete_heads(&[], 10).unwrap().found, [key(2)]);
    run(&index, &[at(2, cleanup_commands(&index))]);
    assert!(storage::read_head(&index.db(), &key(2)).unwrap().is_none());
    assert!(index.head(&key(3)).unwrap().is_some());
}

#[test]
fn displaced_fences_stay_exact_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_flooded(dir.path()));
    let index = open(dir.path());
    assert!(index.head(&key(2)).unwrap().is_none());
    assert!(index.head(&key(3)).unwrap().is_some());
    assert_eq!(index.find_obsolete_heads(&[], 10).unwrap().found, [key(2)]);
    let missed = index.fences_after(0);
    assert!(missed.len() == FENCES_MAX + 1 && missed.iter().all(|fence| fence.matcher.is_some()));
    let renew =
        |k| index.renew_position(&key(k), &index.read_pinned_head(&key(k)).unwrap().unwrap());
    assert_eq!([2, 3].map(renew), [0, 5], "only the unrelated fill may still be published");
}

#[test]
fn a_replica_without_the_archive_has_the_same_digest_and_errs_on_the_safe_side() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let whole = open_flooded(dirs[0].path());
    let db = open_flooded(dirs[1].path()).db();
    // This leaves what release 0.3 stores.
    db.delete_range_cf(storage::family(&db, tables::DIGEST).unwrap(), "a", "g").unwrap();
    let lacking = Index::open(db).unwrap();
    assert!(lacking.head(&key(2)).unwrap().is_none());
    assert_eq!(lacking.fences_after(0)[0].matcher, None);
    let group = [at(6, [head(5, 7, 0, 5), fence_key(9)]), at(7, cleanup_commands(&lacking))];
    assert_eq!(run(&whole, &group), run(&lacking, &group));
    assert_eq!(whole.digest(), lacking.digest());
}
