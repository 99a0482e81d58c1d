"""The faults: each is put into the real thing, and taken back. What it is to fire stands in the lists
at the end; what cannot be had on one machine stands in `BY_TABLE` with the reason, and is fired by
deploy/alerts-test.yaml alone."""

import contextlib
import json
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import threading
import time
import urllib.parse

from beside import again_and_again, ask_anew, asking, by_line, many
from ground import full_disk, lost_node, old_certificate
from lab import BIN, SCRAPE_S, Link, Process, Trouble, eventually, fetch, free_port, with_key
from overload import starved_node
from plane import ADMIN, CLUSTER, OPEN, POOL, UNREADABLE, WORKLOAD
from wal import spoil_log

HERE = os.path.dirname(os.path.abspath(__file__))
SLOW_DISK_MS = 250
# Between two reads of 64 KiB, in seconds; and what is asked for over such a line.
SLOW_LINE_S = 0.3
SLOW_OBJECTS = 24
# A node stands still after a first part of an answer, later each time, and for so long at most.
STILL_TURNS = 8
STILL_OBJECTS = 12
STILL_AFTER_S = 0.05
STILL_S = 4
# A super-node starts 32 sessions at a time, and waits 2 s for a member that stays silent.
CROWD_NODES = 40
CROWD_DELAY_S = 10
FEW_FILES = 300
BLOCK_BYTES = 4096

BY_TABLE = {
    "ShoalStoreOverBudget":
        "bytes are reserved before they are written, and a lowered budget is applied before a node "
        "serves: it guards against a fault of the program, which nobody can put in from outside",
}


# --- each fault: a block that lasts for as long as it is there ---


@contextlib.contextmanager
def dead_origin(stage):
    stage.demo.kill_origin()
    with ask_anew(stage.demo, "nowhere"):
        yield
    stage.demo.start_origin()


@contextlib.contextmanager
def overloaded_origin(stage):
    """New objects get 503, and a stored one is served stale for the panel of stale responses."""
    stale = f"{stage.demo.nodes[0].edge}/o/100/stale?cc=max-age=1,stale-while-revalidate=600"
    with (ask_anew(stage.demo, "busy", size=100, query="?status=503&cc=no-store"),
          again_and_again(lambda _: fetch(stale, 30), 0.5)):
        yield


@contextlib.contextmanager
def throttling_origin(stage):
    """A site's origin answers 429 slowly, so that its small budget also refuses requests."""
    demo, host = stage.demo, "throttled.example.com"
    budget = {"concurrent_requests": 1, "wait_ms": 300}
    site = {"hosts": [host], "origin": demo.origin, "budget": budget}
    status, answer = demo.control(demo.nodes[0], "/v1/sites/throttled", site, method="PUT")
    if status != 200:
        raise Trouble(f"a site was refused: {answer}")

    def request(_):
        path = f"/o/100/throttled-{time.monotonic_ns()}?status=429&cc=no-store&delay-ms=500"
        fetch(demo.nodes[0].edge + path, 30, {"Host": host})
    with again_and_again(request, 0.1), again_and_again(request, 0.1):
        yield
    demo.control(demo.nodes[0], "/v1/sites/throttled", None, method="DELETE")


@contextlib.contextmanager
def slow_origin(stage):
    with contextlib.ExitStack() as all_at_once:
        for turn in range(4):
            all_at_once.enter_context(
                ask_anew(stage.demo, f"slow-{turn}", query="?delay-ms=2500"))
        yield


@contextlib.contextmanager
def stuck_access_log(stage):
    """A pipe whose reader reads nothing, and more requests than lines find room."""
    node = stage.demo.nodes[2]
    pipe = stage.lab.folder / "access.log"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDWR | os.O_NONBLOCK)
    node.again(with_key("edge", f'access_log = "{pipe}"'))
    load = Process([BIN / "shoal-loadtest", "run", "--edge", node.edge, "--objects", 20, "--sizes",
                    "1KiB:1", "--rate", 900, "--duration", "60s", "--max-failures", 1000000],
                   stage.lab.folder / "access-load.log")
    try:
        yield
    finally:
        load.end()
        os.close(reader)
    node.again()


@contextlib.contextmanager
def lost_majority(stage):
    """Of super-nodes; the one that led is left, and nobody confirms it."""
    leader = stage.demo.leader()
    lost = [member for member in stage.demo.supers if member is not leader]
    for member in lost:
        member.kill()
    yield
    for member in lost:
        member.start()
    for member in lost:
        member.ready()
    stage.demo.leader()


