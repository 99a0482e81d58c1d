"""Rows of content that is not pinned: one client fills the cache, the upstream fails, and a client that
sends other requests comes to the other node."""

import dataclasses
import pathlib
import signal
import time
from collections.abc import Callable

import images
import packages
from bench import Bench, Case, arrived, forget, originals, run
from changes import EXPIRY_S
from lab import Cluster, Trouble

# npm's start, and 2 s for each of its three steps. It would wait 60 s for its audit.
NPM_S_MAX = 15


@dataclasses.dataclass
class OutageCase:
    """`case.client` runs in the outage."""
    case: Case
    first_client: Callable[[str, pathlib.Path], None]
    fail: Callable[[Bench], None] = Bench.stop_origins


def measure(prepare: Callable[[Bench], OutageCase], bench: Bench, result: dict[str, object]) -> None:
    outage = prepare(bench)
    case = outage.case
    cluster = Cluster(bench.lab, "cluster", "--super-nodes", "1", "--nodes", "2", "--origin", case.origin,
                      *case.flags)
    result["content"] = sum(case.originals.values())
    home = bench.new_home()
    outage.first_client(cluster.nodes[0].edge, home)
    forget(home)
    time.sleep(EXPIRY_S)
    outage.fail(bench)
    home, began = bench.new_home(), time.monotonic()
    case.client(cluster.nodes[1].edge, home)
    took = time.monotonic() - began
    if case.originals.keys() - arrived(home):
        raise Trouble("in the outage, files differ or are missing")
    if case.seconds_max and took > case.seconds_max:
        raise Trouble(f"in the outage it took {took:.1f} s, and {case.seconds_max} s at most are allowed")
    forget(home)
    result["stopped"] = f"{took:.1f} s"


def other_client(is_containerd_first: bool) -> Callable[[Bench], OutageCase]:
    """containerd resolves a tag by `HEAD` and gets the manifest by its digest; skopeo gets it by the tag."""
    def prepare(bench: Bench) -> OutageCase:
        url, parts = images.registry(bench)
        clients = [images.containerd(bench), images.skopeo]
        first, second = clients if is_containerd_first else reversed(clients)
        return OutageCase(Case(bench.proxy(url), second, originals(*parts), images.flags()), first)
    return prepare


def hang(bench: Bench) -> None:
    """The kernel still accepts connections for a stopped server."""
    for origin in bench.origins:
        origin.process.signal(signal.SIGSTOP)


def npm_with_audit(bench: Bench) -> OutageCase:
    registry, package = packages.npm_registry(bench)

    def install(edge: str, home: pathlib.Path) -> None:
        packages.put(home, "app/package.json", "{}")
        run(home, "npm", "install", "--registry", edge, "--cache", home / "cache", "--audit", "--no-fund",
            "--ignore-scripts", "--no-update-notifier", "sample", cwd=home / "app")
    case = Case(registry, install, originals(package), packages.preset("npm", "127.0.0.1"), seconds_max=NPM_S_MAX)
    return OutageCase(case, install, hang)


ROWS = {
    "outage-skopeo": ("skopeo, after containerd", other_client(is_containerd_first=True)),
    "outage-containerd": ("containerd, after skopeo", other_client(is_containerd_first=False)),
    "outage-npm": ("npm with audit, upstream hangs", npm_with_audit),
}
