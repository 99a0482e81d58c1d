//! Tests the grammar of names, the choice of their sites, and their expansion from documents.

use http::HeaderMap;
use serde_json::{Value, json};

use super::*;
use crate::site::Sites;

const COMMIT: &str = "4f1c2d3e5a6b7c8d9e0f1a2b3c4d5e6f7a8b9c0d";
const SITES: [&str; 4] = [
    "name = \"images\"\nhosts = [\"images\"]\norigin = \"https://own.test\"\ndigests = true\n\
     access = \"origin\"\nregistries = [\"docker.io\", \"r.test:5000\"]",
    "name = \"hub\"\nhosts = [\"hub\"]\norigin = \"https://hub.test\"\nmodel_hub = true\n\
     digests = true\naccess = \"origin\"\nmax_object_bytes = 1000",
    "name = \"store\"\nhosts = [\"store\"]\norigin = \"https://s.test\"\npreset = \"s3\"\n\
     host_header = \"client\"\naccess = \"origin\"",
    "name = \"web\"\nhosts = [\"*\", \"www.test\"]\norigin = \"http://o.test\"",
];

fn sites_with(more: &[&str]) -> Sites {
    Sites::new(SITES.iter().chain(more).map(|text| toml::from_str(text).unwrap()).collect())
        .unwrap()
}

fn spec(value: Value) -> NameSpec {
    serde_json::from_value(value).unwrap()
}

/// Stands in for SHA-256, which the caller of an expansion computes.
fn digest(body: &str) -> String {
    format!("sha256:{}", blake3::hash(body.as_bytes()).to_hex())
}

