//! Tests sites that use the node's cloud identity, against the mock services in `clouds`.

mod clouds;
mod server;

use std::path::Path;
use std::process::Command;

use super::{DEADLINE, LoginFixture};
use crate::common::{Client, ClusterSetup, run, shoal, turn, until};
use crate::guide::read_fenced_blocks;
use clouds::{CONTENT, Clouds, REGION, SECRET_MARK};

const HOUR_S: u64 = 3_600;
/// For each site: its origin, identity, credentials scheme, and the folder of its content.
const CLOUD_SITES: [(&str, &str, &str, &str); 6] = [
    ("s3", "aws", "s3", "/bucket"),
    ("ecr", "aws", "registry", "/v2/app/manifests"),
    ("gcs", "google", "bearer", "/bucket"),
    ("gar", "google", "registry", "/v2/app/manifests"),
    ("blob", "azure", "bearer", "/container"),
    ("acr", "azure", "registry", "/v2/app/manifests"),
];
const ENDPOINTS: [&str; 5] = ["sts", "agent", "ecr-api", "metadata", "entra"];

/// Starts a cluster whose nodes may send the listed identities to their origins in [`CLOUD_SITES`].
fn start_cluster(
    identities: &[&str],
    uses_web_identity: bool,
    lifetime_s: u64,
) -> (LoginFixture, Clouds) {
    let folder = tempfile::tempdir().unwrap();
    let clouds = Clouds::start(folder.path(), lifetime_s);
    let mut setup = ClusterSetup::new(&folder.path().join("cluster"), clouds.url("unlisted"))
        .members(1, 1)
        .variable("SHOAL_LOG_LEVEL", "info,shoal_edge=trace,reqsign_aws_core=trace");
    for (name, value) in clouds.pod_variables(uses_web_identity) {
        setup = setup.variable(name, &value);
    }
    for identity in identities {
        let sites = CLOUD_SITES.iter().filter(|site| site.1 == *identity);
        let hosts: Vec<&str> = sites.map(|site| clouds.url(site.0)).collect();
        setup =
            setup.variable(&format!("SHOAL_{}_HOSTS", identity.to_uppercase()), &hosts.join(","));
    }
    (LoginFixture { cluster: setup.start(), secrets: folder.path().to_owned(), folder }, clouds)
}

fn set_identity_site(bench: &LoginFixture, name: &str, origin: &str, identity: &str, scheme: &str) {
    let keys = format!(
        "credentials.identity={identity} credentials.scheme={scheme} credentials.region={REGION} \
         credentials.everyone_may_read=true credentials.token_hosts=[\"127.0.0.1\"]"
    );
    bench.set_site(name, origin, &keys);
}

/// Reads four objects of every site at once.
fn read_from_all_sites(bench: &LoginFixture, round: &str) {
    std::thread::scope(|scope| {
        for (site, _, _, folder) in CLOUD_SITES {
            for number in 0..4 {
                scope.spawn(move || {
                    let reply = bench.get(0, site, &format!("{folder}/{round}-{number}"));
                    assert_eq!(reply.body, CONTENT.as_bytes(), "{site}, {round}: {}", bench.log());
                });
            }
        }
    });
}

#[test]
fn each_identity_reads_its_store_and_registry_and_is_renewed_after_a_refusal() {
    let _turn = turn();
    let (bench, clouds) = start_cluster(&["aws", "google", "azure"], true, HOUR_S);
    let count_issued =
        || ENDPOINTS.map(|name| clouds.statuses(name).iter().filter(|it| **it == 200).count());
    for (site, identity, scheme, _) in CLOUD_SITES {
        set_identity_site(&bench, site, clouds.url(site), identity, scheme);
    }
    assert_eq!(count_issued(), [0; 5], "an endpoint is called only for a request");
    read_from_all_sites(&bench, "first");
    assert_eq!(count_issued(), [1, 0, 1, 1, 2], "one exchange per audience");

    clouds.revoke_and_rotate();
    read_from_all_sites(&bench, "second");
    assert_eq!(count_issued(), [2, 0, 2, 2, 4]);

    for (site, _, _, folder) in CLOUD_SITES {
        for _ in 0..3 {
            assert_eq!(bench.status(site, &format!("{folder}/denied")), 403, "{site}");
        }
    }
    let total: usize = count_issued().iter().sum();
    assert!(total <= 15, "refusals caused {} renewals", total - 10);

    // These requests are forwarded to the origin without the identity.
    for (site, target, status) in [
        ("s3", "/bucket/a?acl", 400),
        ("gcs", "/storage/v1/b/bucket/o", 401),
        ("gcs", "/storage/v1/b/bucket/iam", 401),
        ("blob", "/container/a?comp=tags", 401),
    ] {
        assert_eq!(bench.status(site, target), status, "{target}");
    }
    bench.assert_no_leak(&[SECRET_MARK]);
}

