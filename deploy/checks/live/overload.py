"""Overload at little cost to the machine: a node with a small CPU limit, and a crowd of clients."""

import contextlib
import os
import pathlib
from collections.abc import Iterator

from lab import BIN, Member, Process, Trouble, eventually
from stage import LONGEST_S, Stage

CGROUPS = pathlib.Path("/sys/fs/cgroup")
# The period of the quota, as the kubelet sets it.
PERIOD_US = 100_000
# With less, the node no longer answers scrapes in time.
STARVED_CORES = 0.1
# Each client waits for its response. A faster build or machine needs more of them to fall behind.
CROWD_CLIENTS = 600
CROWDS_MAX = 5
CLIENT_PATIENCE_S = 5
# A node that is behind begins to refuse after about eight seconds.
REFUSAL_S_MAX = 20


@contextlib.contextmanager
def limit_cpu(member: Member, cores: float) -> Iterator[None]:
    """Moves a running member into a cgroup of version 1 or 2 with a CPU quota, and back."""
    pid = member.own.child.pid if member.own else member.pid
    is_unified = (CGROUPS / "cgroup.controllers").exists()
    root = CGROUPS if is_unified else CGROUPS / "cpu"
    lines = (line.split(":", 2) for line in pathlib.Path(f"/proc/{pid}/cgroup").read_text().split())
    former = next(path for _, names, path in lines if is_unified or "cpu" in names.split(","))
    group = root / f"shoal-live-{os.getpid()}"
    try:
        if is_unified:
            (root / "cgroup.subtree_control").write_text("+cpu")
        group.mkdir()
    except OSError as error:
        raise Trouble(f"no CPU limit: {error}; run as root, outside a container") from error
    try:
        quota = group / ("cpu.max" if is_unified else "cpu.cfs_quota_us")
        quota.write_text(str(round(cores * PERIOD_US)))
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            (root / former.lstrip("/") / "cgroup.procs").write_text(str(pid))
        group.rmdir()


def start_crowd(stage: Stage, node: Member, name: str) -> Process:
    return Process(
        [BIN / "shoal-loadtest", "run", "--edge", node.edge, "--closed", CROWD_CLIENTS,
         "--prefix", name, "--objects", 1_000_000, "--popularity", "scan", "--sizes", "4KiB:1",
         "--timeout", f"{CLIENT_PATIENCE_S}s", "--duration", f"{LONGEST_S}s"],
        stage.lab.folder / f"{name}.log")


@contextlib.contextmanager
def starved_node(stage: Stage) -> Iterator[None]:
    """A node with a tenth of a core gets more clients with misses, until it refuses some."""
    node = stage.demo.nodes[0]

    def count_refusals() -> float:
        return node.figure("shoal_overload_refusals_total") or 0
    before = count_refusals()
    with limit_cpu(node, STARVED_CORES), contextlib.ExitStack() as crowds:
        for number in range(CROWDS_MAX):
            crowds.callback(start_crowd(stage, node, f"flood-{number}").end)
            with contextlib.suppress(Trouble):
                eventually("a refusal", lambda: count_refusals() > before, REFUSAL_S_MAX, every=2)
                break
        yield
