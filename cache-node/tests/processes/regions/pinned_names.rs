//! A parent's purge of a name, where a region has pinned an earlier version of that name.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde_json::json;

use super::rig::{DEADLINE, describe, purge, set_site, start_region, until_regions_follow};
use crate::common::{ScriptedOrigin, answer, digest, turn, until};

const IMAGE: &str = "image:registry.test/app:1";
const CONFIG: &[u8] = br#"{"architecture":"amd64","os":"linux"}"#;
const LAYERS: [&[u8]; 2] = [b"the first layer", b"the second layer"];
/// The empty lists replace the preset's public hosts.
const KEYS: [&str; 3] = ["preset=registry", "registries=[]", "follow=[]"];

/// A registry that has only one version of its image: the second, once `has_moved` is set.
fn start_registry(has_moved: Arc<AtomicBool>) -> ScriptedOrigin {
    ScriptedOrigin::start(move |request, out| {
        let layer = LAYERS[usize::from(has_moved.load(SeqCst))];
        let describe = |blob: &[u8]| json!({ "digest": digest(blob), "size": blob.len() });
        let manifest = json!({ "config": describe(CONFIG), "layers": [describe(layer)] });
        let manifest = manifest.to_string().into_bytes();
        let is_tag = request.target == "/v2/app/manifests/1";
        let mut contents = [&manifest[..], CONFIG, layer].into_iter();
        match contents.find(|body| is_tag || request.target.ends_with(&digest(body))) {
            Some(body) => {
                let lines = format!("ETag: \"{0}\"\nDocker-Content-Digest: {0}", digest(body));
                answer(request, out, 200, &lines, body)
            }
            None => answer(request, out, if request.target == "/v2/" { 200 } else { 404 }, "", b""),
        }
    })
}

#[test]
fn a_purge_by_name_removes_the_version_that_a_region_has_pinned() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let has_moved = Arc::<AtomicBool>::default();
    let registry = start_registry(Arc::clone(&has_moved));
    let keys = [&KEYS[..], &["regions=[\"eu\"]"]].concat();
    let parent = describe(folder.path(), "parent", registry.url(), &keys).members(1, 1).start();
    let (eu, _) = start_region(&parent, "eu", 1, &KEYS);
    for cluster in [&parent, &eu] {
        set_site(cluster, &["hosts+=registry.test"]);
    }
    until_regions_follow(&parent);
    let pinned = eu.control("node-0", &["pin", IMAGE, "--site", "default", "--copies", "1"]);
    assert_eq!(pinned.code, Some(0), "{}", pinned.errors);
    let is_stored = || {
        let target = format!("/v2/app/blobs/{}", digest(LAYERS[0]));
        let reply = eu.edge(0).get(&target).unwrap();
        reply.head.header("cache-status").rsplit(", ").next().unwrap().contains("; hit")
    };
    assert!(is_stored());

    has_moved.store(true, SeqCst);
    until("the parent knows only the second version by that name", DEADLINE, || {
        let done = parent.control("node-0", &["prefetch", IMAGE, "--site", "default"]);
        assert_eq!(done.code, Some(0), "{}", done.errors);
        let target = format!("/v2/app/blobs/{}", digest(LAYERS[1]));
        (!registry.requests_for(&target).is_empty()).then_some(())
    });
    assert!(is_stored());
    let purged = purge(&parent, &[IMAGE, "--from", "default"]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    assert!(!is_stored());
}
