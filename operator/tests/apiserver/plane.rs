//! A real control plane on loopback: etcd, API server, controller manager and scheduler, built by
//! `tests/control-plane/build.sh`. Concurrent tests share one; it stops when the last test drops
//! it.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use shoal_operator::crd;
use tokio::net::TcpSocket;
use tokio::sync::OnceCell;

/// The tests' own administrator token.
const ADMIN: &str = "tests-may-do-everything";
/// Timeout for a program to start, and for every other wait.
const START_DEADLINE: Duration = Duration::from_secs(180);

static SHARED: Mutex<Weak<ControlPlane>> = Mutex::new(Weak::new());

/// The control plane.
pub(crate) struct ControlPlane {
    children: Vec<Child>,
    folder: tempfile::TempDir,
    port: u16,
    /// Set once Shoal's CRDs are served.
    has_crds: OnceCell<()>,
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for child in self.children.iter_mut().rev() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The folder with the programs of a control plane, and `kubectl`.
pub(crate) fn programs() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/control-plane/build.sh");
    let output = Command::new(&script).stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{} failed", script.display());
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

/// Reserves a port by a socket that never listens. Its user may bind it much later.
pub(crate) fn free_port() -> u16 {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    Box::leak(Box::new(socket)).local_addr().unwrap().port()
}

impl ControlPlane {
    /// The control plane that all running tests share.
    pub(crate) fn shared() -> Arc<Self> {
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(plane) = shared.upgrade() {
            return plane;
        }
        let plane = Arc::new(Self::start());
        *shared = Arc::downgrade(&plane);
        plane
    }

    /// Starts a control plane for one test.
    pub(crate) fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut plane =
            Self { children: Vec::new(), folder, port: free_port(), has_crds: OnceCell::new() };
        let programs = programs();
        plane.create_accounts();
        let [client, peer] = std::array::from_fn(|_| free_port());
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        plane.run(
            &programs,
            "etcd",
            &[
                "--name=test",
                "--unsafe-no-fsync",
                "--log-level=error",
                &format!("--data-dir={}", plane.file("etcd").display()),
                &format!("--listen-client-urls={}", url(client)),
                &format!("--advertise-client-urls={}", url(client)),
                &format!("--listen-peer-urls={}", url(peer)),
                &format!("--initial-advertise-peer-urls={}", url(peer)),
                &format!("--initial-cluster=test={}", url(peer)),
            ],
        );
        let key = plane.file("accounts.key").display().to_string();
        plane.run(
            &programs,
            "kube-apiserver",
            &[
                &format!("--etcd-servers={}", url(client)),
                &format!("--cert-dir={}", plane.file("api").display()),
                "--bind-address=127.0.0.1",
                &format!("--secure-port={}", plane.port),
                "--service-cluster-ip-range=10.96.0.0/16",
                "--authorization-mode=RBAC",
                &format!("--token-auth-file={}", plane.file("tokens.csv").display()),
                "--allow-privileged=true",
                "--enable-admission-plugins=OwnerReferencesPermissionEnforcement",
                // Behave like the oldest supported version, which does not copy zone labels to
                // pods.
                "--disable-admission-plugins=PodTopologyLabels",
                "--service-account-issuer=https://kubernetes.default.svc",
                &format!("--service-account-key-file={key}"),
                &format!("--service-account-signing-key-file={key}"),
            ],
        );
        plane.wait_ready();
        fs::write(plane.file("kubeconfig"), plane.kubeconfig(ADMIN)).unwrap();
        let kubeconfig = format!("--kubeconfig={}", plane.file("kubeconfig").display());
        plane.run(
            &programs,
            "kube-controller-manager",
            &[
                &kubeconfig,
                "--leader-elect=false",
                "--bind-address=127.0.0.1",
                &format!("--secure-port={}", free_port()),
                "--use-service-account-credentials=true",
                &format!("--root-ca-file={}", plane.authority().display()),
                &format!("--service-account-private-key-file={key}"),
                "--controllers=*,-node-lifecycle-controller",
            ],
        );
        plane.run(
            &programs,
            "kube-scheduler",
            &[
                &kubeconfig,
                "--leader-elect=false",
                "--bind-address=127.0.0.1",
                &format!("--secure-port={}", free_port()),
            ],
        );
        plane
    }

