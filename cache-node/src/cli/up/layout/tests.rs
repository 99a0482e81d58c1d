//! Tests creating and reopening the data directory of a local cluster.

use shoal_base::membership::ConfiguredRole;
use shoal_base::tls::Security;

use super::super::UpArgs;
use super::*;
use crate::cli::exit::USAGE;
use crate::config::{Config, Settings};

fn options(folder: &Path) -> UpArgs {
    UpArgs { data_dir: Some(folder.to_owned()), ..UpArgs::default() }
}

fn write(folder: &Path, options: &UpArgs) -> LocalClusterPlan {
    let cluster_file = inspect(folder).unwrap();
    let plan = LocalClusterPlan::new(options, cluster_file.as_ref()).unwrap();
    let layout = match cluster_file {
        Some(cluster_file) => ClusterLayout::open(folder, cluster_file).unwrap(),
        None => ClusterLayout::create(folder, &plan).unwrap(),
    };
    layout.write(&plan).unwrap();
    plan
}

#[test]
fn generated_member_configurations_load() {
    let folder = tempfile::tempdir().unwrap();
    let args = UpArgs {
        store_budget: Some("1GiB".into()),
        unknown_host: Some(404),
        first_byte_timeout: Some(std::time::Duration::from_millis(1500)),
        ..options(folder.path())
    };
    let plan = write(folder.path(), &args);
    for member in plan.members() {
        let file = folder.path().join(&member.name).join("config.toml");
        let config = Config::load(Some(&file), Settings::default()).unwrap();
        assert_eq!(config.node.name, member.name);
        assert_eq!(config.cluster.listen, member.cluster);
        assert_eq!(config.cluster.bootstrap, member.name == "super-0");
        assert_eq!(config.cluster.super_nodes.len(), 3);
        assert!(matches!(config.cluster.security, Security::Mutual(_)));
        assert_eq!(config.cache.is_some(), member.role.caches());
        if let Some(cache) = config.cache {
            assert_eq!(Some(cache.edge.listen), member.edge);
            assert_eq!(cache.edge.unknown_host.as_u16(), 404);
            assert_eq!(cache.store.budget_bytes, Some(1 << 30));
            assert_eq!(cache.store.disk_nodes as usize, plan.nodes.len(), "they share a disk");
            assert_eq!(cache.sites[0].name, "default");
        }
    }
}

#[test]
fn auto_nodes_are_configured_with_each_others_addresses() {
    let folder = tempfile::tempdir().unwrap();
    let args = UpArgs {
        auto: Some(4),
        super_nodes_wanted: Some("1".into()),
        replace_after: Some("20s".into()),
        ..options(folder.path())
    };
    let plan = write(folder.path(), &args);
    for member in plan.members() {
        let file = folder.path().join(&member.name).join("config.toml");
        let config = Config::load(Some(&file), Settings::default()).unwrap();
        assert_eq!(config.node.role, ConfiguredRole::Auto);
        assert_eq!(config.cluster.bootstrap, member.name == "node-0");
        assert_eq!(config.cluster.super_nodes.len(), 4);
        assert!(config.cache.is_some());
        let selection = config.cluster.selection;
        assert_eq!((selection.voters, selection.replace_after_ms), (1, 20_000));
    }
    assert_eq!(write(folder.path(), &options(folder.path())).nodes.len(), 4, "the count is kept");
}

#[test]
fn a_cluster_keeps_its_id_and_its_secret() {
    let folder = tempfile::tempdir().unwrap();
    let kept = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    write(folder.path(), &options(folder.path()));
    let id = inspect(folder.path()).unwrap().unwrap().cluster_id;
    let secret = kept("secret");
    let ca = kept("ca/ca.pem");
    let grown = UpArgs { nodes: Some(4), ..options(folder.path()) };
    write(folder.path(), &grown);
    let cluster_file = inspect(folder.path()).unwrap().unwrap();
    assert_eq!((cluster_file.cluster_id, cluster_file.nodes), (id, 4));
    assert_eq!((kept("secret"), kept("ca/ca.pem")), (secret, ca));
}

#[test]
fn insecure_clusters_have_no_certificates() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), &UpArgs { insecure: true, ..options(folder.path()) });
    assert!(!folder.path().join("ca").exists());
    let file = folder.path().join("node-0/config.toml");
    let config = Config::load(Some(&file), Settings::default()).unwrap();
    assert!(matches!(config.cluster.security, Security::Insecure));
}

#[test]
fn folder_with_other_files_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("thesis.tex"), "years of work").unwrap();
    let refused = inspect(folder.path()).unwrap_err();
    assert_eq!(refused.code(), USAGE);
    assert!(refused.text().contains("thesis.tex"), "{}", refused.text());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn invalid_layouts_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let newer = r#"{"format":2,"cluster_id":"a","base_port":1,"super_nodes":1,"nodes":1}"#;
    for invalid in ["", "{}", newer] {
        fs::write(folder.path().join(CLUSTER_FILE_NAME), invalid).unwrap();
        let refused = inspect(folder.path()).unwrap_err().text();
        assert!(refused.contains(CLUSTER_FILE_NAME) && refused.contains("--data-dir"), "{refused}");
    }
}

#[test]
fn leftovers_of_an_interrupted_start_are_ignored() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("lock"), "").unwrap();
    fs::write(folder.path().join("cluster.json.tmp"), "{").unwrap();
    assert_eq!(inspect(folder.path()).unwrap(), None);
    assert_eq!(inspect(&folder.path().join("none")).unwrap(), None);
}

#[test]
fn a_cluster_that_is_up_is_found_by_its_lock() {
    let folder = tempfile::tempdir().unwrap();
    let plan = LocalClusterPlan::new(&options(folder.path()), None).unwrap();
    let _up = ClusterLayout::create(folder.path(), &plan).unwrap();
    let cluster_file = inspect(folder.path()).unwrap().unwrap();
    let refused = ClusterLayout::open(folder.path(), cluster_file).unwrap_err().text();
    assert!(refused.contains("in use by another process"), "{refused}");
}
