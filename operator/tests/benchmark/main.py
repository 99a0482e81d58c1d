#!/usr/bin/env python3
"""Measures the operator with a `perMachine` pool on many machines: `make operator-bench`.

etcd, the API server, the DaemonSet controller and the garbage collector are real. The scheduler, the
kubelets and the members are simulated. The operator has the permissions of the manifests, and the API
server's audit log counts its requests. For each size, the phases are:

  install   from creating the pool until it is Ready
  pin       with --images: from creating their pods until all are pinned, and 90 s more
  idle      nothing changes but the machines' status
  join      one more machine, until its pod exists
  roll      from changing the pool's image until it is Ready, with maxUnavailable: 10%
  restart   a new operator, until it has reconciled the pool

Progress goes to standard error. Exits with 1 if the operator exceeds the chart's memory limit, stops a
node that has not drained, or takes more nodes out of service than it may.
"""

import argparse
import asyncio
import json
import math
import os
import re
import resource
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "deploy/checks/live"))

from api import ApiClient  # noqa: E402 # these need the path above
from images import APPS, PODS_PER_IMAGE, create_pods, render_roles  # noqa: E402
from lab import BIN, ROOT, Lab, Process, Trouble, fetch, free_port  # noqa: E402
from machines import NAMESPACE, Machines  # noqa: E402
from plane import CLUSTER, POOL, Plane  # noqa: E402

MIB = 1024 * 1024
UNAVAILABLE_PERCENT = 10
IMAGES_MAX = 2000
POLL_S, PROGRESS_S = 0.2, 15
# A phase fails if nothing has changed for this long.
STALL_S = 600
# The operator polls a new pin until it has listed all pins again, which takes up to this long.
PINS_LISTED_S = 90
POOL_PATH = f"/apis/shoal.dev/v1alpha1/namespaces/{NAMESPACE}/cachepools/{POOL['metadata']['name']}"
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1", "kind": "Policy",
    "omitStages": ["ResponseStarted", "ResponseComplete"],
    "rules": [{"level": "Metadata", "users": ["system:serviceaccount:shoal-system:shoal-operator"]}],
}
CONTROLLER_FLAGS = ("--controllers=daemonset,garbagecollector", "--kube-api-qps=100",
                    "--kube-api-burst=200")
# The control plane trades memory for CPU time, and etcd has room for all revisions of a roll.
PLANE_ENVIRONMENT = {"GOGC": "300", "GOMEMLIMIT": "4GiB", "ETCD_QUOTA_BACKEND_BYTES": str(8 << 30)}


def log(text):
    print(text, file=sys.stderr, flush=True)


def read_memory_mib(process, field):
    status = Path(f"/proc/{process.child.pid}/status").read_text()
    return round(int(re.search(rf"{field}:\s+(\d+) kB", status)[1]) * 1024 / MIB)