@contextlib.contextmanager
def lost_tier(stage):
    for member in stage.demo.supers:
        member.kill()
    yield
    for member in stage.demo.supers:
        member.start()
    stage.demo.leader()


@contextlib.contextmanager
def most_nodes_killed(stage):
    lost = stage.demo.nodes[1:]
    for member in lost:
        member.kill()
    yield
    for member in lost:
        member.again()


@contextlib.contextmanager
def absent_region(stage):
    """Three sites: one's region never calls, one has no token for its parent, one's webhook fails."""
    demo, node = stage.demo, stage.demo.nodes[0]
    sites = {"top": {"regions": ["eu"]}, "below": {"parent_token": "missing"},
             "hooked": {"purge_webhook": {"url": f"{demo.origin}/o/1/hook?status=403"}}}
    for name, keys in sites.items():
        site = {"hosts": [f"{name}.example.com"], "origin": demo.origin, **keys}
        status, answer = demo.control(node, f"/v1/sites/{name}", site, method="PUT")
        if status != 200:
            raise Trouble(f"a site was refused: {answer}")
    purges = {"purges": [{"site": "top"}, {"site": "hooked"}]}
    with again_and_again(lambda _: demo.control(node, "/v1/purge", purges), every=5):
        yield
    for name in sites:
        demo.control(node, f"/v1/sites/{name}", None, method="DELETE")


@contextlib.contextmanager
def lonely_node(stage):
    """A node starts with an empty disk, and its only way to the tier is a link that is cut."""
    host, port = stage.demo.leader().address.rsplit(":", 1)
    link = Link(stage.lab, "127.0.0.2", (host, int(port)))
    link.cut()
    node = stage.demo.nodes[0]
    node.kill()
    node.start(env={**os.environ, "SHOAL_SUPER_NODES": f"127.0.0.2:{port}",
                    "SHOAL_DATA_DIR": str(stage.lab.folder / "lonely")})
    yield
    node.again()
    link.end()


@contextlib.contextmanager
def leaders_killed(stage):
    """One after the other, for as long as it takes."""
    def act(_turn):
        leader = stage.demo.leader()
        leader.kill()
        stage.demo.leader(but=leader)
        leader.start()
    with again_and_again(act, every=0.5):
        yield
    for member in stage.demo.supers:
        member.ready()


@contextlib.contextmanager
def spoilt_index(stage):
    """A site's host name becomes another in a super-node's log, before it is applied again."""
    demo = stage.demo
    leader = demo.leader()
    follower = next(member for member in demo.supers if member is not leader)
    site = {"hosts": ["sound.example.com"], "origin": demo.origin}
    status, said = demo.control(leader, "/v1/sites/other", site, method="PUT")
    if status != 200:
        raise Trouble(f"a site was refused: {said}")
    follower.kill()
    if not spoil_log(follower, "sound.example", "soond.example"):
        raise Trouble(f"{follower.name}'s log has no such site")
    follower.start()
    with ask_anew(demo, "digest", every=0.02):
        yield
        # It ends by itself; who supervises it starts it again.
        eventually("the end of the wrong one", lambda: not follower.runs())
    follower.again()
    demo.leader()
    demo.control(leader, "/v1/sites/other", None, method="DELETE")


@contextlib.contextmanager
def cut_off(stage):
    """A super-node that others reach by a line, which is cut; its own metrics are still read."""
    follower = next(m for m in stage.demo.supers if m is not stage.demo.leader())

    def purge(turn):
        leads = stage.demo.nodes[turn % 3]
        urls = [{"url": f"{leads.edge}/o/10/purge-{turn}-{i}"} for i in range(20)]
        stage.demo.control(leads, "/v1/purge", {"purges": urls})
    with by_line(stage, follower) as link:
        eventually("it hears by the line", lambda: link.pairs)
        link.cut()
        with again_and_again(purge, every=0.0):
            yield


@contextlib.contextmanager
def slow_disk(stage):
    library = stage.lab.folder / "slow.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, f"{HERE}/slow.c", "-ldl"], check=True)
    follower = next(m for m in stage.demo.supers if m is not stage.demo.leader())
    slow = {"LD_PRELOAD": str(library), "SLOW_MS": str(SLOW_DISK_MS)}
    follower.again(env={**os.environ, **slow})
    with ask_anew(stage.demo, "log"):
        yield
    follower.again()


