"""Runs the rows and judges them; clients.sh prepares the tools."""

import argparse
import json
import pathlib
import sys
import time

import access
import azurite
import buckets
import builds
import containerd_ranges
import examples
import hub
import images
import machines
import ollama
import outages
import packages
import pins
import registries
import repositories
import stargz
import web
from bench import Bench, arrived, forget, run
from changes import EXPIRY_S
from lab import BIN, Cluster, Trouble

# Of the content's bytes may leave the origin for node 1.
SHARE_MAX = 0.01
# Of the content's bytes may leave the origin for node 0. Some clients read more than they keep.
COLD_SHARE_MAX = 1.2
# May leave the origin for a client after a prefetch: listings, challenges and probes of one byte.
PREFETCHED_BYTES_MAX = 4_096
# Rows for CI, which take a minute together.
QUICK = ("tokens", "mirror", "redirects-containerd", "hub-private", "go", "apt", "image-rights",
         "mirror-prefetch", "tokens-prefetch", "hub-prefetch", "pin-image", *examples.ROWS, *machines.ROWS)
ROWS = {**images.ROWS, **registries.ROWS, **buckets.ROWS, **hub.ROWS, **packages.ROWS,
        **repositories.ROWS, **ollama.ROWS, **azurite.ROWS, **stargz.ROWS, **containerd_ranges.ROWS,
        **access.ROWS, **pins.ROWS, **outages.ROWS, **examples.ROWS, **machines.ROWS, **web.ROWS,
        **builds.ROWS, **builds.OUTAGE_ROWS, **builds.PIN_ROWS}


def measure(case, bench, result):
    """The client by each node, with what that cost the origin."""
    cluster = Cluster(bench.lab, "cluster", "--super-nodes", "1", "--nodes", "2",
                      "--origin", case.origin, *case.flags)
    result["content"] = sum(case.originals.values())
    if case.prefetch:
        run(bench.new_home(), BIN / "shoal", "prefetch", *case.prefetch, SHOAL_ADMIN=cluster.nodes[0].admin,
            SHOAL_TOKEN=cluster.token)
    requests, sent = bench.cost()
    if case.prefetch and sent > COLD_SHARE_MAX * result["content"]:
        raise Trouble("content left the origin more than once for the prefetch")
    for number, node in enumerate(cluster.nodes):
        home = bench.new_home()
        began = time.monotonic()
        case.client(node.edge, home)
        took = round(time.monotonic() - began, 1)
        missing = len(case.originals.keys() - arrived(home))
        if missing:
            raise Trouble(f"{missing} of {len(case.originals)} files differ or are missing by "
                          f"node {number}")
        forget(home)
        if case.seconds_max:
            result["slowest_s"] = max(took, result.get("slowest_s", 0))
            if took > case.seconds_max:
                raise Trouble(f"by node {number} it took {took} s, and {case.seconds_max} s at most "
                              "are allowed")
        now_requests, now_sent = bench.cost()
        result[f"node_{number}"] = {"requests": now_requests - requests, "bytes": now_sent - sent}
        requests, sent = now_requests, now_sent
    if result["node_0"]["bytes"] > COLD_SHARE_MAX * result["content"]:
        raise Trouble("content left the origin more than once for node 0")
    most = max(result["node_0"]["bytes"], result["node_1"]["bytes"])
    if case.prefetch and most > PREFETCHED_BYTES_MAX:
        raise Trouble(f"after the prefetch, a client cost the origin {most} bytes")
    share = result["node_1"]["bytes"] / result["content"]
    if share > SHARE_MAX:
        raise Trouble(f"node 1 cost the origin {share:.0%} of the bytes")
    result.update(case.check(cluster.nodes) or {})
    run_without_upstream(case, bench, cluster.nodes[-1], result)


def run_without_upstream(case, bench, node, result):
    """The third run. Private content may still be served under a remembered permission."""
    bench.stop_origins()
    if case.public:
        time.sleep(EXPIRY_S)
    home = bench.new_home()
    began = time.monotonic()
    try:
        case.client(node.edge, home)
        if case.originals.keys() - arrived(home):
            raise Trouble("files differ or are missing")
        result["stopped"] = f"{time.monotonic() - began:.1f} s" if case.public else "remembered"
    except Trouble as trouble:
        if case.public:
            raise Trouble(f"with the upstream stopped: {trouble}") from None
        result["stopped"] = "closed"
    if case.closed and (result["stopped"] != "closed" or case.originals.keys() & arrived(home)):
        raise Trouble("private content is served while the upstream is stopped")
    forget(home)


def judge(name, folder):
    """One row with servers and a cluster of its own."""
    client, prepare = ROWS[name]
    result = {"row": name, "client": client, "verdict": "ok"}
    began = time.monotonic()
    bench = Bench(folder / name)
    try:
        if name in web.ROWS:
            result["observed"] = web.run_isolated(name, bench.folder)
        elif name in machines.ROWS:
            result["observed"] = prepare(bench)
        elif name in pins.ROWS or name in builds.PIN_ROWS:
            pins.measure(prepare, bench, result)
        elif name in outages.ROWS or name in builds.OUTAGE_ROWS:
            outages.measure(prepare, bench, result)
        else:
            measure(prepare(bench), bench, result)
    except (Trouble, OSError) as trouble:
        result["verdict"] = str(trouble)
    finally:
        bench.end()
    result["seconds"] = round(time.monotonic() - began, 1)
    return result


def line(result):
    def cost(node):
        spent = result.get(node)
        return f"{spent['requests']:>5} {spent['bytes']:>10,}" if spent else f"{'':>16}"
    verdict = result["verdict"]
    if verdict == "ok" and "slowest_s" in result:
        verdict = f"ok, {result['slowest_s']} s at most for the client"
    if verdict == "ok" and "seen_after_s" in result:
        verdict = f"ok, a change is seen after {result['seen_after_s']} s"
    if "observed" in result:
        verdict = f"ok, {result['observed']}"
    return (f"{result['row']:<20} {result['client']:<34} {result.get('content', 0):>10,} "
            f"{cost('node_0')} {cost('node_1')} {result.get('stopped', ''):>10}  "
            f"{result['seconds']:>5} s  {verdict}")


def main():
    parser = argparse.ArgumentParser(prog="clients.sh",
                                     description="Real clients, through a cluster.")
    parser.add_argument("--folder", type=pathlib.Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--json", action="store_true", help="print one JSON object per row")
    parser.add_argument("--quick", action="store_true", help="only the rows that CI runs")
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"of: {', '.join(ROWS)}")
    given = parser.parse_args()
    unknown = [name for name in given.rows if name not in ROWS]
    if unknown:
        parser.error(f"no row is called {unknown[0]}: use some of {', '.join(ROWS)}")
    if not given.json:
        print("Requests to the origin, and bytes from it, for a client of each node; then the upstream is stopped:")
        print(f"{'row':<20} {'client':<34} {'content':>10} {'node 0':>16} {'node 1':>16} "
              f"{'stopped':>10} {'time':>8}  verdict")
    failed = 0
    for name in given.rows or (QUICK if given.quick else ROWS):
        result = judge(name, given.folder)
        failed += result["verdict"] != "ok"
        print(json.dumps(result) if given.json else line(result), flush=True)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
