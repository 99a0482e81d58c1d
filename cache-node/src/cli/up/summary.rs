//! PURE. The summary that `shoal up` prints once the cluster is ready, as text or JSON.

use std::path::Path;

use schemars::JsonSchema;
use serde::Serialize;
use shoal_http::config::presets::SitePreset;

use super::children::DEMO_ORIGIN_NAME;
use super::plan::{LocalClusterPlan, MemberPlan};
use crate::cli::output::{Column, format_table, or_dash};

/// What `shoal up --json` prints once the cluster is ready.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "LocalCluster")]
pub(in crate::cli) struct LocalClusterSummary {
    /// The folder with all of the cluster's data; use the same folder to restart the cluster.
    data_dir: String,
    /// The file with the token for control calls, as `shoal purge --token-file` takes it.
    token_file: String,
    /// The port that all others are counted from.
    base_port: u16,
    /// Base URL of the origin that is cached.
    pub(super) origin: String,
    /// What to set on clients, with `--preset`: a shell command or a piece of their configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<String>,
    /// Process id of the demo origin; null with `--origin`.
    demo_origin_pid: Option<u32>,
    /// The super-nodes; empty with `--auto`.
    super_nodes: Vec<LocalMember>,
    /// The nodes.
    nodes: Vec<LocalMember>,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "LocalMember")]
struct LocalMember {
    /// Its name, as in `shoal status`.
    name: String,
    /// Its process id.
    pid: u32,
    /// Base URL of its edge; only nodes have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    edge: Option<String>,
    /// Base URL of its admin listener.
    admin: String,
    /// Address at which other members reach it.
    cluster: String,
}

impl LocalClusterSummary {
    /// Summarises `plan`; `pid` finds processes by name.
    pub(super) fn new(
        plan: &LocalClusterPlan,
        data_dir: &Path,
        token_file: &Path,
        pid: impl Fn(&str) -> Option<u32>,
    ) -> Self {
        let facts = |member: &MemberPlan| LocalMember {
            name: member.name.clone(),
            pid: pid(&member.name).unwrap_or_default(),
            edge: member.edge.map(|edge| format!("http://{edge}")),
            admin: format!("http://{}", member.admin),
            cluster: member.cluster.to_string(),
        };
        Self {
            data_dir: data_dir.display().to_string(),
            token_file: token_file.display().to_string(),
            base_port: plan.base_port,
            origin: plan.origin.clone(),
            client: client(plan),
            demo_origin_pid: plan.demo_origin.and_then(|_| pid(DEMO_ORIGIN_NAME)),
            super_nodes: plan.super_nodes.iter().map(facts).collect(),
            nodes: plan.nodes.iter().map(facts).collect(),
        }
    }

    /// A table, and what to do next.
    pub(super) fn text(&self) -> String {
        let Self { data_dir, token_file, origin, super_nodes, nodes, .. } = self;
        let role = if super_nodes.is_empty() { "auto" } else { "node" };
        let columns: &[Column<'_, LocalMember>] = &[
            ("name", &|member| member.name.clone()),
            ("role", &|member| if member.edge.is_some() { role } else { "super" }.to_owned()),
            (">pid", &|member| member.pid.to_string()),
            ("edge", &|member| or_dash(member.edge.as_ref())),
            ("admin", &|member| member.admin.clone()),
        ];
        let members = format_table(super_nodes.iter().chain(nodes), columns);
        let demo = self.demo_origin_pid.map(|pid| format!(" (demo origin, pid {pid})"));
        let admin = nodes.first().or(super_nodes.first()).map_or("", |member| &member.admin);
        let client = self.client.as_ref().map(|client| format!("client   {client}\n"));
        let edge = nodes.first().and_then(|node| node.edge.as_ref());
        let fetch = edge.map(|edge| format!("fetch    curl -i {edge}/\n"));
        let purge = edge.map(|edge| {
            format!("purge    shoal purge {edge}/ --admin {admin} --token-file {token_file}\n")
        });
        let [demo, client, fetch, purge] =
            [demo, client, fetch, purge].map(Option::unwrap_or_default);
        format!(
            "{members}\n\
             origin   {origin}{demo}\n\
             data     {data_dir}\n\
             logs     {data_dir}/logs\n\
             token    {token_file}\n\
             {client}{fetch}\
             page     {admin}/\n\
             watch    shoal top --admin {admin}\n\
             {purge}\
             stop     Ctrl-C\n"
        )
    }
}

