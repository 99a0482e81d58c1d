"""Simulated machines: their Node objects, a scheduler and kubelet for the operator's pods, and an admin
listener for each member on its own loopback address. `operator/tests/apiserver/members.rs` simulates
members in more detail, for a few pods."""

import asyncio
import hashlib
import ipaddress
import itertools
import json
import re
import time
from dataclasses import dataclass

from api import METADATA

NAMESPACE = "shoal"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
NODES = "/api/v1/nodes"
# How long a member takes to become ready, to hand over its last copies, and to stop.
START_S, DRAIN_S, STOP_S = 5, 10, 10
# A kubelet writes its Node's status this often if nothing changes, and lists this many images.
STATUS_EVERY_S = 300
IMAGES = 50
FIRST_ADDRESS = ipaddress.ip_address("127.78.0.1")


def format_now():
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def make_digest(text):
    return hashlib.sha256(text.encode()).hexdigest()


def make_ready_condition():
    return {"type": "Ready", "status": "True", "lastHeartbeatTime": format_now()}


def make_machine(number):
    name = f"machine-{number}"
    room = {"cpu": "8", "memory": "32Gi", "pods": "110", "ephemeral-storage": "200Gi"}
    images = (f"registry.example.com/team/application-{image}" for image in range(IMAGES))
    labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": f"zone-{number % 3}",
              "kubernetes.io/os": "linux"}
    return {
        "metadata": {"name": name, "labels": labels},
        "status": {
            "capacity": room, "allocatable": room, "conditions": [make_ready_condition()],
            "images": [{"names": [f"{image}@sha256:{make_digest(image)}", f"{image}:1"],
                        "sizeBytes": 10**8} for image in images],
        },
    }


def find_machine(pod):
    """The machine to which a pod is pinned; a super-node runs on the first one."""
    affinity = pod["spec"].get("affinity", {}).get("nodeAffinity", {})
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution")
    return required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0] if required else "machine-0"


@dataclass
class Member:
    name: str
    is_node: bool
    version: str
    address: str
    listener: asyncio.Server | None = None
    starting: asyncio.Task | None = None
    is_stopping: bool = False
    drained_at: float | None = None

    def is_drained(self):
        return self.drained_at is not None and time.monotonic() >= self.drained_at

    def describe(self):
        """Its entry in `/v1/members` and `/status`, about as long as a real one."""
        return {
            "name": self.name, "node_id": make_digest(self.name)[:16], "state": "up", "lag": 0,
            "role": "node" if self.is_node else "voter", "leader": not self.is_node,
            "voter": not self.is_node, "auto": False, "draining": self.drained_at is not None,
            "cluster_address": f"{self.address}:7400", "edge_address": f"{self.address}:8080",
            "admin_address": f"{self.address}:9400", "zone": "zone-0", "version": self.version,
        }


