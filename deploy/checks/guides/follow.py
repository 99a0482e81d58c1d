#!/usr/bin/env python3
"""Runs every command of the two Helm guides as printed, and compares the output with theirs:
follow.py POD_RANGE. guides.sh starts it in a folder with the checkout's `deploy`, beside a cluster.

The values change only as the guides say: the web site gets this cluster's pod range, and the mirror
uses the web site's operator. A command that no step runs fails the check."""

import concurrent.futures
import json
import pathlib
import re
import subprocess
import sys
import time
from collections.abc import Callable

import yaml

HERE = pathlib.Path(__file__).resolve().parent
WORK = pathlib.Path.cwd()
# The guides' own commands wait for five minutes.
COMMAND_S_MAX = 330
WAIT_S_MAX = 120
MACHINES = ("node-1", "node-2")
SHOP = "https://shop.example.com"
# The proxy takes turns between the two nodes, so this many requests reach both.
REQUESTS = 4
# The plug-in prints one decimal.
ROUNDING_MIB = 0.11
BEGAN = time.monotonic()


class GuideFault(Exception):
    """A guide does not work as printed."""


def require(holds: object, fault: str) -> None:
    if not holds:
        raise GuideFault(fault)


def shell(script: str, folder: pathlib.Path = WORK) -> str:
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", script], cwd=folder, text=True, check=False,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          timeout=COMMAND_S_MAX)
    require(done.returncode == 0, f"{script.strip()}\nfailed with:\n{done.stdout}")
    return done.stdout


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_S_MAX
    while not holds():
        require(time.monotonic() < deadline, f"{what}: not within {WAIT_S_MAX} s")
        time.sleep(0.5)


class Guide:
    """A page's code blocks, by heading and language, and a folder for its reader's files."""

    def __init__(self, page: str) -> None:
        self.page, self.folder = page, WORK / page
        self.folder.mkdir()
        (self.folder / "deploy").symlink_to(WORK / "deploy")
        self.blocks: dict[tuple[str, str], list[str]] = {}
        text, heading = (HERE.parents[2] / "docs" / page).read_text(), ""
        for title, language, body in re.findall(r"^#+ ([^\n]+)|^```(\w+)[^\n]*\n(.*?)^```", text, re.M | re.S):
            heading = title or heading
            if language:
                self.blocks.setdefault((heading, language), []).append(body)
        self.not_run = {body for (_, kind), bodies in self.blocks.items() if kind == "sh" for body in bodies}

    def read(self, heading: str, language: str, index: int = 0) -> str:
        bodies = self.blocks.get((heading, language), [])
        require(index < len(bodies), f'"{heading}" has no {language} block number {index + 1}')
        return bodies[index]

    def save(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)

    def run(self, heading: str, index: int = 0) -> str:
        script = self.read(heading, "sh", index)
        self.not_run.discard(script)
        return shell(script, self.folder)

    def expect(self, output: str, heading: str, index: int, varying: str) -> None:
        """The output ends with the printed one, except where the pattern `varying` matches."""
        printed = self.read(heading, "text", index)
        actual, wanted = (re.sub(varying, "_", text).split() for text in (output, printed))
        require(actual[-len(wanted):] == wanted, f'"{heading}" shows\n{printed}but the output is\n{output}')

    def note(self, step: str) -> None:
        print(f"ok    {self.page}: {step}, at {time.monotonic() - BEGAN:.0f} s", flush=True)


def fetch_bodies(path: str, flags: str = "") -> set[str]:
    """The different bodies of a page at both nodes; an empty set if a request fails."""
    bodies = shell(f"curl -fs {flags} {f'{SHOP}{path} ' * REQUESTS} || true").split()
    return set(bodies) if len(bodies) == REQUESTS else set()


def reaches_origin(path: str, flags: str = "") -> bool:
    return len(fetch_bodies(path, flags)) == REQUESTS


def is_stored(path: str, flags: str = "") -> bool:
    first = fetch_bodies(path, flags)
    return bool(first) and fetch_bodies(path, flags) == first


def expect_purge(purge: Callable[[], object]) -> None:
    before = fetch_bodies("/")
    require(len(before) == 1, f"the page is not stored once: {before}")
    purge()
    wait_until("the page after a purge", lambda: fetch_bodies(f"/ready-{time.monotonic_ns()}"))
    after = fetch_bodies("/")
    require(after and not after & before, f"a purged page is still served: {before}, then {after}")