#[test]
fn an_identity_goes_only_to_hosts_that_the_node_lists() {
    let _turn = turn();
    let (bench, clouds) = start_cluster(&["aws", "google"], true, HOUR_S);
    for (origin, identity, scheme) in [
        ("unlisted", "aws", "s3"),
        ("unlisted", "google", "registry"),
        // Listed for another identity.
        ("s3", "google", "bearer"),
        // The node has Azure's environment variables, but lists no hosts for that identity.
        ("acr", "azure", "registry"),
    ] {
        let site = format!("{origin}-{identity}");
        set_identity_site(&bench, &site, clouds.url(origin), identity, scheme);
        let before = clouds.statuses(origin);
        assert_eq!(bench.status(&site, "/v2/app/manifests/1"), 502, "{site}");
        assert_eq!(clouds.statuses(origin), before, "{site}");
        let remedy = format!("to identity.{identity}_hosts");
        assert!(bench.log().lines().any(|it| it.contains(&site) && it.contains(&remedy)), "{site}");
    }
    assert!(ENDPOINTS.iter().all(|name| clouds.statuses(name).is_empty()));

    // The site allows this token server, but the node does not.
    clouds.state().realm = Some(clouds.url("unlisted").to_owned());
    set_identity_site(&bench, "gar", clouds.url("gar"), "google", "registry");
    let before = clouds.statuses("unlisted");
    assert_eq!(bench.status("gar", "/v2/app/manifests/1"), 401);
    assert_eq!(clouds.statuses("unlisted"), before);
}

#[test]
fn pod_identity_is_renewed_before_it_expires_and_a_failing_agent_is_reported() {
    let _turn = turn();
    let (bench, clouds) = start_cluster(&["aws"], false, 6);
    set_identity_site(&bench, "s3", clouds.url("s3"), "aws", "s3");
    set_identity_site(&bench, "ecr", clouds.url("ecr"), "aws", "registry");
    assert_eq!(bench.status("ecr", "/v2/app/manifests/1"), 200);
    let mut number = 0;
    let mut read_next = || {
        number += 1;
        bench.status("s3", &format!("/bucket/a+b%20{number}?versionId=a%2Fb"))
    };
    until("the key is renewed", DEADLINE, || {
        assert_eq!(read_next(), 200);
        (clouds.statuses("agent") == [200, 200]).then_some(())
    });
    clouds.state().failing = "agent";
    until("the key expires", DEADLINE, || (read_next() == 502).then_some(()));
    assert!(!clouds.statuses("s3").contains(&400), "an expired key was sent");
    assert!(clouds.statuses("agent").len() <= 4, "failures are retried without a pause");
    assert!(clouds.statuses("sts").is_empty());
    assert!(bench.log().contains("answers 503 Service Unavailable (Refused)"), "{}", bench.log());
    bench.assert_no_leak(&[SECRET_MARK]);
}

#[test]
fn a_node_refuses_to_start_without_the_variables_of_its_identity() {
    let mut command = shoal(&["node", "--aws-hosts", "a.test", "--azure-hosts", "b.test/path"]);
    let finished =
        run(command.env("AWS_ROLE_ARN", "").env("AWS_CONTAINER_CREDENTIALS_FULL_URI", ""));
    assert_ne!(finished.code, Some(0));
    for part in ["--aws-hosts", "AWS_WEB_IDENTITY_TOKEN_FILE", "--azure-hosts", "b.test/path"] {
        assert!(finished.errors.contains(part), "{part}: {}", finished.errors);
    }
}

/// Turns the YAML of a site, with one key per line, into the arguments of `shoal site set`.
fn convert_site_yaml(yaml: &str) -> Vec<String> {
    let mut table = "";
    let mut arguments = Vec::new();
    for line in yaml.lines() {
        let (key, value) = line.trim().split_once(':').unwrap();
        match (line.starts_with("      "), value.trim()) {
            (false, "") => table = key,
            (false, value) => arguments.push(format!("{key}={value}")),
            (true, value) => arguments.push(format!("{table}.{key}={value}")),
        }
    }
    arguments
}

/// Uses the manual's site and command, with the mock's address instead of S3's.
#[test]
fn the_recipe_for_a_private_bucket_works_as_written() {
    const S3_HOST: &str = "s3.eu-west-1.amazonaws.com";
    let _turn = turn();
    let (bench, clouds) = start_cluster(&["aws"], true, HOUR_S);
    let mut blocks = read_fenced_blocks(Path::new("../docs/upstreams.md"));
    blocks.retain(|block| block.text.contains("my-bucket"));
    let (cluster, site) = blocks[0].text.split_once("sites:\n  private-bucket:\n").unwrap();
    assert!(cluster.contains(&format!("identity.aws_hosts: {S3_HOST}\n")), "{cluster}");
    let site = site.replace(&format!("https://{S3_HOST}"), clouds.url("s3"));
    let script = blocks[1].text.replace("http://cdn.cdn.svc", bench.cluster.edge_url(0));
    assert!(!site.contains("amazonaws.com") && !script.contains(".svc"), "{site}{script}");
    let keys = convert_site_yaml(&site);
    let arguments = ["site", "set", "bucket"].into_iter().chain(keys.iter().map(String::as_str));
    let finished = bench.cluster.control("node-0", &arguments.collect::<Vec<_>>());
    assert_eq!(finished.code, Some(0), "{}", finished.errors);
    let mut bash = Command::new("bash");
    let finished =
        run(bash.args(["-c", &script]).current_dir(bench.folder.path()).env("no_proxy", "*"));
    assert_eq!(finished.code, Some(0), "{script}\n{}", finished.errors);
    let downloaded = std::fs::read_to_string(bench.folder.path().join("weights.bin")).unwrap();
    assert_eq!(downloaded, CONTENT);

    let requests = clouds.statuses("s3").len();
    let mut client = Client::for_host(bench.cluster.edge_url(0), "bucket.example.com");
    assert_eq!(client.get("/my-bucket/weights.bin").unwrap().body, CONTENT.as_bytes());
    assert_eq!(clouds.statuses("s3").len(), requests, "the object is cached");
    assert_eq!(client.get("/other-bucket/weights.bin").unwrap().head.status, 400);
}