    fn create_accounts(&self) {
        fs::write(self.file("tokens.csv"), format!("{ADMIN},admin,admin,\"system:masters\"\n"))
            .unwrap();
        let made = Command::new("openssl")
            .args(["genrsa", "-out"])
            .arg(self.file("accounts.key"))
            .arg("2048")
            .stderr(Stdio::null())
            .status();
        assert!(made.unwrap().success(), "openssl failed to generate a key");
    }

    /// Writes [`ControlPlane::kubeconfig`] to a file.
    pub(crate) fn kubeconfig_file(&self, name: &str, token: &str) -> PathBuf {
        let path = self.file(name);
        fs::write(&path, self.kubeconfig(token)).unwrap();
        path
    }

    /// The path of a file in the control plane's folder.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn authority(&self) -> PathBuf {
        self.file("api").join("apiserver.crt")
    }

    fn run(&mut self, programs: &Path, name: &str, arguments: &[&str]) {
        let log = fs::File::create(self.file(&format!("{name}.log"))).unwrap();
        let child = Command::new(programs.join(name))
            .args(arguments)
            // Go collects garbage less often, which trades memory for CPU time.
            .env("GOGC", "400")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.children.push(child.unwrap());
    }

    /// A kubeconfig that authenticates with `token`.
    pub(crate) fn kubeconfig(&self, token: &str) -> String {
        serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{ "name": "test", "cluster": {
                "server": format!("https://127.0.0.1:{}", self.port),
                "certificate-authority": self.authority(),
            }}],
            "users": [{ "name": "test", "user": { "token": token } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test" } }],
        })
        .to_string()
    }

    fn wait_ready(&self) {
        let begun = now();
        loop {
            let ready = Command::new("curl")
                .args(["-sSf", "--cacert"])
                .arg(self.authority())
                .args(["-H", &format!("Authorization: Bearer {ADMIN}")])
                .arg(format!("https://127.0.0.1:{}/readyz", self.port))
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
            if ready.unwrap().success() {
                return;
            }
            let log = || fs::read_to_string(self.file("kube-apiserver.log")).unwrap_or_default();
            assert!(begun.elapsed() < START_DEADLINE, "the API server does not start:\n{}", log());
            sleep(Duration::from_millis(200));
        }
    }

    /// A client that authenticates with `token`.
    pub(crate) async fn client_with_token(&self, token: &str) -> Client {
        let mut kubeconfig = Kubeconfig::from_yaml(&self.kubeconfig(token)).unwrap();
        let auth = AuthInfo { token: Some(token.to_owned().into()), ..AuthInfo::default() };
        kubeconfig.auth_infos[0].auth_info = Some(auth);
        let options = KubeConfigOptions::default();
        let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await.unwrap();
        // Tests must see refusals instead of retrying them.
        config.default_retry = false;
        Client::try_from(config).unwrap()
    }

    /// A client that may do everything.
    pub(crate) async fn client(&self) -> Client {
        self.client_with_token(ADMIN).await
    }

    /// Installs Shoal's CRDs once, since the API server needs seconds to compile their rules.
    pub(crate) async fn install_crds(&self) {
        self.has_crds.get_or_init(async || apply_crds(&self.client().await).await).await;
    }
}

