"""A row with what a pool's registryMirror runs on each machine: a node, `shoal registry-mirror`, and a
runtime that reads its files."""

import os
import pathlib
import tempfile

from bench import Bench, run
from images import flags, registry, write_containerd
from lab import BIN, ROOT, Cluster, Member, Trouble, eventually
from tokens import IMAGE

# Stands in for kubectl and the API server's proxy.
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
        bench.start(
            [BIN / "shoal", "registry-mirror", "--pool", "a/mirror", "--admin", node.admin, "--port", port,
             "--hosts-dir", self.folder, "--report", own / "report", *arguments], own / "log")
        eventually("the runtime's files", self.list_files, every=0.05)

    def list_files(self) -> list[pathlib.Path]:
        return list(self.folder.glob("*/hosts.toml"))

    def pull(self, name: str) -> None:
        """Pulls with a new containerd."""
        home = self.bench.new_home()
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
    name = origin.removeprefix("http://")
    cluster = Cluster(bench.lab, "cluster", "--super-nodes", "1", "--nodes", "2", "--origin", origin,
                      *flags(f'registries=["{name}={origin}"]'))
    for node in cluster.nodes:
        Machine(bench, node, "--registry", name).pull(name)
    saved = read_savings(bench, cluster.nodes)
    if saved != "50%":
        raise Trouble(f"after two pulls of one image, the plug-in shows {saved} as saved")
    return f"{saved} saved on two machines"


ROWS = {"machines": ("containerd, by the sidecar", pull_on_machines)}
