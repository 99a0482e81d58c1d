#!/usr/bin/env python3
"""Soak test: checks that memory and descriptors of all members level off under an endless workload.

Starts three super-nodes and three nodes with small stores. Clients request ever new URLs, public and
private, with ever new tokens, and purge by URL, prefix and tag. Every body is verified.

A member has levelled off if its peak in the last third of the run is at most 5 % or 4 MiB of memory,
and 8 descriptors, above its earlier peak. Memory is anonymous resident memory; peaks are compared
because write buffers fill and empty in cycles. Exits with 1 if a check fails.
"""

import argparse
import hashlib
import http.client
import json
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from dataclasses import asdict, dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

MIB = 1024 * 1024
MEMORY_GROWTH_RATIO_MAX = 0.05
MEMORY_GROWTH_BYTES_MAX = 4 * MIB
DESCRIPTOR_GROWTH_MAX = 8
SAMPLES = 360
SAMPLES_PER_PROGRESS_LINE = 6
CLIENTS = 4
REQUESTS_PER_CONNECTION = 50
REQUESTS_PER_PURGE = 100
# Repeated requests go to this many of a client's newest URLs.
RECENT_URLS = 200
# By object number. Most bodies are inline, some have a file, and a few have several chunks.
BODY_BYTES = [1_000] * 12 + [20_000] * 6 + [100_000, 600_000]
PUBLIC_HOST, PRIVATE_HOST = "public.test", "private.test"
TIMEOUT_S = 30
FAILURES_KEPT_MAX = 10


