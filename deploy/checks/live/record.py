#!/usr/bin/env python3
"""Records what Prometheus sees of one cluster that is healthy, then overloaded, and then has a failing
origin: record.py FOLDER. deploy/checks/preview draws the dashboards from that folder.

Fails if a situation does not fire its alerts, or if the healthy cluster fires any. Lists the queries
that stay empty or zero; the faults of `make live` reach those."""

import contextlib
import pathlib
import signal
import sys
import time
from collections.abc import Iterator

from beside import again_and_again, many
from lab import BIN, Cluster, Process, Trouble, eventually, fetch, free_port
from overload import starved_node
from panels import judge, panels, write_situations
from plane import CLUSTER, POOL, Plane
from stage import LONGEST_S, Stage

WARM_S = 40
HEALTHY_S = 180
FAULT_S = 90
RECOVERY_S = 45
SHOP = "shop.example.com"
# Requests per second, objects and their sizes. The downloads fill the stores.
LOADS = {"shop": (40, 300, "4KiB:60,64KiB:40"), "downloads": (8, 150, "256KiB:50,1MiB:50")}
# The pods of the operator's cluster never start, since its control plane has no machines.
ALWAYS_FIRING = {"ShoalStepsWaiting"}


def start_site(stage: Stage, name: str) -> Process:
    """Adds a site with an origin of its own and a steady load. Returns the origin."""
    demo, listen, host = stage.demo, f"127.0.0.1:{free_port()}", f"{name}.example.com"
    origin = Process([BIN / "shoal-loadtest", "origin", "--listen", listen],
                     stage.lab.folder / f"{name}-origin.log")
    stage.lab.started.append(origin)
    eventually("an origin", lambda: fetch(f"http://{listen}/o/10/there", 2)[0] == 200)
    site = {"hosts": [host], "origin": f"http://{listen}"}
    status, answer = demo.control(demo.nodes[0], f"/v1/sites/{name}", site, method="PUT")
    if status != 200:
        raise Trouble(f"the site {name} was refused: {answer}")
    rate, objects, sizes = LOADS[name]
    load = ["--host", host, "--prefix", name, "--objects", objects, "--sizes", sizes]
    demo.load(*load, "--popularity", "scan", "--rate", objects // 10, "--duration", "10s")
    demo.load(*load, "--rate", rate, "--duration", f"{LONGEST_S}s")
    return origin


@contextlib.contextmanager
def shoppers(stage: Stage) -> Iterator[None]:
    """Requests that need the shop's origin: carts, and pages with a short lifetime."""
    def visit(turn: int) -> None:
        edge = stage.demo.nodes[turn % 3].edge
        fetch(f"{edge}/o/9000/cart?cc=no-store&delay-ms=40", 10, {"Host": SHOP})
        fetch(f"{edge}/o/30000/page-{turn % 5}?cc=max-age=10,stale-if-error=600", 10, {"Host": SHOP})
    with again_and_again(visit, every=0.3):
        yield


def start(stage: Stage) -> Process:
    """Starts the operator, and a cluster with two sites and a pin. Returns the shop's origin."""
    plane = Plane(stage.lab)
    plane.define()
    plane.operator("team", plane.rights("team"))
    plane.make("team", CLUSTER, POOL)
    demo = stage.demo = Cluster(stage.lab, "cdn", "--demo-origin", "--store-memory", "8MiB",
                                "--store-budget", "64MiB")
    pinned = f"{demo.nodes[0].edge}/o/4000000/pinned"
    many([pinned])
    demo.control(demo.nodes[0], "/v1/pins", {"name": pinned, "id": "release", "copies": 2})
    start_site(stage, "downloads")
    return start_site(stage, "shop")


def observe(stage: Stage, name: str, seconds: int, alerts: set[str]) -> float:
    """Lets a situation last, checks its alerts, and returns the time of its end."""
    print(f"{name}: {seconds} s", flush=True)
    time.sleep(seconds)
    firing = stage.firing() - ALWAYS_FIRING
    print(f"{name}: fires {', '.join(sorted(firing)) or 'nothing'}", flush=True)
    if alerts - firing or (firing and not alerts):
        raise Trouble(f"{name} should fire {', '.join(sorted(alerts)) or 'nothing'}")
    return time.time()


def record(stage: Stage) -> None:
    shop_origin = start(stage)
    ends = {}
    with shoppers(stage):
        time.sleep(WARM_S)
        began = time.time()
        ends["healthy"] = observe(stage, "healthy", HEALTHY_S, set())
        with starved_node(stage):
            ends["overload"] = observe(stage, "overload", FAULT_S, {"ShoalOverloaded"})
        time.sleep(RECOVERY_S)
        shop_origin.kill()
        ends["failing-origin"] = observe(stage, "failing origin", FAULT_S, {"ShoalOriginFailing"})
    write_situations(stage, began, ends)
    unreached, asked = judge(list(panels(stage)))
    print(f"{asked - len(unreached)} of {asked} queries have data other than zero. The others:")
    for problem in unreached:
        print("  " + ": ".join(problem.split(": ")[:4])[:110])


def main() -> None:
    folder = pathlib.Path(sys.argv[1]).resolve()
    folder.mkdir(parents=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    stage = Stage(folder)
    try:
        record(stage)
    except Trouble as trouble:
        sys.exit(f"record.py: {trouble}; the logs are in {folder}")
    finally:
        stage.lab.end()


if __name__ == "__main__":
    main()