/// The preset's client settings, pointing at the first node.
fn client(plan: &LocalClusterPlan) -> Option<String> {
    let preset = SitePreset::find(plan.site.preset.as_deref()?).ok()?;
    let edge = plan.nodes.first()?.edge?;
    Some(preset.client(&format!("http://{edge}"), &plan.site.origin))
}

#[cfg(test)]
mod tests {
    use super::super::UpArgs;
    use super::*;
    use crate::cli::output::json_line;

    fn facts(options: &UpArgs) -> LocalClusterSummary {
        let plan = LocalClusterPlan::new(options, None).unwrap();
        let data_dir = Path::new("/data");
        let token_file = Path::new("/data/admin-token");
        LocalClusterSummary::new(&plan, data_dir, token_file, |name| Some(name.len() as u32))
    }

    #[test]
    fn json_summary_is_one_line() {
        let text = json_line(&facts(&UpArgs::default())).unwrap();
        assert_eq!(text.matches('\n').count(), 1);
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(json["data_dir"], "/data");
        assert_eq!(json["token_file"], "/data/admin-token");
        assert_eq!(json["base_port"], 18_080);
        assert_eq!(json["origin"], "http://127.0.0.1:18580");
        assert_eq!(json["demo_origin_pid"], 11);
        let super_node = serde_json::json!({
            "name": "super-0", "pid": 7,
            "admin": "http://127.0.0.1:18280", "cluster": "127.0.0.1:18480",
        });
        assert_eq!(json["super_nodes"][0], super_node);
        let node = serde_json::json!({
            "name": "node-2", "pid": 6, "edge": "http://127.0.0.1:18082",
            "admin": "http://127.0.0.1:18182", "cluster": "127.0.0.1:18382",
        });
        assert_eq!(json["nodes"][2], node);
    }

    #[test]
    fn external_origin_has_no_pid() {
        let origin = Some("http://origin.example.com".to_owned());
        let facts = facts(&UpArgs { origin, ..UpArgs::default() });
        let json: serde_json::Value = serde_json::from_str(&json_line(&facts).unwrap()).unwrap();
        assert!(json["demo_origin_pid"].is_null());
        assert_eq!(json["origin"], "http://origin.example.com");
    }

    #[test]
    fn preset_adds_client_settings_to_the_summary() {
        let preset = Some("pypi".to_owned());
        let facts = facts(&UpArgs { preset, ..UpArgs::default() });
        let client = "export PIP_INDEX_URL=http://127.0.0.1:18080/simple/";
        let text = facts.text();
        assert!(text.contains(&format!("\nclient   {client}\n")), "{text}");
        assert!(text.contains("origin   https://pypi.org\n"), "{text}");
        let json: serde_json::Value = serde_json::from_str(&json_line(&facts).unwrap()).unwrap();
        assert_eq!(json["client"], client);
    }

    #[test]
    fn summary_without_nodes_has_no_fetch_or_purge_hint() {
        let none = UpArgs { super_nodes: Some(1), nodes: Some(0), ..UpArgs::default() };
        let facts = facts(&none);
        let text = facts.text();
        assert!(!text.contains("fetch") && !text.contains("purge"), "{text}");
        assert!(text.contains("shoal top --admin http://127.0.0.1:18280\n"), "{text}");
        let json: serde_json::Value = serde_json::from_str(&json_line(&facts).unwrap()).unwrap();
        assert_eq!(json["nodes"], serde_json::json!([]));
    }

    #[test]
    fn summary_is_formatted_as_a_table() {
        let one = UpArgs { super_nodes: Some(1), nodes: Some(1), ..UpArgs::default() };
        let expected = "\
name     role   pid  edge                    admin
super-0  super    7  -                       http://127.0.0.1:18280
node-0   node     6  http://127.0.0.1:18080  http://127.0.0.1:18180

origin   http://127.0.0.1:18580 (demo origin, pid 11)
data     /data
logs     /data/logs
token    /data/admin-token
fetch    curl -i http://127.0.0.1:18080/
page     http://127.0.0.1:18180/
watch    shoal top --admin http://127.0.0.1:18180
purge    shoal purge http://127.0.0.1:18080/ --admin http://127.0.0.1:18180 --token-file /data/admin-token
stop     Ctrl-C
";
        assert_eq!(facts(&one).text(), expected);
    }
}
