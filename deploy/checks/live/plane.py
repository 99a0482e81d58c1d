"""A real control plane and the operator's own binary: etcd, API server and controller manager as
operator/tests/control-plane builds them, all on loopback. There are no machines: pods stay Pending,
so that steps wait."""

import contextlib
import json
import os
import ssl
import subprocess
import urllib.request

from lab import BIN, ROOT, Process, Trouble, eventually, fetch, free_port

# Who may do everything.
ADMIN = "checks-may-do-everything"
MANIFEST = ROOT / "deploy/manifests/operator-namespaced/operator.yaml"
CLUSTER = {
    "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheCluster", "metadata": {"name": "demo"},
    "spec": {"image": {"repository": "registry.example.com/shoal", "tag": "1"},
             "superNodes": {"replicas": 3}},
}
POOL = {
    "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool", "metadata": {"name": "edge"},
    "spec": {"clusterRef": {"name": "demo"}, "replicas": 3},
}
WORKLOAD = {
    "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"},
    "spec": {"containers": [{"name": "app", "image": "registry.example.com/app:1"}]},
}
# Nobody can read it: a definition of another time let it in.
UNREADABLE = {**POOL, "metadata": {"name": "bad"},
              "spec": {"clusterRef": {"name": "demo"}, "replicas": "many"}}
OPEN = {"spec": {"versions": [{
    "name": "v1alpha1", "served": True, "storage": True,
    "subresources": {"status": {}},
    "schema": {"openAPIV3Schema": {
        "type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}


class Plane:
    """The control plane."""

    def __init__(self, lab, api_flags=(), controller_flags=()):
        self.lab, self.folder = lab, lab.folder / "plane"
        self.folder.mkdir()
        built = subprocess.run([ROOT / "operator/tests/control-plane/build.sh"],
                               stdout=subprocess.PIPE, check=True, text=True)
        self.bin = built.stdout.strip()
        key = self.folder / "accounts.key"
        subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True,
                       stderr=subprocess.DEVNULL)
        (self.folder / "tokens.csv").write_text(f'{ADMIN},admin,admin,"system:masters"\n')
        client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self.run("etcd", "--name=test", "--unsafe-no-fsync", "--log-level=error",
                 f"--data-dir={self.folder / 'etcd'}", f"--listen-client-urls={client}",
                 f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}",
                 f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=test={peer}")
        self.server = f"https://127.0.0.1:{free_port()}"
        self.api = self.run(
            "kube-apiserver", f"--etcd-servers={client}", f"--cert-dir={self.folder / 'api'}",
            "--bind-address=127.0.0.1", f"--secure-port={self.server.rsplit(':', 1)[1]}",
            "--service-cluster-ip-range=10.96.0.0/16", "--authorization-mode=RBAC",
            f"--token-auth-file={self.folder / 'tokens.csv'}", "--allow-privileged=true",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            *api_flags)
        self.admin = self.kubeconfig("admin", ADMIN)
        eventually("the API server", lambda: "ok" in self.kubectl("get", "--raw", "/readyz"))
        self.run("kube-controller-manager", f"--kubeconfig={self.admin}", "--leader-elect=false",
                 "--bind-address=127.0.0.1", f"--secure-port={free_port()}",
                 "--use-service-account-credentials=true",
                 f"--root-ca-file={self.folder / 'api/apiserver.crt'}",
                 f"--service-account-private-key-file={key}", *controller_flags)

    def run(self, program, *arguments):
        process = Process([f"{self.bin}/{program}", *arguments], self.folder / f"{program}.log",
                          stdout=subprocess.DEVNULL)
        self.lab.started.append(process)
        return process

    def kubeconfig(self, name, token):
        path = self.folder / f"{name}.kubeconfig"
        path.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "it",
            "clusters": [{"name": "it", "cluster": {
                "server": self.server,
                "certificate-authority": str(self.folder / "api/apiserver.crt")}}],
            "users": [{"name": "it", "user": {"token": token}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}]}))
        return path

    def kubectl(self, *arguments, text=None):
        """What it prints; nothing where it fails."""
        if isinstance(text, dict):
            text = json.dumps(text)
        done = subprocess.run([f"{self.bin}/kubectl", f"--kubeconfig={self.admin}", *arguments],
                              input=text, capture_output=True, text=True, timeout=120, check=False)
        self.said = done.stderr
        return done.stdout if done.returncode == 0 else ""

    def define(self):
        if not self.kubectl("apply", "--server-side", "--force-conflicts", "-f",
                            str(ROOT / "deploy/crds")):
            raise Trouble(f"the definitions: {self.said}")
        for kind in ("cacheclusters", "cachepools"):
            eventually(kind, lambda k=kind: self.kubectl("wait", "--for=condition=Established",
                                                         f"crd/{k}.shoal.dev", "--timeout=30s"))

    def make(self, space, *objects):
        for one in objects:
            eventually(f"{one['kind']} in {space}", lambda one=one: self.kubectl(
                "apply", "--server-side", "--validate=false", "-n", space, "-f", "-", text=one))

    def rights(self, space, without=""):
        """A namespace with the operator's account, with exactly the rights of the manifests but for
        what `without` names; its token."""
        self.kubectl("create", "namespace", space)
        text = MANIFEST.read_text().replace("namespace: shoal\n", f"namespace: {space}\n")
        wanted = [document for document in text.split("\n---\n")
                  if any(f"\nkind: {kind}\n" in f"\n{document}" for kind in
                         ("ServiceAccount", "Role", "RoleBinding"))]
        text = "\n---\n".join(wanted)
        if without:
            cut = text.replace(f", {without}]", "]")
            if cut == text:
                raise Trouble(f"{MANIFEST} names no {without}")
            text = cut
        if not self.kubectl("apply", "--server-side", "-f", "-", text=text):
            raise Trouble(f"the rights: {self.said}")
        return eventually("a token", lambda: self.kubectl(
            "create", "token", "shoal-operator", "-n", space).strip())

    def operator(self, space, token, *flags):
        port = free_port()
        kubeconfig = self.kubeconfig(f"operator-{space}", token)
        environment = {**os.environ, "KUBECONFIG": str(kubeconfig)}
        process = Process(
            [BIN / "shoal-operator", "run", "--namespaces", space, "--lease-namespace", space,
             "--identity", space, "--listen", f"127.0.0.1:{port}", *flags],
            self.lab.folder / f"operator-{space}.log", env=environment)
        self.lab.started.append(process)
        url = f"http://127.0.0.1:{port}"
        eventually("the operator", lambda: fetch(f"{url}/livez", 2)[0] == 200)
        self.lab.scrape("", f"operator-{space}", url)
        return process

    def quarrel(self, space):
        """Somebody deletes what the operator made."""
        trust = ssl.create_default_context(cafile=str(self.folder / "api/apiserver.crt"))
        headers = {"Authorization": f"Bearer {ADMIN}"}
        core, policy = "/api/v1", "/apis/policy/v1"
        for path in (f"{core}/namespaces/{space}/services/demo",
                     f"{core}/namespaces/{space}/services/demo-super",
                     f"{core}/namespaces/{space}/configmaps",
                     f"{core}/namespaces/{space}/secrets",
                     f"{policy}/namespaces/{space}/poddisruptionbudgets",
                     f"{core}/namespaces/{space}/pods?gracePeriodSeconds=0"):
            request = urllib.request.Request(self.server + path, headers=headers, method="DELETE")
            with contextlib.suppress(OSError):
                urllib.request.urlopen(request, timeout=10, context=trust).close()
