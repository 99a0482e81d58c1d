//! Pinned models with a moved branch, purged files, and private listings.

use serde_json::{Value, json};

use super::{CHANGED, COMMIT, IS_PRIVATE, PinnedUpstream};
use crate::common::{Cluster, share_cluster};

pub(super) const ANN: &[(&str, &str)] = &[("authorization", "Bearer ann")];

/// A hub whose branches move in the state `CHANGED`. Only members read `team/...`.
pub(super) fn start_hub(cluster: &Cluster, rights: &Value) -> PinnedUpstream {
    let site = json!({ "preset": "huggingface", "follow": [], "rights": rights });
    PinnedUpstream::start(cluster, site, |request, state| {
        let reader =
            ["ann", "root"].into_iter().find(|it| request.head.contains(&format!("bearer {it}")));
        let has_moved = state == CHANGED && !request.target.contains(COMMIT);
        let commit = if has_moved { "f".repeat(40) } else { COMMIT.to_owned() };
        let document =
            |it: Value| (200, "Content-Type: application/json".to_owned(), it.to_string().into());
        let file = |path| json!({ "type": "file", "path": path, "size": 40 });
        match &request.target {
            it if state == IS_PRIVATE || (it.contains("/team/") && reader.is_none()) => {
                (401, "X-Why: private".to_owned(), Vec::new())
            }
            it if it.contains("/tree/") => document(json!(["a.json", "b.json", "c.bin"].map(file))),
            it if it.starts_with("/api/") => document(json!({ "sha": commit, "reader": reader })),
            _ => (200, format!("ETag: \"{commit}\"\r\nX-Repo-Commit: {commit}"), commit.into()),
        }
    })
}

#[test]
fn a_pinned_branch_has_no_file_of_another_commit() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster, &json!({}));
    hub.pin(&cluster, json!({ "name": "model:org/m", "exclude": ["*.bin"] }));
    hub.set(CHANGED);
    let excluded = "/org/m/resolve/main/c.bin";
    hub.expect(0, excluded, &[], "f".repeat(40).as_bytes());
    hub.set(503);
    hub.expect(0, "/org/m/resolve/main/a.json", &[], COMMIT.as_bytes());
    // The newer file is fresh for 9 s.
    hub.wait_for(0, "GET", excluded, &[], 502);
    assert!(hub.send(1, "GET", excluded, &[]).head.status >= 500);
}

#[test]
fn a_purge_by_the_branch_covers_the_pinned_file() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster, &json!({}));
    hub.pin(&cluster, json!({ "name": "model:org/m" }));
    hub.set(503);
    for (kind, purged, file) in [("url", "a.json", "a.json"), ("prefix", "", "b.json")] {
        let target = format!("/org/m/resolve/main/{file}");
        hub.expect(1, &target, &[], COMMIT.as_bytes());
        let url = format!("http://{}.test/org/m/resolve/main/{purged}", hub.site.name());
        cluster.call("node-0", "POST", "/v1/purge", &json!({ "purges": [{ kind: url }] }));
        assert_eq!([0, 1].map(|node| hub.send(node, "GET", &target, &[]).head.status), [503; 2]);
    }
}

#[test]
fn a_member_gets_its_own_listing_of_a_private_model_until_a_refusal_or_a_purge() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster, &json!({ "unreachable": "allow" }));
    hub.pin(&cluster, json!({ "name": "model:team/m", "login": { "token": "root" } }));
    let targets = ["/api/models/team/m/revision/main", "/api/models/team/m"];
    let own = targets.map(|target| hub.wait_for(0, "GET", target, ANN, 200).body);
    hub.set(503);
    for (target, own) in targets.into_iter().zip(own) {
        assert_eq!(hub.send(0, "GET", target, ANN).body, own);
        for other in [&[][..], &[("authorization", "Bearer bob")]] {
            assert_eq!(hub.send(0, "GET", target, other).head.status, 503);
        }
    }
    hub.set(IS_PRIVATE);
    hub.wait_for(0, "GET", targets[0], ANN, 401);
    hub.set(503);
    assert_eq!(hub.send(0, "GET", targets[0], ANN).head.status, 503);
    cluster.call(
        "node-0",
        "POST",
        "/v1/purge",
        &json!({ "purges": [{ "site": hub.site.name() }] }),
    );
    assert_eq!(hub.send(0, "GET", targets[1], ANN).head.status, 503);
}
