//! A pin is `ready` only while its site serves it.

use serde_json::{Value, json};

use super::{DEADLINE, PinnedUpstream, WORKS};
use crate::common::{share_cluster, until};

#[test]
fn a_pin_is_lost_while_its_changed_site_does_not_serve_it() {
    let cluster = share_cluster(2);
    let web = PinnedUpstream::start(&cluster, json!({ "set_cookie": "strip" }), |request, _| {
        let list = "#EXTM3U\n#EXTINF:1,\nparts/a.ts\n#EXT-X-ENDLIST\n";
        let body = if request.target == "/list.m3u8" { list } else { "film" };
        let headers = "ETag: \"1\"\r\nCache-Control: no-cache\r\nSet-Cookie: a=1\r\nxkey: a";
        (200, headers.to_owned(), body.into())
    });
    let pin = web
        .pin(&cluster, json!({ "name": format!("hls:http://{}.test/list.m3u8", web.site.name()) }));
    web.set(503);
    let change = |setting: &str, state: &str| {
        let changed = cluster.control("node-0", &["site", "set", web.site.name(), setting]);
        assert_eq!(changed.code, Some(0), "{}", changed.errors);
        until(&format!("the pin is {state} after {setting}"), DEADLINE, || {
            Some(cluster.call("node-0", "GET", &pin, &Value::Null))
                .filter(|it| it["state"] == state)
        })
    };
    for (breaking, mending) in [
        ("access=origin", "access=shared"),
        ("key.headers=[\"x-team\"]", "key.headers=[]"),
        ("tags=[\"xkey\"]", "tags=[\"cache-tag\"]"),
        ("digests=true", "digests=false"),
        ("set_cookie=pass", "set_cookie=strip"),
        (
            "path=[{ prefix = \"/parts/\", bypass = true }]",
            "path=[{ prefix = \"/other/\", bypass = true }]",
        ),
    ] {
        let lost = change(breaking, "lost");
        assert!(lost["error"].as_str().unwrap().contains("pin the name again"), "{lost}");
        web.wait_for(1, "GET", "/parts/a.ts", &[], 503);
        assert_eq!(change(mending, "ready")["error"], Value::Null);
        web.expect(1, "/parts/a.ts", &[], b"film");
    }
}

#[test]
fn a_new_value_of_a_request_header_closes_a_pin_until_the_origin_sends_the_same_bytes() {
    let cluster = share_cluster(2);
    let by_origin = json!({ "access": "origin", "rights": { "unreachable": "public" } });
    for mut site in [json!({}), by_origin] {
        site["request_headers"] = json!({ "set": { "x-team": "old" } });
        let web = PinnedUpstream::start(&cluster, site, |request, _| {
            let differs = request.target == "/own" && request.head.contains("x-team: new");
            let body = if differs { "other" } else { "first" };
            (200, format!("ETag: \"{body}\"\r\nCache-Control: no-cache"), body.into())
        });
        let [same, own] = ["same", "own"].map(|path| {
            web.pin(&cluster, json!({ "name": format!("http://{}.test/{path}", web.site.name()) }))
        });
        let wait_for_field = |pin: &str, field: &str, text: &str| {
            until(&format!("the pin's {field} has {text}"), DEADLINE, || {
                let status = cluster.call("node-0", "GET", pin, &Value::Null);
                status[field].as_str()?.contains(text).then_some(())
            });
        };
        web.set(503);
        let setting = "request_headers.set.x-team=new";
        let changed = cluster.control("node-0", &["site", "set", web.site.name(), setting]);
        assert_eq!(changed.code, Some(0), "{}", changed.errors);
        wait_for_field(&same, "state", "lost");
        web.wait_for(1, "GET", "/own", &[], 503);

        web.set(WORKS);
        wait_for_field(&same, "state", "ready");
        wait_for_field(&own, "refetch_error", "other content");
        web.set(503);
        web.expect(1, "/same", &[], b"first");
        assert_ne!(web.send(1, "GET", "/own", &[]).body, b"first");
        cluster.call("node-0", "DELETE", &own, &Value::Null);
    }
}