def make_body(path: str) -> bytes:
    size = BODY_BYTES[int(path.rsplit("/", 1)[1]) % len(BODY_BYTES)]
    return hashlib.shake_128(path.encode()).digest(1_000) * (size // 1_000)


class Origin(BaseHTTPRequestHandler):
    """Serves /SITE/GROUP/NUMBER. Paths under /private need a token."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        match = re.fullmatch(r"/(public|private)/(\d+)/\d+", self.path)
        if not match:
            return self.respond(404, {}, b"")
        if match[1] == "private" and not self.headers.get("Authorization"):
            return self.respond(401, {"WWW-Authenticate": "Bearer"}, b"")
        body, etag = make_body(self.path), f'"{self.path}"'
        headers = {"ETag": etag, "Cache-Control": "max-age=600", "Surrogate-Key": f"group-{match[2]}"}
        if self.headers.get("If-None-Match") == etag:
            return self.respond(304, headers, b"")
        if self.headers.get("Range") == "bytes=0-0":
            return self.respond(206, headers | {"Content-Range": f"bytes 0-0/{len(body)}"}, body[:1])
        self.respond(200, headers, body)

    def respond(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.send_response(status)
        if status != 304:
            self.send_header("Content-Length", str(len(body)))
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


@dataclass
class Member:
    name: str
    pid: int
    admin: str
    memory_bytes: list[int] = field(default_factory=list)
    descriptors: list[int] = field(default_factory=list)

    def sample(self) -> None:
        match = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())
        if not match:
            raise ProcessLookupError(f"{self.name} has ended")
        self.memory_bytes.append(int(match[1]) * 1024)
        self.descriptors.append(len(os.listdir(f"/proc/{self.pid}/fd")))

    def judge(self) -> list[str]:
        problems = []
        before, last = find_peaks(self.memory_bytes)
        if last - before > max(MEMORY_GROWTH_BYTES_MAX, before * MEMORY_GROWTH_RATIO_MAX):
            problems.append(f"{self.name}: memory grew from {before / MIB:.1f} to {last / MIB:.1f} MiB")
        before, last = find_peaks(self.descriptors)
        if last - before > DESCRIPTOR_GROWTH_MAX:
            problems.append(f"{self.name}: descriptors grew from {before} to {last}")
        return problems

    def count_evictions(self) -> int:
        with urllib.request.urlopen(f"{self.admin}/metrics", timeout=TIMEOUT_S) as response:
            values = re.findall(r"(?m)^shoal_store_evictions_total\S* (\d+)", response.read().decode())
        return sum(map(int, values))


def find_peaks(samples: list[int]) -> tuple[int, int]:
    """Returns the peaks before and within the last third."""
    split = len(samples) * 2 // 3
    return max(samples[:split]), max(samples[split:])


class Load:
    """The clients, and their counts."""

    def __init__(self, facts: dict[str, Any]) -> None:
        self.nodes = facts["nodes"]
        self.control_token = Path(facts["token_file"]).read_text().strip()
        self.stopped = threading.Event()
        self.lock = threading.Lock()
        self.counts: Counter[str] = Counter(requests=0, urls=0, tokens=0, purges=0, failures=0)
        self.failures: list[str] = []

    def count(self, name: str) -> int:
        with self.lock:
            self.counts[name] += 1
            return self.counts[name]

    def fail(self, what: str) -> None:
        if self.count("failures") <= FAILURES_KEPT_MAX:
            self.failures.append(what)

    def run_client(self, seed: int, pause_s: float) -> None:
        rng = random.Random(seed)
        recent: list[str] = []
        due = time.monotonic()
        while not self.stopped.is_set():
            edge = rng.choice(self.nodes)["edge"].removeprefix("http://")
            connection = http.client.HTTPConnection(edge, timeout=TIMEOUT_S)
            token = self.count("tokens")
            for _ in range(REQUESTS_PER_CONNECTION):
                due = max(due + pause_s, time.monotonic() - 1)
                if self.stopped.wait(due - time.monotonic()):
                    break
                if not recent or rng.random() < 0.5:
                    number = self.count("urls")
                    recent.append(f"/{rng.choice(['public', 'private'])}/{number // 50}/{number}")
                    del recent[:-RECENT_URLS]
                    path = recent[-1]
                else:
                    path = rng.choice(recent)
                if rng.random() < 0.5:
                    token = self.count("tokens")
                try:
                    self.fetch(connection, path, token)
                    if self.count("requests") % REQUESTS_PER_PURGE == 0:
                        self.purge(rng, rng.choice(recent))
                except (OSError, http.client.HTTPException) as error:
                    self.fail(f"{path}: {error!r}")
                    connection.close()
            connection.close()

    def fetch(self, connection: http.client.HTTPConnection, path: str, token: int) -> None:
        private = {"Host": PRIVATE_HOST, "Authorization": f"Bearer token-{token}"}
        connection.request("GET", path, headers=private if path.startswith("/private") else {"Host": PUBLIC_HOST})
        response = connection.getresponse()
        body = response.read()
        if (response.status, body) != (200, make_body(path)):
            self.fail(f"{path}: status {response.status} with {len(body)} bytes")

    def purge(self, rng: random.Random, path: str) -> None:
        _, site, group, _ = path.split("/")
        base = f"http://{PRIVATE_HOST if site == 'private' else PUBLIC_HOST}"
        purges = [{"url": base + path}, {"prefix": f"{base}/{site}/{group}/"}, {"site": site, "tag": f"group-{group}"}]
        request = urllib.request.Request(
            rng.choice(self.nodes)["admin"] + "/v1/purge",
            json.dumps({"purges": [rng.choice(purges)]}).encode(),
            {"Authorization": f"Bearer {self.control_token}"},
        )
        urllib.request.urlopen(request, timeout=TIMEOUT_S).close()
        self.count("purges")


def add_sites(shoal: str, facts: dict[str, Any]) -> None:
    control = ["--admin", facts["nodes"][0]["admin"], "--token-file", facts["token_file"]]
    private = ["access=origin", "rights={ remember_s = 60 }"]
    for name, host, more in [("public", PUBLIC_HOST, []), ("private", PRIVATE_HOST, private)]:
        settings = [f'hosts=["{host}"]', f"origin={facts['origin']}", *more]
        subprocess.run([shoal, "site", "set", *control, name, *settings], check=True, stdout=subprocess.DEVNULL)


def sample_members(members: list[Member], load: Load, duration_s: float) -> None:
    started = time.monotonic()
    for number in range(1, SAMPLES + 1):
        time.sleep(max(0, started + duration_s * number / SAMPLES - time.monotonic()))
        for member in members:
            member.sample()
        if number % SAMPLES_PER_PROGRESS_LINE == 0:
            usage = "  ".join(f"{it.name} {it.memory_bytes[-1] / MIB:.1f}/{it.descriptors[-1]}" for it in members)
            print(
                f"{(time.monotonic() - started) / 60:4.1f} of {duration_s / 60:g} min, {load.counts['requests']} "
                f"requests, {load.counts['failures']} failed; MiB/descriptors: {usage}",
                file=sys.stderr,
            )


def soak(options: argparse.Namespace, facts: dict[str, Any]) -> dict[str, Any]:
    add_sites(options.shoal, facts)
    supers, nodes = ([Member(it["name"], it["pid"], it["admin"]) for it in facts[role]] for role in ("super_nodes", "nodes"))
    members, load = supers + nodes, Load(facts)
    clients = [threading.Thread(target=load.run_client, args=(seed, CLIENTS / options.rate)) for seed in range(CLIENTS)]
    for client in clients:
        client.start()
    try:
        sample_members(members, load, options.minutes * 60)
    finally:
        load.stopped.set()
        for client in clients:
            client.join()
    counts = dict(load.counts, evictions=sum(node.count_evictions() for node in nodes))
    problems = load.failures + [problem for member in members for problem in member.judge()]
    problems += [f"the run had no {name}" for name in ("evictions", "purges") if not counts[name]]
    return {
        "passed": not problems,
        "problems": problems,
        "minutes": options.minutes,
        "counts": counts,
        "members": [asdict(member) for member in members],
    }


def run_cluster(options: argparse.Namespace, folder: Path) -> dict[str, Any]:
    origin = ThreadingHTTPServer(("127.0.0.1", 0), Origin)
    threading.Thread(target=origin.serve_forever, daemon=True).start()
    flags = ["--json", "--store-budget=16MiB", "--store-memory=4MiB", f"--base-port={options.base_port}"]
    flags += [f"--data-dir={folder}/cluster", f"--origin=http://127.0.0.1:{origin.server_port}"]
    log = folder / "up.log"
    with log.open("w") as errors, subprocess.Popen([options.shoal, "up", *flags], stdout=subprocess.PIPE, stderr=errors) as up:
        try:
            line = up.stdout.readline() if up.stdout else b""
            if not line:
                raise ChildProcessError(f"shoal up did not start: {log.read_text()}")
            return soak(options, json.loads(line))
        finally:
            up.terminate()


def print_report(report: dict[str, Any]) -> None:
    print(", ".join(f"{count} {name}" for name, count in report["counts"].items()))
    print("peaks before and within the last third:")
    for member in report["members"]:
        memory, descriptors = find_peaks(member["memory_bytes"]), find_peaks(member["descriptors"])
        print(f"  {member['name']:8} {memory[0] / MIB:6.1f} {memory[1] / MIB:6.1f} MiB {descriptors[0]:4} {descriptors[1]:4} descriptors")
    print("\n".join(f"FAILED: {problem}" for problem in report["problems"]) or "passed")


def parse_positive(text: str) -> float:
    if not 0 < float(text) < 1e6:
        raise argparse.ArgumentTypeError(f"{text} is out of range: expected a number above 0 and below a million")
    return float(text)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    target = os.environ.get("CARGO_TARGET_DIR", "target")
    parser.add_argument("--shoal", default=f"{target}/debug/shoal", help="the program to test (%(default)s)")
    parser.add_argument("--minutes", type=parse_positive, default=60, help="duration; short runs do not level off (60)")
    parser.add_argument("--rate", type=parse_positive, default=30, help="requests per second (30)")
    parser.add_argument("--base-port", type=int, default=18080, help="first port of the cluster (18080)")
    parser.add_argument("--json", action="store_true", help="print the verdict and all samples as JSON")
    options = parser.parse_args()
    # Stops the cluster and removes its data, like Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="shoal-soak-") as folder:
            report = run_cluster(options, Path(folder))
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"soak.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    if options.json:
        print(json.dumps(report))
    else:
        print_report(report)
    return 0 if report["passed"] else 1


if __name__ == "__main__":
    sys.exit(main())