class Machines:
    """All machines, and the members that run on them. The cluster has one super-node."""

    def __init__(self, api, tasks, admin_port):
        self.api, self.tasks, self.admin_port = api, tasks, admin_port
        self.count = 0
        self.members = {}
        self.certificates = {}
        self.addresses = (str(FIRST_ADDRESS + number) for number in itertools.count())
        self.stopped_undrained = 0
        self.admin_calls = 0
        self.pins = {}

    async def add(self, count):
        for number in range(self.count, self.count + count):
            await self.api.send("POST", NODES, make_machine(number))
            self.count += 1

    async def report_status(self):
        """Writes the machines' status at the rate of idle kubelets."""
        for turn in itertools.count():
            path = f"{NODES}/machine-{turn % self.count}/status"
            status = {"status": {"conditions": [make_ready_condition()]}}
            await asyncio.gather(self.api.send("PATCH", path, status),
                                 asyncio.sleep(STATUS_EVERY_S / self.count))

    async def run(self):
        own = "?labelSelector=shoal.dev/cluster"
        await asyncio.gather(
            self.api.watch(PODS + own, self.on_pod),
            self.api.watch(f"/api/v1/namespaces/{NAMESPACE}/secrets{own}", self.on_secret, METADATA))

    def count_serving(self, version=None):
        return sum(member.is_node and member.starting.done() and not member.is_stopping
                   and member.drained_at is None and version in (None, member.version)
                   for member in self.members.values())

    def on_secret(self, kind, secret):
        if kind != "DELETED":
            self.certificates.setdefault(secret["metadata"]["name"], asyncio.Event()).set()

    def on_pod(self, kind, pod):
        metadata = pod["metadata"]
        name, member = metadata["name"], self.members.get(metadata["uid"])
        if kind == "ADDED" and not pod["spec"].get("schedulingGates"):
            version = pod["spec"]["containers"][0]["image"].rsplit(":", 1)[1]
            is_node = metadata["labels"]["shoal.dev/role"] == "node"
            member = Member(name, is_node, version, next(self.addresses))
            member.starting = self.tasks.create_task(self.start(member, pod))
            self.members[metadata["uid"]] = member
        elif member and not member.is_stopping and (kind == "DELETED" or "deletionTimestamp" in metadata):
            member.is_stopping = True
            self.stopped_undrained += member.starting.done() and not member.is_drained()
            member.starting.cancel()
            self.tasks.create_task(self.stop(member, metadata["uid"]))

    async def start(self, member, pod):
        machine = find_machine(pod)
        tls = next(volume for volume in pod["spec"]["volumes"] if volume["name"] == "tls")
        binding = {"metadata": {"name": member.name}, "target": {"kind": "Node", "name": machine}}
        await self.api.send("POST", f"{PODS}/{member.name}/binding", binding, allowed=(404, 409))
        await self.certificates.setdefault(tls["secret"]["secretName"], asyncio.Event()).wait()
        await asyncio.sleep(START_S)
        member.listener = await asyncio.start_server(
            lambda reader, writer: self.serve(member, reader, writer), member.address, self.admin_port)
        now = format_now()
        kinds = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
        image = f"registry.example.com/shoal@sha256:{make_digest(member.version)}"
        status = {
            "phase": "Running", "podIP": member.address, "podIPs": [{"ip": member.address}],
            "startTime": now,
            "conditions": [{"type": kind, "status": "True", "lastTransitionTime": now} for kind in kinds],
            "containerStatuses": [{
                "name": "shoal", "ready": True, "started": True, "restartCount": 0, "image": image,
                "imageID": image, "containerID": f"containerd://{make_digest(member.name)}",
                "state": {"running": {"startedAt": now}}}],
        }
        await self.api.send("PATCH", f"{PODS}/{member.name}/status", {"status": status}, allowed=(404,))

    async def stop(self, member, uid):
        await asyncio.sleep(STOP_S)
        if member.listener:
            member.listener.close()
        del self.members[uid]
        self.certificates.pop(f"{member.name}-tls", None)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
        await self.api.send("DELETE", f"{PODS}/{member.name}", options, allowed=(404, 409))

    async def serve(self, member, reader, writer):
        """Answers one call; the operator opens a connection for each."""
        try:
            method, path, headers = (await reader.readuntil(b"\r\n\r\n")).decode().split(" ", 2)
            length = re.search(r"content-length: (\d+)", headers)
            request = await reader.readexactly(int(length[1]) if length else 0)
            self.admin_calls += 1
            document = self.respond(member, method, path, request)
            body = json.dumps(document).encode()
            status = b"404 Not Found" if document is None else b"200 OK"
            writer.write(b"HTTP/1.1 %s\r\ncontent-length: %d\r\n\r\n%s" % (status, len(body), body))
            await writer.drain()
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            writer.close()

    def respond(self, member, method, path, request):
        if path == "/v1/pins" and method == "POST":
            pin = json.loads(request)
            return self.pins.setdefault(pin["id"], {
                **pin, "state": "ready", "resolved": f"sha256:{make_digest(pin['name'])}",
                "objects": 20, "bytes": 10**8, "copies": 2, "copies_present": 2})
        if path == "/v1/pins":
            return {"pins": list(self.pins.values())}
        if path.startswith("/v1/pins/"):
            return self.pins.get(path.removeprefix("/v1/pins/"))
        if path in ("/v1/members", "/status"):
            members = [one.describe() for one in self.members.values() if one.listener]
            return {"cluster_id": f"{NAMESPACE}.demo", "membership": "1/1", "members": members}
        if path == "/v1/drain":
            if method == "POST" and member.drained_at is None:
                member.drained_at = time.monotonic() + DRAIN_S
            elif method == "DELETE":
                member.drained_at = None
            draining = "serving" if member.drained_at is None else "draining"
            return {"state": "drained" if member.is_drained() else draining,
                    "objects_left": int(not member.is_drained()), "stalled": False}
        return {"/v1/sites": {"sites": []}, "/v1/may-stop": {"safe": True, "gates": []}}.get(path)