/// Expands a name; `upstream` returns the body and the `Link` for a target.
fn run(
    mut expander: Expander,
    upstream: impl Fn(&str) -> (String, &'static str),
) -> Result<Expansion, String> {
    while let Some(pending) = expander.next_document() {
        let (body, link) = upstream(&pending.url.target);
        let mut headers = HeaderMap::new();
        headers.insert("link", link.parse().unwrap());
        let sha256 = *blake3::hash(body.as_bytes()).as_bytes();
        let document = ReadDocument { headers: &headers, body: body.as_bytes(), sha256 };
        expander.add_document(&pending, document).map_err(|error| error.to_string())?;
    }
    expander.finish().map_err(|error| error.to_string())
}

fn expand(
    name: Value,
    upstream: impl Fn(&str) -> (String, &'static str),
) -> Result<Expansion, String> {
    run(Expander::new(&sites_with(&[]), &spec(name)).map_err(|error| error.to_string())?, upstream)
}

fn targets(expansion: &Expansion, role: RequestRole) -> Vec<&str> {
    let requests = expansion.requests.iter().filter(|request| request.role == role);
    requests.map(|request| request.url.target.as_str()).collect()
}

#[test]
fn names_are_completed_and_print_as_they_parse() {
    let pinned = format!("image:r.test:5000/a/b:1@{}", digest("a"));
    for (text, canonical) in [
        ("image:nginx", "image:docker.io/library/nginx:latest"),
        ("image:nginx:1.27", "image:docker.io/library/nginx:1.27"),
        ("image:index.docker.io/team/app:V1", "image:docker.io/team/app:V1"),
        ("image:localhost/app", "image:localhost/app:latest"),
        (pinned.as_str(), pinned.as_str()),
        ("model:Qwen/Qwen3-0.6B", "model:Qwen/Qwen3-0.6B"),
        ("dataset:a/b@refs/pr/1", "dataset:a/b@refs/pr/1"),
        ("s3://b", "s3://b/"),
        ("s3://b/a b/c@d", "s3://b/a b/c@d"),
        ("hls:https://v.test/a.m3u8", "hls:https://v.test/a.m3u8"),
    ] {
        let name = ContentName::parse(text).unwrap();
        assert_eq!(name.to_string(), canonical);
        assert_eq!(ContentName::parse(canonical), Ok(name));
        assert!(is_name(text));
    }
    let wrong = "nginx image: image:App image:a/../b image:a:1?x image:a@sha256:1 model:a/b/c \
                 model:a@.. s3:b s3:///a hls:/a sitemap:ftp://a/";
    for text in wrong.split_whitespace() {
        assert!(ContentName::parse(text).unwrap_err().remedy.starts_with("write "), "{text}");
    }
    for text in ["image:ann:hunter2@r.test/a", "s3://ann:hunter2@b/", "hls:http://a:hunter2@v/"] {
        assert!(!ContentName::parse(text).unwrap_err().to_string().contains("hunter2"), "{text}");
    }
}

#[test]
fn a_site_is_found_but_never_guessed() {
    let second = SITES[1].replace("\"hub\"", "\"other\"");
    let own_bucket =
        "name = \"b\"\nhosts = [\"b\"]\norigin = \"https://b.s3.test\"\npreset = \"s3\"";
    let sites = sites_with(&[&second, own_bucket]);
    let find = |name: &str, site: Option<&str>| {
        let found = Expander::new(&sites, &spec(json!({ "name": name, "site": site })));
        found.map_or_else(|error| error.to_string(), |it| format!("={}", it.site().name()))
    };
    for (name, site, expected) in [
        ("image:nginx", None, "=images"),
        ("image:own.test/a", None, "=images"),
        ("image:images:8080/a", None, "=images"),
        ("image:quay.io/a", None, "add \"quay.io\" to the registries"),
        ("image:quay.io/a", Some("images"), "does not serve"),
        ("image:nginx", Some("web"), "does not serve"),
        ("model:a/b", None, "choose one with --site or site: hub, other"),
        ("model:a/b", Some("other"), "=other"),
        ("model:a/b", Some("missing"), "there is no site"),
        ("s3://b/x", None, "=b"),
        ("s3://c/x", None, "give that address"),
        ("s3://c/x", Some("http://store:8080"), "=store"),
        ("s3://c/x", Some("b"), "does not serve"),
    ] {
        assert!(find(name, site).contains(expected), "{name} {site:?}: {}", find(name, site));
    }
}

fn image_manifest(platform: &str) -> String {
    let blob = |name: &str| json!({ "digest": digest(name), "size": 100 });
    let foreign = json!({ "digest": digest("foreign"), "size": 1, "urls": ["https://else.test/"] });
    json!({ "config": blob(platform), "layers": [blob("base"), foreign] }).to_string()
}

/// A registry whose tag `1` is an index, and whose tag `single` is not.
fn registry(target: &str) -> (String, &'static str) {
    let platforms = [("linux", "amd64"), ("linux", "arm64"), ("unknown", "unknown")];
    let entries = platforms.map(|(os, architecture)| {
        let digest = digest(&image_manifest(architecture));
        let platform = json!({ "os": os, "architecture": architecture });
        json!({ "digest": digest, "size": 10, "platform": platform })
    });
    let mut manifests = platforms.iter().map(|(_, architecture)| image_manifest(architecture));
    let body = match manifests.find(|manifest| target.contains(&digest(manifest))) {
        Some(manifest) => manifest,
        None if target.contains("/single") => image_manifest("amd64"),
        None if target.contains("/blobs/") => r#"{"os":"linux","architecture":"amd64"}"#.to_owned(),
        None => json!({ "manifests": entries }).to_string(),
    };
    (body, "")
}

#[test]
fn an_image_expands_to_what_containerd_requests_for_its_platforms() {
    let name = json!({ "name": "image:r.test:5000/a:1", "platforms": ["linux/arm64/v8"] });
    let found = expand(name, registry).unwrap();
    let url = |kind: &str, body: &str| format!("/v2/a/{kind}/{}?ns=r.test%3A5000", digest(body));
    let index = registry("1").0;
    assert_eq!(found.resolved, Some(digest(&index)));
    assert_eq!(targets(&found, RequestRole::Pointer), ["/v2/a/manifests/1?ns=r.test%3A5000"]);
    let manifests = [url("manifests", &index), url("manifests", &image_manifest("arm64"))];
    let blobs = [url("blobs", "arm64"), url("blobs", "base")];
    assert_eq!(targets(&found, RequestRole::Content), [manifests, blobs].concat());
    assert_eq!(found.bytes(), 2 * index.len() as u64 + 210);

    let all = expand(json!({ "name": "image:a:1", "platforms": ["all"] }), registry).unwrap();
    assert_eq!(all.requests.len(), 9, "a shared layer once, and the attestation");
    let purge = Expander::new(&sites_with(&[]), &NameSpec::new("image:a:1")).unwrap().for_purge();
    assert_eq!(run(purge, registry).unwrap().requests, all.requests);
}

#[test]
fn a_missing_platform_or_a_wrong_manifest_is_an_error() {
    let error = |name: &str, platform: &str| {
        expand(json!({ "name": name, "platforms": [platform] }), registry).unwrap_err()
    };
    assert!(error("image:a:1", "linux/s390x").ends_with("from: linux/amd64, linux/arm64"));
    assert!(error("image:a:single", "linux/arm64").ends_with("from: linux/amd64"));
    assert!(error("image:a:1", "arm64").contains("invalid platform"));
    assert!(error("model:a/b", "all").contains("is not an image"));
    assert!(error(&format!("image:a@{}", digest("x")), "all").contains("with that digest"));
    let escaping = json!({ "config": { "digest": "../../b/blobs/x", "size": 1 } }).to_string();
    let error = expand(json!({ "name": "image:a" }), |_| (escaping.clone(), "")).unwrap_err();
    assert!(error.contains("invalid digest"), "{error}");
}

fn hub_with(link: &'static str, last: Value) -> impl Fn(&str) -> (String, &'static str) {
    move |target: &str| {
        let lfs = json!({ "oid": "ab".repeat(32) });
        let first = json!([
            { "type": "directory", "path": "onnx" },
            { "type": "file", "path": "onnx/a b.onnx", "size": 5 },
            { "type": "file", "path": "w.safetensors", "size": 900, "lfs": lfs },
        ]);
        match target {
            _ if target.contains("/revision/") => (json!({ "sha": COMMIT }).to_string(), ""),
            _ if target.contains("cursor") => (json!([last]).to_string(), ""),
            _ => (first.to_string(), link),
        }
    }
}

const NEXT_PAGE: &str = "<https://hub.test/api/datasets/o/d/tree/x?cursor=1>; rel=\"next\"";

#[test]
fn a_repository_expands_by_commit_over_all_pages() {
    let last = json!({ "type": "file", "path": "w.bin", "size": 7 });
    let name = json!({ "name": "dataset:o/d@refs/pr/1", "exclude": ["*.bin"] });
    let found = expand(name, hub_with(NEXT_PAGE, last)).unwrap();
    assert_eq!((found.resolved.as_deref(), found.bytes()), (Some(COMMIT), 905));
    let tree = format!("/api/datasets/o/d/tree/{COMMIT}?recursive=true&expand=false");
    let pointers =
        ["/api/datasets/o/d/revision/refs%2Fpr%2F1", &tree, "/api/datasets/o/d/tree/x?cursor=1"];
    assert_eq!(targets(&found, RequestRole::Pointer), pointers);
    let file = |path: &str| format!("/datasets/o/d/resolve/{COMMIT}/{path}");
    assert_eq!(
        targets(&found, RequestRole::Content),
        ["onnx/a%20b.onnx", "w.safetensors"].map(file)
    );
    let [.., small, weights] = &found.requests[..] else { panic!() };
    assert_eq!(small.expected_key(&[1; 32]), small.url.key(&[1; 32]));
    assert_ne!(weights.expected_key(&[1; 32]), weights.url.key(&[1; 32]));
    let by_branch = branch_url(&found, weights).unwrap().target;
    assert_eq!(by_branch, "/datasets/o/d/resolve/refs%2Fpr%2F1/w.safetensors");
}

/// A pin by branch has no document for the commit's own revision, so a purge must not need it.
#[test]
fn a_commit_needs_only_its_list_of_files() {
    let found = expand(json!({ "name": format!("model:o/m@{COMMIT}") }), |target| {
        assert!(target.contains("/tree/"), "{target}");
        hub_with("", Value::Null)(target)
    });
    let found = found.unwrap();
    assert_eq!((found.resolved.as_deref(), found.requests.len()), (Some(COMMIT), 4));
}

#[test]
fn a_hub_cannot_lead_an_expansion_elsewhere() {
    let file = |path: &str, size: u64| json!({ "type": "file", "path": path, "size": size });
    let error =
        |link, last| expand(json!({ "name": "model:o/m" }), hub_with(link, last)).unwrap_err();
    assert!(error(NEXT_PAGE, file("../../x", 1)).contains("within the repository"));
    assert!(error(NEXT_PAGE, file("big", 1001)).contains("max_object_bytes"));
    assert!(error("</settings/tokens>; rel=next", file("a", 1)).contains("another list of files"));
    assert!(error("</api/models/o/m/tree/x>; rel=next", file("a", 1)).contains("a new page"));
    let none =
        expand(json!({ "name": "model:o/m", "include": ["*.gguf"] }), hub_with("", json!(1)));
    assert!(none.unwrap_err().contains("selects no content"));
}

fn listing(keys: impl Iterator<Item = String>, token: Option<String>) -> (String, &'static str) {
    let entry = |key| format!("<Contents><Key>{key}</Key><Size>3</Size></Contents>");
    let next = token.map(|token| {
        format!(
            "<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
        )
    });
    let body = format!(
        "<ListBucketResult xmlns=\"x\"><KeyCount>1</KeyCount>{}{}<EncodingType>url</EncodingType>\
         </ListBucketResult>",
        keys.map(entry).collect::<String>(),
        next.unwrap_or_default()
    );
    (body, "")
}

#[test]
fn a_prefix_expands_to_the_paths_that_the_aws_cli_requests() {
    let name = json!({ "name": "s3://b/m/", "site": "http://store:8080", "exclude": ["tmp/*"] });
    let found = expand(name, |target| match target {
        "/b?encoding-type=url&list-type=2&prefix=m%2F" => listing(
            ["m/", "m/a+b%2Bc", "m/tmp/x"].map(String::from).into_iter(),
            Some("t=&amp;".into()),
        ),
        "/b?continuation-token=t%3D%26&encoding-type=url&list-type=2&prefix=m%2F" => {
            listing(["m/%C3%A9".to_owned()].into_iter(), None)
        }
        other => panic!("{other}"),
    });
    let found = found.unwrap();
    assert_eq!(targets(&found, RequestRole::Content), ["/b/m/a%20b%2Bc", "/b/m/%C3%A9"]);
    assert_eq!((found.bytes(), found.requests[0].url.authority.as_str()), (6, "store:8080"));
}

#[test]
fn endless_listings_and_lists_of_millions_are_refused() {
    let name = json!({ "name": "s3://b/", "site": "http://store" });
    let repeated = expand(name.clone(), |_| listing(std::iter::empty(), Some("same".into())));
    assert!(repeated.unwrap_err().contains("a token for its next page"));
    // A token announces a next page even without `IsTruncated`.
    let endless = expand(name.clone(), |target| {
        let (body, link) =
            listing(std::iter::empty(), Some(blake3::hash(target.as_bytes()).to_string()));
        (body.replace("<IsTruncated>true</IsTruncated>", ""), link)
    });
    assert!(endless.unwrap_err().contains("more than 1000 pages"));
    let huge = expand(name, |_| listing((0..=REQUESTS_MAX).map(|key| key.to_string()), None));
    assert!(huge.unwrap_err().contains("more than 200000 objects"));
}

#[test]
fn an_overlong_link_is_refused_before_it_is_resolved() {
    let link = "a".repeat(1 << 20);
    for (name, body) in [
        ("sitemap:http://v.test/a", format!("<urlset><url><loc>{link}</loc></url></urlset>")),
        ("hls:http://v.test/a", format!("#EXTM3U\n{link}\n")),
    ] {
        let error = expand(json!({ "name": name }), |_| (body.clone(), "")).unwrap_err();
        assert!(error.contains("a link of 1048576 bytes") && error.len() < 200, "{error:.200}");
    }
    assert!(xml::decode(&vec![0xff; 2 << 20]).is_none() && xml::decode(b"caf\xe9").is_some());
}

#[test]
fn whole_directories_are_purged_by_prefix() {
    let prefixes = |name: Value| {
        let urls = Expander::new(&sites_with(&[]), &spec(name)).unwrap().list_prefixes().unwrap();
        urls.into_iter().map(|url| url.target).collect::<Vec<_>>()
    };
    let model = ["/o/m/resolve/", "/api/models/o/m", "/api/resolve-cache/models/o/m/"];
    assert_eq!(prefixes(json!({ "name": "model:o/m" })), model);
    assert_eq!(prefixes(json!({ "name": "s3://b/a b/", "site": "http://store" })), ["/b/a%20b/"]);
    for narrower in [
        json!({ "name": "model:o/m@v1" }),
        json!({ "name": "model:o/m", "include": ["*.bin"] }),
        json!({ "name": "s3://b/a", "site": "http://store" }),
    ] {
        assert!(prefixes(narrower).is_empty());
    }
}

#[test]
fn a_playlist_expands_to_its_segments_without_keys() {
    let video = |media: &'static str| {
        expand(json!({ "name": "hls:http://v.test/f/master.m3u8" }), move |target| {
            let master = "#EXTM3U\r\n#EXT-X-MEDIA:TYPE=AUDIO,URI=\"../en/a.m3u8\"\r\n\
                          #EXT-X-STREAM-INF:BANDWIDTH=1\r\nhd/v.m3u8?q=1\r\nmaster.m3u8\r\n";
            (if target.contains("master") { master } else { media }.to_owned(), "")
        })
    };
    let found = video(
        "#EXTM3U\n#EXT-X-KEY:METHOD=AES-128,URI=\"key\"\n#EXT-X-MAP:URI=\"init.mp4\"\n\
         #EXTINF:4,\nhttp://o.test/1.ts\n#EXT-X-GAP\n#EXTINF:4,\n2.ts\n#EXT-X-ENDLIST\n",
    );
    let found = found.unwrap();
    let playlists = ["/f/master.m3u8", "/en/a.m3u8", "/f/hd/v.m3u8?q=1"];
    assert_eq!(targets(&found, RequestRole::Pointer), playlists);
    assert_eq!(targets(&found, RequestRole::Content), ["/en/init.mp4", "/1.ts", "/f/hd/init.mp4"]);
    assert!(video("#EXTM3U\n#EXTINF:4,\n1.ts\n").unwrap_err().contains("is a live playlist"));
    let foreign = video("#EXTM3U\n#EXTINF:4,\nhttp://else.test/1.ts\n#EXT-X-ENDLIST");
    assert!(foreign.unwrap_err().contains("leads to the host else.test"));
    assert!(video("<html>").unwrap_err().contains("not an HLS playlist"));
}

#[test]
fn a_sitemap_expands_to_the_pages_of_its_own_site() {
    let name = json!({ "name": "sitemap:http://edge.test/s.xml", "exclude": ["/private area/*"] });
    let found = expand(name, |target| {
        let body = match target {
            "/s.xml" => {
                "<sitemapindex><sitemap><loc>http://edge.test/1.xml</loc></sitemap>\
                 <sitemap><loc>http://edge.test/s.xml</loc></sitemap></sitemapindex>"
            }
            _ => {
                "<urlset xmlns=\"x\"><url><loc> https://www.test/a?b=1&amp;c=&#50; </loc></url>\
                 <url><loc><![CDATA[http://edge.test/d&e]]></loc></url>\
                 <url><loc>http://edge.test/private%20area/x</loc></url>\
                 <url><loc>http://hub/api/whoami</loc></url></urlset>"
            }
        };
        (body.to_owned(), "")
    });
    let found = found.unwrap();
    assert_eq!(targets(&found, RequestRole::Content), ["/a?b=1&c=2", "/d&e"]);
    let page = &found.requests[2].url;
    assert_eq!((page.authority.as_str(), page.secure, found.skipped), ("www.test", true, 1));
}

#[test]
fn a_link_cannot_select_another_registry() {
    let sitemap = "<urlset><url><loc>/v2/a/manifests/1?ns=docker.io</loc></url></urlset>";
    let found = expand(json!({ "name": "sitemap:http://images/s" }), |_| (sitemap.to_owned(), ""));
    assert!(found.unwrap_err().contains("mirror of several registries"));
}

#[test]
fn requests_are_grouped_under_their_names() {
    let sites = sites_with(&[]);
    let blob = format!("http://images/v2/a/b/blobs/{}", digest("a"));
    for (url, name, version) in [
        ("http://images/v2/a/manifests/1?ns=docker.io", Some("image:docker.io/a"), Some("1")),
        (blob.as_str(), Some("image:own.test/a/b"), None),
        ("http://hub/o/m/resolve/main/a/b", Some("model:o/m"), Some("main")),
        ("http://hub/api/datasets/o/d/revision/a%2Fb", Some("dataset:o/d"), Some("a/b")),
        ("http://store/b/m/x/y?versionId=1", Some("s3://b/m/"), None),
        ("http://store/b/x", Some("s3://b/"), None),
        ("http://images/v2/", None, None),
        ("http://www.test/v2/a/manifests/1", None, None),
    ] {
        let ResolvedUrl { site, target, .. } = ResolvedUrl::resolve(&sites, url).unwrap();
        assert_eq!(group_name(&site, &target).as_deref(), name, "{url}");
        assert_eq!(group_version(&site, &target).as_deref(), version, "{url}");
    }
}

#[test]
fn a_login_is_never_shown_and_needs_an_origin_that_authorises() {
    let read = |value: Value| serde_json::from_value::<CallerLogin>(value);
    let login = read(json!({ "user": "ann", "password": "hunter2" })).unwrap();
    assert!(!format!("{login:?}").contains("hunter2"));
    for wrong in [
        json!("hunter2"),
        json!({ "hunter2": "x", "token": "t" }),
        json!({ "password": "hunter2" }),
        json!({ "token": "hunter2\n" }),
    ] {
        assert!(!read(wrong).unwrap_err().to_string().contains("hunter2"));
    }
    let sites = sites_with(&[]);
    let [images, store, web] = ["images", "store", "web"].map(|name| sites.get(name).unwrap());
    assert!(matches!(login.select_form(&images), Ok(LoginForm::Registry("ann", "hunter2"))));
    assert!(matches!(
        login.select_form(&store),
        Ok(LoginForm::AccessKey { region: "us-east-1", .. })
    ));
    assert!(login.select_form(&web).is_err());
}

#[test]
fn a_login_is_for_one_server_and_virtual_host() {
    let site = |name: &str, more: &str| {
        format!("name = '{name}'\nhosts = ['*.{name}']\norigin = 'http://o.test'\n{more}")
    };
    let routes = "links = ['files.test']\npath = [{ prefix = '/shop/', origin = 'http://s.test' }, \
                  { prefix = '/blog/', origin_host = 'b.test' }, { prefix = '/c', bypass = true }]";
    let sites = sites_with(&[
        &site("routes", routes),
        &site("client", "host_header = 'client'"),
        &site("spare", "more_origins = ['http://spare.test']"),
    ]);
    for (named, requested, is_sent) in [
        ("a.routes/", "b.routes/c", true),
        ("a.routes/", "a.routes/shop/", false),
        ("a.routes/shop/", "a.routes/", false),
        ("a.routes/", "a.routes/blog/", false),
        ("a.routes/", "a.routes/.shoal/https/files.test/a", false),
        ("a.routes/", "a.spare/", false),
        ("a.client:8080/", "A.client/b", true),
        ("a.client/", "b.client/", false),
        ("images/v2/?ns=docker.io", "images/v2/?ns=r.test:5000", false),
    ] {
        let [named, url] = [named, requested]
            .map(|url| ResolvedUrl::resolve(&sites, &format!("http://{url}")).unwrap());
        let mut login: CallerLogin = serde_json::from_value(json!({ "token": "t" })).unwrap();
        assert!(!login.is_for(&url.site, &url.authority, &url.target), "it is not bound yet");
        login.bind(LoginRecipient::for_url(&named)).unwrap();
        assert_eq!(login.is_for(&url.site, &url.authority, &url.target), is_sent, "{requested}");
    }
}

#[test]
fn a_bucket_is_listed_where_its_store_and_the_sites_credentials_expect_it() {
    for (host, paths, expected) in [
        ("s3.eu.test", "", "/m"),
        ("s3.eu.test", "'/m/*'", "/m/"),
        ("s3.eu.test", "'/m/a/*', '/m/'", "/m/"),
        ("minio.s3.svc", "", "/m"),
        ("minio.s3:9000", "", "/m"),
        ("minio.s3-prod.svc.cluster.local", "", "/m"),
        ("minio.s3store.test", "", "/m"),
        ("m.s3.eu.test", "", "/"),
        ("m.s3-eu.test:9000", "", "/"),
    ] {
        let site = format!(
            "name = 'own'\nhosts = ['own']\norigin = 'http://{host}'\n[credentials]\nscheme = 's3'\n\
             secret = 'key'\neveryone_may_read = true\nlistings = true\npaths = [{paths}]"
        );
        let name = spec(json!({ "name": "s3://m/a/", "site": "own" }));
        let expander = Expander::new(&sites_with(&[&site]), &name).unwrap();
        assert_eq!(expander.first_url().unwrap().path(), expected, "{host} {paths}");
    }
}

#[test]
fn the_patterns_of_hf_download_select_files() {
    for glob in ["onnx/", "o*x/", "*.onn?", "[m-p]*"] {
        for (option, bytes) in [("exclude", 900), ("include", 5)] {
            let name = json!({ "name": "model:o/m", option: [glob] });
            assert_eq!(expand(name, hub_with("", Value::Null)).unwrap().bytes(), bytes, "{glob}");
        }
    }
}