def read_cpu_s(process):
    fields = Path(f"/proc/{process.child.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def read_memory_limit_mib():
    values = (ROOT / "deploy/helm/shoal/values.yaml").read_text()
    return int(re.search(r"\noperator:\n.*?limits:\s+memory: (\d+)Mi", values, re.DOTALL)[1])


class Benchmark:
    """One size, on its own control plane."""

    def __init__(self, options, size, lab):
        self.options, self.size, self.lab = options, size, lab
        self.audit_log, policy = lab.folder / "audit.log", lab.folder / "audit.json"
        policy.write_text(json.dumps(AUDIT_POLICY))
        api_flags = (f"--audit-policy-file={policy}", f"--audit-log-path={self.audit_log}",
                     "--audit-log-maxsize=10000", "--disable-admission-plugins=TaintNodesByCondition")
        self.plane = Plane(lab, api_flags, CONTROLLER_FLAGS)
        self.plane.define()
        for name in ("namespace", "operator"):
            self.kubectl("apply", "--server-side", "-f", ROOT / f"deploy/manifests/operator/{name}.yaml")
        self.kubectl("create", "namespace", NAMESPACE)
        if options.images:
            self.kubectl("create", "namespace", APPS)
            (lab.folder / "roles.yaml").write_text(render_roles())
            self.kubectl("apply", "--server-side", "--force-conflicts", "-f", lab.folder / "roles.yaml")
        token = self.kubectl("create", "token", "shoal-operator", "-n", "shoal-system", "--duration=24h")
        self.kubeconfig = self.plane.kubeconfig("operator", token.strip())
        self.api, self.admin_port, self.metrics_port = ApiClient(self.plane), free_port(), free_port()
        self.machines = self.operator = None
        self.phases, self.unavailable_max = {}, 0

    def kubectl(self, *arguments):
        output = self.plane.kubectl(*arguments)
        if not output:
            raise Trouble(f"kubectl {arguments[0]}: {self.plane.said}")
        return output

    def start_operator(self):
        self.operator = Process(
            [self.options.operator, "run", "--lease-namespace=shoal-system",
             f"--listen=127.0.0.1:{self.metrics_port}", f"--admin-port={self.admin_port}",
             *([f"--pin-namespaces={APPS}"] if self.options.images else [])],
            self.lab.folder / "operator.log", env={**os.environ, "KUBECONFIG": str(self.kubeconfig)})
        self.lab.started.append(self.operator)

    async def wait(self, what, check):
        """Polls `check`, which returns whether it is done and a text for the progress line."""
        begun = logged = changed = time.monotonic()
        last = None
        while True:
            if not self.operator.runs():
                raise Trouble(f"the operator ended:\n{self.operator.tail()}")
            done, state = await check()
            now = time.monotonic()
            if done:
                return
            if state != last:
                last, changed = state, now
            if now - changed > STALL_S:
                raise Trouble(f"{what}: no progress for {STALL_S} s: {state}")
            if now - logged >= PROGRESS_S:
                logged = now
                log(f"{self.size} machines, {what}, {now - begun:.0f} s: {state}; "
                    f"operator {read_memory_mib(self.operator, 'VmRSS')} MiB")
            await asyncio.sleep(POLL_S)

    async def check_pool(self, version):
        serving, count = self.machines.count_serving(version), self.machines.count
        if serving < count:
            return False, f"{serving} of {count} nodes run {version}"
        pool = await self.api.get(POOL_PATH)
        status = pool.get("status", {})
        ready = next((one for one in status.get("conditions", []) if one["type"] == "Ready"), {})
        is_current = ready.get("observedGeneration") == pool["metadata"]["generation"]
        return (is_current and ready["status"] == "True" and status["readyReplicas"] == count,
                ready.get("message"))

    async def measure(self, phase):
        """Runs a phase, and records its time, the operator's requests, and the resources used."""
        offset, calls = self.audit_log.stat().st_size, self.machines.admin_calls
        cpu_before = {process: read_cpu_s(process) for process in self.lab.started if process.runs()}
        begun, own_before = time.monotonic(), time.process_time()
        await phase()
        seconds = time.monotonic() - begun
        cpu = {process: read_cpu_s(process) - cpu_before.get(process, 0)
               for process in self.lab.started if process.runs()}
        requests = Counter()
        with self.audit_log.open() as lines:
            lines.seek(offset)
            for event in (json.loads(line) for line in lines if line.endswith("\n")):
                requests[f"{event['verb']} {event.get('objectRef', {}).get('resource', 'other')}"] += 1
        result = self.phases[phase.__name__] = {
            "seconds": round(seconds, 1),
            "api_requests": requests.total(),
            "api_requests_per_minute": round(requests.total() * 60 / seconds),
            "api_requests_by_kind": dict(requests.most_common()),
            "admin_calls": self.machines.admin_calls - calls,
            "memory_mib": read_memory_mib(self.operator, "VmRSS"),
            "memory_peak_mib": read_memory_mib(self.operator, "VmHWM"),
            "cpu_seconds": {**{process.log.stem: round(used, 1) for process, used in cpu.items()},
                            "simulation": round(time.process_time() - own_before, 1)},
        }
        log(f"{self.size} machines, {phase.__name__}: {json.dumps(result)}")

    async def install(self):
        spec = {"clusterRef": POOL["spec"]["clusterRef"], "perMachine": True,
                "updateStrategy": {"maxUnavailable": f"{UNAVAILABLE_PERCENT}%"}}
        await self.api.send("POST", POOL_PATH.rsplit("/", 1)[0], {**POOL, "spec": spec})
        await self.wait("install", lambda: self.check_pool("1"))

    async def pin(self):
        async def check():
            count = len(self.machines.pins)
            return count == self.options.images, f"{count} images are pinned"

        await create_pods(self.api, self.options.images)
        path = f"/apis/shoal.dev/v1alpha1/namespaces/{NAMESPACE}/cacheclusters/demo"
        await self.api.send("PATCH", path, {"spec": {"pinImages": {"namespaceSelector": {}}}})
        await self.wait("pin", check)
        await asyncio.sleep(PINS_LISTED_S)

    async def idle(self):
        status_reports = self.machines.tasks.create_task(self.machines.report_status())
        await asyncio.sleep(self.options.idle_seconds)
        status_reports.cancel()

    async def join(self):
        async def check():
            return len(self.machines.members) > before, "the new machine has no pod"

        before = len(self.machines.members)
        await self.machines.add(1)
        await self.wait("join", check)

    async def roll(self):
        async def check():
            unavailable = self.machines.count - self.machines.count_serving()
            self.unavailable_max = max(self.unavailable_max, unavailable)
            return await self.check_pool("2")

        image = {**CLUSTER["spec"]["image"], "tag": "2"}
        await self.api.send("PATCH", POOL_PATH, {"spec": {"image": image}})
        await self.wait("roll", check)

    async def restart(self):
        async def check():
            _, metrics = await asyncio.to_thread(fetch, f"http://127.0.0.1:{self.metrics_port}/metrics")
            done = re.search(rb'shoal_operator_reconciles_total{kind="CachePool"} [1-9]', metrics)
            return bool(done), "the pool is not reconciled"

        await asyncio.to_thread(self.operator.end)
        self.start_operator()
        await self.wait("restart", check)

    async def run(self):
        async with asyncio.TaskGroup() as tasks:
            self.machines = Machines(self.api, tasks, self.admin_port)
            kubelets = tasks.create_task(self.machines.run())
            log(f"{self.size} machines: creating them")
            await self.machines.add(self.size)
            self.start_operator()
            spec = {**CLUSTER["spec"], "superNodes": {"replicas": 1}}
            await asyncio.to_thread(self.plane.make, NAMESPACE, {**CLUSTER, "spec": spec})
            await asyncio.to_thread(self.kubectl, "wait", "--for=condition=Ready", "cachecluster/demo",
                                    "-n", NAMESPACE, "--timeout=110s")
            pin = [self.pin] if self.options.images else []
            for phase in (self.install, *pin, self.idle, self.join):
                await self.measure(phase)
            await self.wait("join", lambda: self.check_pool("1"))
            for phase in (self.roll, self.restart):
                await self.measure(phase)
            kubelets.cancel()
        return self.summarize()

    def summarize(self):
        peak_mib = max(phase["memory_peak_mib"] for phase in self.phases.values())
        limit_mib, undrained = read_memory_limit_mib(), self.machines.stopped_undrained
        allowed = math.ceil(self.machines.count * UNAVAILABLE_PERCENT / 100)
        problems = [text for failed, text in (
            (peak_mib > limit_mib, f"the operator used {peak_mib} MiB; the chart allows {limit_mib}"),
            (undrained, f"{undrained} nodes were stopped before they had drained"),
            (self.unavailable_max > allowed,
             f"{self.unavailable_max} nodes were out of service at once; {allowed} are allowed"),
        ) if failed]
        return {"machines": self.size, "memory_peak_mib": peak_mib, "phases": self.phases,
                "unavailable_max": self.unavailable_max, "problems": problems}


def run_size(options, size):
    lab = Lab(tempfile.mkdtemp(prefix="shoal-operator-bench-"))
    log(f"{size} machines: starting a control plane; logs are in {lab.folder} until it succeeds")
    try:
        result = asyncio.run(Benchmark(options, size, lab).run())
    finally:
        for process in reversed(lab.started):
            process.kill()
    if not result["problems"]:
        shutil.rmtree(lab.folder)
    return result


def print_table(results):
    def of_phase(phase, key):
        return [result["phases"][phase][key] for result in results]

    for label, values in (
        ("machines", [result["machines"] for result in results]),
        ("operator's memory when idle, MiB", of_phase("idle", "memory_mib")),
        ("its peak memory, MiB", [result["memory_peak_mib"] for result in results]),
        ("API requests per idle minute", of_phase("idle", "api_requests_per_minute")),
        ("first installation, s", of_phase("install", "seconds")),
        ("a new machine has its pod, s", of_phase("join", "seconds")),
        ("roll, s", of_phase("roll", "seconds")),
        ("restart of the operator, s", of_phase("restart", "seconds")),
    ):
        print(f"{label:<34}" + "".join(f"{value:>10}" for value in values))


def parse_sizes(text):
    sizes = [int(size) for size in text.split(",")]
    if min(sizes) < 1:
        raise argparse.ArgumentTypeError(f"{text}: each number must be at least 1")
    return sizes


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--machines", type=parse_sizes, default="1000,5000", metavar="N,...",
                        help="the sizes (default: %(default)s)")
    parser.add_argument("--images", type=int, default=0, metavar="N",
                        help=f"pin N images, each with {PODS_PER_IMAGE} pods (default: none)")
    parser.add_argument("--idle-seconds", type=int, default=120, metavar="N",
                        help="length of the idle phase (default: %(default)s)")
    parser.add_argument("--operator", type=Path, default=BIN / "shoal-operator", metavar="FILE",
                        help="the program to measure (default: that of `make build`)")
    parser.add_argument("--json", action="store_true", help="print all figures as JSON")
    options = parser.parse_args()
    if not os.access(options.operator, os.X_OK):
        parser.error(f"--operator: {options.operator} is not a program: run `make build`")
    if not 0 <= options.images <= IMAGES_MAX:
        parser.error(f"--images: {options.images}: use 0 to {IMAGES_MAX}, the operator's limit")
    # Each member has a listener.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.update(PLANE_ENVIRONMENT)
    results = [run_size(options, size) for size in options.machines]
    if options.json:
        print(json.dumps(results, indent=2))
    else:
        print_table(results)
    problems = [problem for result in results for problem in result["problems"]]
    for problem in problems:
        log(f"FAILED: {problem}")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