#[expect(clippy::disallowed_methods, reason = "a test waits by the clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Polls until `found` returns a value.
pub(crate) async fn eventually<T, F>(what: &str, mut found: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let begun = now();
    loop {
        if let Some(value) = found().await {
            return value;
        }
        assert!(begun.elapsed() < START_DEADLINE, "{what}: not within {START_DEADLINE:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Applies Shoal's CRDs, and waits until the API server serves them.
pub(crate) async fn apply_crds(client: &Client) {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    let by = PatchParams::apply("tests").force();
    for definition in crd::all() {
        let name = definition.metadata.name.clone().unwrap();
        api.patch(&name, &by, &Patch::Apply(&definition)).await.unwrap();
        let api = api.clone();
        eventually(&name, || async {
            let status = api.get(&name).await.unwrap().status?;
            let conditions = status.conditions.unwrap_or_default();
            let is = |kind: &str| conditions.iter().any(|c| c.type_ == kind && c.status == "True");
            let wrong = conditions.iter().find(|c| c.type_ == "NonStructuralSchema");
            assert!(wrong.is_none(), "{name}: {wrong:?}");
            is("Established").then_some(())
        })
        .await;
    }
}

/// Creates a namespace for a test.
pub(crate) async fn namespace(client: &Client, name: &str) {
    let api: Api<Namespace> = Api::all(client.clone());
    let namespace: Namespace =
        serde_json::from_value(serde_json::json!({ "metadata": { "name": name } })).unwrap();
    api.create(&PostParams::default(), &namespace).await.unwrap();
}

/// Creates an account in the namespace with exactly the permissions of the rendered manifests,
/// except the rules that mention `without`, and returns its token.
pub(crate) async fn operators_token(client: &Client, namespace: &str, without: &str) -> String {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../deploy/manifests/operator-namespaced/operator.yaml");
    let text = fs::read_to_string(manifest).unwrap();
    let text = text.replace("namespace: shoal\n", &format!("namespace: {namespace}\n"));
    for document in text.split("\n---\n") {
        let object: serde_json::Value = serde_saphyr::from_str(document).unwrap_or_default();
        let kind = object["kind"].as_str().unwrap_or_default().to_owned();
        let (group, plural) = match kind.as_str() {
            "ServiceAccount" => ("", "serviceaccounts"),
            "Role" => ("rbac.authorization.k8s.io", "roles"),
            "RoleBinding" => ("rbac.authorization.k8s.io", "rolebindings"),
            _ => continue,
        };
        let mut object: DynamicObject = serde_json::from_value(object).unwrap();
        if let Some(rules) = object.data["rules"].as_array_mut()
            && !without.is_empty()
        {
            let names = |rule: &serde_json::Value| rule["resources"].to_string().contains(without);
            rules.retain(|rule| !names(rule));
        }
        let gvk = GroupVersionKind::gvk(group, "v1", &kind);
        let resource = ApiResource::from_gvk_with_plural(&gvk, plural);
        let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
        api.create(&PostParams::default(), &object).await.unwrap();
    }
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
    let request = TokenRequest::default();
    let by = PostParams::default();
    let answer = accounts.create_token_request("shoal-operator", &by, &request).await.unwrap();
    answer.status.unwrap().token
}

/// Grants the operator's account of a namespace one more cluster-wide permission.
pub(crate) async fn grant(client: &Client, namespace: &str, rule: serde_json::Value) {
    let name = format!("{namespace}-{}", rule["resources"][0].as_str().unwrap_or_default());
    let group = "rbac.authorization.k8s.io";
    let meta = serde_json::json!({ "name": name });
    let role = serde_json::json!({
        "apiVersion": format!("{group}/v1"), "kind": "ClusterRole", "metadata": meta,
        "rules": [rule],
    });
    let binding = serde_json::json!({
        "apiVersion": format!("{group}/v1"), "kind": "ClusterRoleBinding", "metadata": meta,
        "roleRef": { "apiGroup": group, "kind": "ClusterRole", "name": name },
        "subjects": [{
            "kind": "ServiceAccount", "name": "shoal-operator", "namespace": namespace,
        }],
    });
    for (kind, plural, object) in [
        ("ClusterRole", "clusterroles", role),
        ("ClusterRoleBinding", "clusterrolebindings", binding),
    ] {
        let gvk = GroupVersionKind::gvk(group, "v1", kind);
        let resource = ApiResource::from_gvk_with_plural(&gvk, plural);
        let api: Api<DynamicObject> = Api::all_with(client.clone(), &resource);
        let object: DynamicObject = serde_json::from_value(object).unwrap();
        api.create(&PostParams::default(), &object).await.unwrap();
    }
}