@contextlib.contextmanager
def wrong_clock(stage):
    library, seconds = stage.lab.folder / "shift.so", stage.lab.folder / "shift-seconds"
    source = f"{HERE}/../../../cache-node/tests/processes/clocks/shift.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    seconds.write_text("1800")
    node = stage.demo.nodes[0]
    node.again(env={**os.environ, "LD_PRELOAD": str(library), "SHIFT_FILE": str(seconds)})
    yield
    node.again()


@contextlib.contextmanager
def too_few_nodes(stage):
    """A tier that chooses three voters among two: the third machine never came."""
    yield
    stage.third_comes()


@contextlib.contextmanager
def frozen_cluster(stage):
    """No member of the second cluster answers. The first cluster's faults continue meanwhile."""
    for member in stage.tier.members:
        member.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for member in stage.tier.members:
            member.signal(signal.SIGCONT)


@contextlib.contextmanager
def corrupt_disk(stage):
    """A bit of every stored body is turned over while the node is down."""
    node = stage.demo.nodes[0]
    urls = [f"{node.edge}/o/300000/rot-{i}" for i in range(8)]
    many(urls)
    eventually("they are stored", lambda: node.figure("shoal_store_bytes") > 8 * 300000)
    node.kill()
    for body in (node.folder / "data/store/bodies").rglob("*"):
        if body.is_file() and body.stat().st_size > BLOCK_BYTES:
            with body.open("r+b") as file:
                file.seek(1000)
                byte = file.read(1)
                file.seek(1000)
                file.write(bytes([byte[0] ^ 1]))
    node.again()
    if set(many(urls)) != {200}:
        raise Trouble("what is rotten was not fetched again")
    yield


@contextlib.contextmanager
def bad_line(stage):
    """Peers reach a node by a line that turns over bits."""
    node, other = stage.demo.nodes[1], stage.demo.nodes[0]

    def ask(turn):
        path = f"/o/2000000/line-{turn}"
        fetch(f"{node.edge}{path}")
        fetch(f"{other.edge}{path}", 10)
    with by_line(stage, node) as link:
        link.damages = True
        with again_and_again(ask):
            yield
        link.damages = False


@contextlib.contextmanager
def slow_line(stage):
    """Two nodes ask a third for more than its line carries: chunks wait there for a slot."""
    first, *others = stage.demo.nodes
    paths = [f"/o/3000000/slow-line-{i}" for i in range(SLOW_OBJECTS)]
    # With a second copy, the readers would fetch from each other instead.
    with by_line(stage, first, with_key("cluster", "copies = 1")) as link:
        many(f"{first.edge}{path}" for path in paths)
        link.delay_s = SLOW_LINE_S
        with asking([f"{node.edge}{path}" for path in paths for node in others], 2 * SLOW_OBJECTS):
            try:
                eventually("chunks wait for a slot",
                           lambda: first.figure("shoal_peer_waiting_chunks"))
                time.sleep(2 * SCRAPE_S)
            finally:
                link.delay_s = 0.0
    yield


@contextlib.contextmanager
def still_node(stage):
    """Two nodes have what a third asks for, and one of them stands still in the midst of it: the
    other is asked for its chunks too. Objects that the third itself has filled teach nothing."""
    first, second, third = stage.demo.nodes
    for turn in range(STILL_TURNS):
        paths = [f"/o/24000000/still-{turn}-{i}" for i in range(STILL_OBJECTS)]
        many(f"{node.edge}{path}" for path in paths for node in (first, second))
        with asking([f"{third.edge}{path}" for path in paths], STILL_OBJECTS) as answers:
            time.sleep(STILL_AFTER_S * (turn + 1))
            first.signal(signal.SIGSTOP)
            answers.join(STILL_S)
            first.signal(signal.SIGCONT)
        if third.figure("shoal_peer_hedges_total"):
            break
    else:
        raise Trouble(f"no chunk was asked for twice in {STILL_TURNS} turns")
    time.sleep(2 * SCRAPE_S)
    yield