def follow_web_guide(guide: Guide, pod_range: str) -> None:
    shell("kubectl create namespace cdn && kubectl -n cdn create secret tls shop-tls "
          f"--cert shop.example.com.crt --key shop.example.com.key && kubectl apply -f {HERE}/shop.yaml")
    values = yaml.safe_load(guide.read("Install", "yaml").replace("10.244.0.0/16", pod_range))
    guide.save("my-values.yaml", json.dumps(values))
    guide.run("Install")
    guide.note("install")
    # The first purge for the Deployment would otherwise fall between the miss and the hit.
    guide.run("Purge after each rollout")
    wait_until("the ingress proxy", lambda: fetch_bodies("/ready"))
    guide.expect(guide.run("Check it"), "Check it", 0, r"ttl=\d+|detail=(memory|peer)")
    guide.expect(guide.run("Check it", 1), "Check it", 1, r"\d+ s old|main-\w+(; main-\w+)?")
    guide.note("check")
    expect_purge(lambda: guide.run("Purge"))
    guide.note("purge")
    expect_purge(lambda: (shell("kubectl -n cdn rollout restart deployment/shop"),
                          guide.run("Purge after each rollout")))
    guide.note("purge after a rollout")

    login = "-H 'Cookie: member=1'"
    require(reaches_origin("/no-lifetime") and is_stored("/", login), "the pitfalls do not occur")
    for heading in ("Pages have no lifetime", "Shoal does not know your login cookie"):
        values["sites"]["shop"] |= yaml.safe_load(guide.read(heading, "yaml"))["sites"]["shop"]
    guide.save("my-values.yaml", json.dumps(values))
    guide.run("Pages have no lifetime")
    wait_until("hits of a page without a lifetime", lambda: is_stored("/no-lifetime"))
    wait_until("a bypass for the login cookie", lambda: reaches_origin("/", login))
    guide.note("a lifetime and a login cookie")


def follow_mirror_guide(guide: Guide) -> None:
    wait_until("the first release", lambda: shell("kubectl -n cdn get cachesites -o name || true")
               .startswith("cachesite"))
    guide.save("my-values.yaml", guide.read("Install", "yaml") + "operator: { enabled: false }\n")
    guide.run("Install")
    guide.note("install")
    for machine in MACHINES:
        hosts = WORK / "cluster" / machine / "run/containerd/hosts.d/docker.io/hosts.toml"
        wait_until(f"the mirror's file on {machine}", hosts.exists)
        placement = json.dumps({"spec": {"nodeName": machine}})
        shell(f"kubectl run {machine} --image nginx:1.27 --overrides '{placement}' && "
              f"kubectl wait --for=condition=Ready pod/{machine} --timeout {WAIT_S_MAX}s")
    output = guide.run("Check it")
    guide.expect(output, "Check it", 0, r"(machine|node)-\d|\b[\d.]+(?![\d%])")
    layer = max(blob.stat().st_size for blob in (WORK / "hub/v2/library/nginx/blobs").iterdir())
    sent = sum(map(int, re.findall(r'"GET [^"]+" 20\d (\d+)', (WORK / "hub/access.log").read_text())))
    require(layer <= sent < 1.1 * layer, f"the registry sent {sent} bytes for a layer of {layer}")
    pulled, fetched = (float(cell) for cell in output.split()[-3:-1])
    require(max(abs(fetched - sent / 2**20), abs(pulled - 2 * layer / 2**20)) < ROUNDING_MIB,
            f"the registry sent {sent} bytes, but the output is\n{output}")
    guide.note("check")
    guide.save("pin.yaml", guide.read("Pin an image", "yaml"))
    guide.run("Pin an image")
    pods = shell("kubectl -n images get pods -l shoal.dev/role=node -o jsonpath='{.items[*].metadata.name}'")

    def count_copies() -> int:
        scrapes = (shell(f"kubectl get --raw /api/v1/namespaces/images/pods/{pod}:9400/proxy/metrics")
                   for pod in pods.split())
        pinned = re.findall(r"^shoal_pinned_bytes (\S+)", "".join(scrapes), re.M)
        return sum(float(size) >= layer for size in pinned)
    wait_until("two pinned copies", lambda: count_copies() == 2)
    guide.note("pin")


def main() -> None:
    web, mirror = Guide("kubernetes-web.md"), Guide("kubernetes-content.md")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        runs = {web: pool.submit(follow_web_guide, web, sys.argv[1]),
                mirror: pool.submit(follow_mirror_guide, mirror)}
    faults = [f"{guide.page}: {run.exception()}" for guide, run in runs.items() if run.exception()]
    if faults:
        print(shell("kubectl get pods,cacheclusters,cachepools,cachesites,cachepins -A; "
                    "kubectl get events -A --field-selector type=Warning | tail -n 20"))
    faults = faults or [f"{guide.page}: no step runs\n{body}" for guide in runs for body in guide.not_run]
    sys.exit("\n".join(f"FAULT {fault}" for fault in faults) or 0)


if __name__ == "__main__":
    main()
