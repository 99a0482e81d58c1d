"""A row with what a pool's registryMirror runs on each machine: a node, `shoal registry-mirror`, and a
runtime that reads its files."""

import os
import pathlib
import tempfile

from bench import Bench, run
from images import flags, registry, write_containerd
from lab import BIN, ROOT, Cluster, Member, Trouble, eventually, fetch
from tokens import IMAGE

# No server has this name. Only the site knows where the registry is.
BY_PATTERN = "one.registries.localhost"
MESSAGE = "not on these machines"
# Stands in for kubectl and the API server's proxy. The apiserver tests run the plug-in's queries.
KUBECTL = """#!/bin/sh
case "$2" in
cachepools) echo mirror ;;
cachepool) echo False ;;
pods) echo a 0 machine-0; echo a 1 machine-1 ;;
*) case "$3" in */pods/0:*) curl --silent {}/metrics ;; *) curl --silent {}/metrics ;; esac ;;
esac
"""


class Machine:
    """The runtime's folder that `shoal registry-mirror` fills for one node."""

    def __init__(self, bench: Bench, node: Member, *arguments: str) -> None:
        self.bench, self.folder = bench, bench.new_folder("hosts")
        own = bench.new_folder("sidecar")
        port = node.edge.rsplit(":", 1)[1]
        self.sidecar = bench.start(
            [BIN / "shoal", "registry-mirror", "--pool", "a/mirror", "--admin", node.admin, "--port", port,
             "--hosts-dir", self.folder, "--report", own / "report", *arguments], own / "log")
        eventually("the runtime's files", self.list_files, every=0.05)

    def list_files(self) -> list[pathlib.Path]:
        return [*self.folder.glob("*/hosts.toml"), *self.folder.glob("*.conf")]

    def pull(self, name: str) -> None:
        """Pulls with a new containerd, or with the library of CRI-O."""
        home = self.bench.new_home()
        for file in self.folder.glob("*.conf"):
            run(home, "skopeo", "--registries-conf", file, "copy", "--insecure-policy", "--src-tls-verify=false",
                f"docker://{name}/{IMAGE}:1", f"dir:{home / 'image'}")
            return
        # A socket's path has 107 characters at most.
        with tempfile.TemporaryDirectory(prefix="shoal-") as short:
            socket = pathlib.Path(short) / "sock"
            write_containerd(home, socket)
            daemon = self.bench.start(["containerd", "--config", home / "containerd.toml"], home / "daemon.log")
            try:
                eventually("containerd", socket.exists, every=0.05)
                run(home, "ctr", "--address", socket, "content", "fetch", "--plain-http", "--hosts-dir",
                    self.folder, f"{name}/{IMAGE}:1")
            finally:
                daemon.end()

    def expect_denial(self, name: str) -> None:
        try:
            self.pull(name)
        except Trouble as trouble:
            if MESSAGE not in str(trouble):
                raise
        else:
            raise Trouble("a denied image was pulled without a fallback")


def read_savings(bench: Bench, nodes: list[Member]) -> str:
    """The share that `kubectl shoal mirror` shows as saved."""
    home = bench.new_home()
    (home / "kubectl").write_text(KUBECTL.format(*(node.admin for node in nodes)))
    (home / "kubectl").chmod(0o755)
    run(home, ROOT / "deploy/kubectl-shoal", "mirror", PATH=f"{home}:{os.environ['PATH']}")
    return (home / "client.log").read_text().split()[-1]


def pull_on_machines(bench: Bench) -> str:
    url, _ = registry(bench)
    origin = bench.proxy(url)
    # Two more names of the same registry, which the runtime can also reach directly.
    denied, unlisted = origin.removeprefix("http://"), url.removeprefix("http://")
    rule = f'{{prefix = "/v2/{denied.replace(":", "__")}/", deny = true, message = "{MESSAGE}"}}'
    site = flags(f'registries=["*.registries.localhost={bench.proxy(url)}", "{denied}={origin}"]',
                 f"path=[{rule}]")
    cluster = Cluster(bench.lab, "cluster", "--super-nodes", "1", "--nodes", "2", "--origin", origin,
                      "--host", "127.0.0.1", *site)
    first = cluster.nodes[0]
    if fetch(f"{first.admin}/readyz?mirror=other.test")[0] != 503:
        raise Trouble("a node is ready as a mirror for a host without a site")

    machines = [Machine(bench, node, "--registry", "*.registries.localhost") for node in cluster.nodes]
    for machine in machines:
        machine.pull(BY_PATTERN)
    saved = read_savings(bench, cluster.nodes)
    if saved != "50%":
        raise Trouble(f"after two pulls of one image, the plug-in shows {saved} as saved")
    machines[0].pull(unlisted)

    for runtime in ((), ("--cri-o",)):
        Machine(bench, first, *runtime, "--registry", denied).pull(denied)
        strict = Machine(bench, first, *runtime, "--registry", denied, "--registry", BY_PATTERN, "--no-fallback")
        strict.expect_denial(denied)
        strict.pull(BY_PATTERN)
        strict.sidecar.end()
        if strict.list_files():
            raise Trouble("files without a fallback outlive their process")
    return f"{saved} saved on two machines; a denial holds only without a fallback"


ROWS = {"machines": ("containerd and skopeo, by the sidecar", pull_on_machines)}