@contextlib.contextmanager
def small_stores(stage):
    """What is asked for again and again is a fourth larger than what fits."""
    for node in stage.demo.nodes:
        node.again(with_key("store", 'budget = "16MiB"'))

    def ask(turn):
        fetch(f"{stage.demo.nodes[turn % 3].edge}/o/500000/round-{turn // 3 % 120}")
    with again_and_again(ask, every=0.0):
        yield
    for node in stage.demo.nodes:
        node.again()


@contextlib.contextmanager
def few_objects(stage):
    """A node stores tiny objects until their number is the limit."""
    node = stage.demo.nodes[0]
    node.again(with_key("store", "objects = 4096"))
    with again_and_again(lambda turn: fetch(f"{node.edge}/o/10/tiny-{turn}"), every=0.0):
        yield
    node.again()


@contextlib.contextmanager
def few_files(stage):
    """A limit of open files that connections nearly use up."""
    node = stage.demo.nodes[2]
    limit = lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (FEW_FILES, FEW_FILES))
    node.again(preexec_fn=limit)
    at = urllib.parse.urlsplit(node.edge)
    used = node.figure("process_open_fds")
    wanted = int(FEW_FILES * 0.9 - used)
    idle = [socket.create_connection((at.hostname, at.port)) for _ in range(wanted)]

    def keep(_turn):
        for one in idle:
            with contextlib.suppress(OSError):
                one.sendall(b"GET /o/10/files HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
                one.recv(4096)
    with again_and_again(keep, every=2):
        yield
    for one in idle:
        one.close()
    node.again()


@contextlib.contextmanager
def wrong_token(stage):
    node = stage.demo.nodes[0]

    def act(_turn):
        stage.demo.control(node, "/v1/purge", {"purges": [{"url": f"{node.edge}/o/1/x"}]}, "f" * 64)
    with again_and_again(act, every=0.5):
        yield


@contextlib.contextmanager
def short_pin(stage):
    """A pin with a copy on every node, one of which is killed."""
    demo, (first, *_, last) = stage.demo, stage.demo.nodes
    pin = {"name": f"{first.edge}/o/1000/pinned", "id": "live", "copies": len(demo.nodes)}
    demo.control(first, "/v1/pins", pin)
    eventually("the pin is ready", lambda: stage.figure('max(shoal_pins{state="ready"})'))
    last.kill()
    yield
    last.start()
    last.ready()
    demo.control(first, "/v1/pins/live", None, method="DELETE")


@contextlib.contextmanager
def sundries(stage):
    """What fires nothing and is to be seen all the same: a filler lost on the way, validation, a
    stranger, a drain, a super-node whose disk is lost."""
    demo, (first, second, third) = stage.demo, stage.demo.nodes
    stranger = a_stranger(stage)
    path = "/o/6000000/lost?stall-at=3000000&stall-ms=9000"
    clients = [threading.Thread(target=fetch, args=(f"{node.edge}{path}", 60)) for node in
               (first, second, third)]
    for one in clients:
        one.start()
        time.sleep(1.5)
    first.again()
    for one in clients:
        one.join()
    for turn in range(20):
        fetch(f"{second.edge}/o/1000/brief-{turn % 5}?cc=max-age%3D1")
        time.sleep(0.4)
    # Nobody is there to take what is drained, for a while.
    for node in (first, third):
        node.signal(signal.SIGSTOP)
    many(f"{second.edge}/o/100000/only-{turn}" for turn in range(10))
    drained = demo.control(second, "/v1/drain", {})[0]
    time.sleep(3)
    for node in (first, third):
        node.signal(signal.SIGCONT)
    if drained >= 300 or not drained:
        raise Trouble("a drain was refused")
    eventually("the drain", lambda: json.loads(fetch(
        f"{second.admin}/v1/drain", 5, {"Authorization": f"Bearer {demo.token}"})[1])["state"]
        == "drained")
    second.signal(signal.SIGTERM)
    eventually("its end", lambda: not second.runs())
    time.sleep(5)
    second.start()
    second.ready()
    follower = next(m for m in demo.supers if m is not demo.leader())
    follower.kill()
    shutil.rmtree(follower.folder / "data")
    follower.start()
    follower.ready()
    stranger.end()
    yield


def a_stranger(stage):
    """A node of another cluster that comes to the wrong door."""
    return start_extra_node(stage, "stranger", r'id = "up-\w+"', 'id = "another"')


def start_extra_node(stage, name, pattern, replacement):
    """Starts a node that is not scraped, with the first node's configuration and one change."""
    text = stage.demo.nodes[0].written.replace("/node-0/", f"/{name}/")
    text = re.sub(pattern, replacement, text)
    text = re.sub(r'listen = "[^"]+"', lambda _: f'listen = "127.0.0.1:{free_port()}"', text)
    config = stage.lab.folder / f"{name}.toml"
    config.write_text(text.replace('name = "node-0"', f'name = "{name}"'))
    node = Process([BIN / "shoal", "node", "--config", config], stage.lab.folder / f"{name}.log")
    stage.lab.started.append(node)
    return node


@contextlib.contextmanager
def joining_crowd(stage):
    """Many nodes join over a link that delays their welcomes. They remain as lost members, so this
    must be the cluster's last fault."""
    host, port = stage.demo.leader().address.rsplit(":", 1)
    link = Link(stage.lab, "127.0.0.2", (host, int(port)))
    link.delay_s = CROWD_DELAY_S
    seeds = (r"super_nodes = \[[^]]*\]", f'super_nodes = ["127.0.0.2:{port}"]')
    crowd = [start_extra_node(stage, f"crowd-{i}", *seeds) for i in range(CROWD_NODES)]

    def join_together():
        # The pause outlasts every node's attempt, so all of them retry at the same time.
        for number in (signal.SIGSTOP, signal.SIGCONT):
            for node in crowd:
                node.signal(number)
            time.sleep(3 * SCRAPE_S)
        return stage.figure("max(max_over_time(shoal_index_sessions_waiting[1m]))")
    try:
        eventually("sessions wait", join_together)
    finally:
        for node in crowd:
            node.kill()
        link.end()
    yield


# --- the operator's ---


@contextlib.contextmanager
def no_definitions(stage):
    """The operator is there before they are."""
    stage.operator = stage.plane.operator("team", stage.plane.rights("team"))
    yield
    stage.plane.define()


@contextlib.contextmanager
def no_machines(stage):
    """Pods that nobody runs: steps wait for them to be ready."""
    stage.plane.make("team", CLUSTER, POOL)
    yield
    stage.plane.kubectl("delete", "cachepool/edge", "cachecluster/demo", "-n", "team")
    # The gauge is of the last plan; with nothing left to plan it is told anew at the next look.


@contextlib.contextmanager
def few_rights(stage):
    """An operator that may not touch Secrets."""
    token = stage.plane.rights("few", without="secrets")
    operator = stage.plane.operator("few", token)
    stage.plane.make("few", CLUSTER)
    yield
    operator.end()


@contextlib.contextmanager
def unpinned_image(stage):
    """A workload's image cannot be pinned, because no pod of the cluster runs."""
    plane = stage.plane
    plane.define()
    plane.kubectl("create", "namespace", "images")
    operator = plane.operator("images", ADMIN, "--pin-namespaces=images")
    spec = {**CLUSTER["spec"], "pinImages": {"namespaceSelector": {}}}
    try:
        plane.make("images", WORKLOAD, {**CLUSTER, "spec": spec})
        eventually("an image is reported as unpinned",
                   lambda: stage.figure("sum(shoal_operator_unpinned_images)"))
        time.sleep(2 * SCRAPE_S)
    finally:
        operator.end()
    yield


@contextlib.contextmanager
def quarrel(stage):
    """Somebody deletes what the operator makes, as soon as it is there."""
    stage.plane.make("team", CLUSTER, POOL)
    with again_and_again(lambda _: stage.plane.quarrel("team"), every=0.2):
        yield


@contextlib.contextmanager
def paused_api_server(stage):
    """It takes calls and does not answer: a look at an object hangs."""
    stage.plane.kubectl("annotate", "cachecluster/demo", "-n", "team", "--overwrite",
                        f"round={time.monotonic_ns()}")
    stage.plane.api.signal(signal.SIGSTOP)
    yield
    stage.plane.api.signal(signal.SIGCONT)


@contextlib.contextmanager
def unreadable(stage):
    """An object that a definition of another time let in."""
    stage.plane.make("team", CLUSTER, POOL)
    stage.plane.kubectl("patch", "crd/cachepools.shoal.dev", "--type=merge",
                        "--patch", json.dumps(OPEN))
    stage.plane.make("team", UNREADABLE)
    eventually("it is seen", lambda: stage.figure(
        "sum(shoal_operator_unreadable_objects_total)"))
    stage.plane.kubectl("delete", "cachepool/bad", "-n", "team")
    stage.plane.define()
    yield


@contextlib.contextmanager
def no_operator(stage):
    stage.operator.kill()
    yield
    stage.operator = stage.plane.operator("team", stage.plane.rights("team"))


# A fault, the alerts that it is to fire, and what it is called in the table.
NODES = [
    (sundries, [], "a filler lost, a drain, a stranger, a lost disk"),
    (leaders_killed, ["ShoalLeaderChanges"], "the leader is killed, again and again"),
    (wrong_token, ["ShoalRefusedCalls"], "purges with a token that nobody gave"),
    (slow_origin, ["ShoalSlowFirstByte"], "an origin that takes 2.5 s for a head"),
    (dead_origin, ["ShoalErrors", "ShoalOriginFailing"], "the origin is killed"),
    (overloaded_origin, ["ShoalErrors", "ShoalOriginFailing"], "the origin answers 503"),
    (throttling_origin, ["ShoalOriginThrottling"], "the origin answers 429"),
    (starved_node, ["ShoalOverloaded"], "hundreds of clients at a node with a CPU limit"),
    (stuck_access_log, ["ShoalAccessLinesLost"], "an access log whose reader stands still"),
    (few_files, ["ShoalFileDescriptors"], f"{FEW_FILES} files allowed, idle connections"),
    (corrupt_disk, ["ShoalCorruptChunks"], "a bit turned over in every body on a disk"),
    (full_disk, ["ShoalDiskFull", "ShoalNotStoring"], "a file that takes what is left of a disk"),
    (old_certificate, ["ShoalCertificateEnding"], "a certificate at nine tenths of its time"),
    (wrong_clock, ["ShoalClockSkew"], "a node whose clock is 30 minutes ahead"),
    (lost_node, ["ShoalMemberLost", "ShoalMemberNotScraped"],
     "a node is killed and does not come back"),
    (most_nodes_killed, ["ShoalPurgesFail"], "all nodes but one are killed"),
    (absent_region, ["ShoalRegionBehind"], "a site lists a region that never calls"),
    (short_pin, ["ShoalPinHasTooFewCopies"], "a node is killed that keeps one of three copies"),
    (bad_line, ["ShoalBadPeer"], "a line between nodes that turns over bits"),
    (slow_line, [], "a line between nodes that carries 200 KiB/s"),
    (still_node, [], "a node stands still while it is asked"),
    (small_stores, ["ShoalStoreTooSmall"], "stores of 16 MiB, 60 MB asked for in turn"),
    (few_objects, ["ShoalStoreObjectLimit"], "a store of 4,096 objects, and ever new tiny ones"),
    (slow_disk, ["ShoalSlowLog"], f"a super-node whose syncs take {SLOW_DISK_MS} ms more"),
    (cut_off, ["ShoalIndexBehind"], "a super-node is cut off from the others"),
    (spoilt_index, ["ShoalIndexMismatch"], "a digest changed on a super-node's disk"),
    (lost_majority, ["ShoalNoLeader"], "two of three super-nodes killed"),
    (lost_tier, ["ShoalNoLeader"], "all super-nodes killed"),
    (lonely_node, ["ShoalWithoutTier", "ShoalSessionDown"], "a node that reaches no super-node"),
    (joining_crowd, [], f"{CROWD_NODES} nodes join at once over a slow link"),
]
TIER = [
    (too_few_nodes, ["ShoalVotersMissing"], "three voters wanted, two nodes there"),
    (frozen_cluster, ["ShoalClusterNotScraped"], "all members of a cluster are paused"),
]
OPERATOR = [
    (no_definitions, ["ShoalOperatorWithoutDefinitions"], "an operator before its definitions"),
    (no_machines, ["ShoalStepsWaiting"], "pods that no machine runs"),
    (few_rights, ["ShoalOperatorFailing"], "an operator without rights to Secrets"),
    (unpinned_image, [], "an image in use that no node can pin"),
]
OPERATOR_LATE = [
    (quarrel, ["ShoalOperatorRunaway"], "somebody deletes what the operator makes"),
    (paused_api_server, ["ShoalOperatorStalled"], "the API server is paused"),
    (unreadable, [], "an object that nobody can read"),
    (no_operator, ["ShoalOperatorNotLeading"], "the only operator is killed"),
]
