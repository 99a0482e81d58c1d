"""A laboratory on loopback: clusters of `shoal up` whose members can be killed and started anew
with another configuration, a link that cuts and damages, and a Prometheus that scrapes all of it.

No process is signalled that was not started here or named by `shoal up --json`."""

import collections
import http.client
import json
import os
import pathlib
import re
import signal
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

ROOT = pathlib.Path(__file__).parents[3]
BUILT = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "debug"
BIN = pathlib.Path(os.environ.get("BINARIES") or BUILT).resolve()
# For a program to come up or to end, in seconds; a busy machine needs them.
START_S_MAX = 120
STOP_S_MAX = 20
# What is read at a time from a link.
READ_BYTES = 65536
# Between two scrapes, in seconds.
SCRAPE_S = 2


class Trouble(Exception):
    """The laboratory itself does not work."""


def eventually(what, found, seconds=START_S_MAX, every=0.2):
    """What `found` gives, once it gives something."""
    until = time.monotonic() + seconds
    while True:
        try:
            value = found()
        except (OSError, ValueError, KeyError, TypeError):
            value = None
        if value:
            return value
        if time.monotonic() > until:
            raise Trouble(f"{what}: not within {seconds} s")
        time.sleep(every)


# The sockets that reserve the most recent ports. Older ones are closed.
PORT_LOCKS = collections.deque(maxlen=256)


def free_port():
    """Reserves a port by a socket that never listens. The kernel then gives it to no other program that
    asks for any port, but a server with SO_REUSEADDR can bind it, also after a restart."""
    lock = socket.socket()
    lock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    lock.bind(("127.0.0.1", 0))
    PORT_LOCKS.append(lock)
    return lock.getsockname()[1]


# UDP sockets that reserve the base ports with their numbers against other runs.
RESERVATIONS = []


def free_base_port():
    """A base whose whole range, as `shoal up` derives it, is free."""
    for base in range(20080, 30000, 1000):
        try:
            for group in range(0, 600, 100):
                for member in range(4):
                    with socket.socket() as probe:
                        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                        probe.bind(("127.0.0.1", base + group + member))
            if all(lock.getsockname()[1] != base for lock in RESERVATIONS):
                lock = socket.socket(type=socket.SOCK_DGRAM)
                lock.bind(("127.0.0.1", base))
                RESERVATIONS.append(lock)
        except OSError:
            continue
        return base
    raise Trouble("no free range of ports from 20080 to 30000")


def fetch(url, timeout=30, headers=None, data=None, method=None):
    """Status and body of a GET, or of a POST where there is `data`; an error is a status too."""
    request = urllib.request.Request(url, headers=headers or {}, data=data, method=method)
    try:
        with urllib.request.urlopen(request, timeout=timeout) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()
    except (OSError, http.client.HTTPException):
        return 0, b""


def with_key(section, line):
    """A change of a configuration: a line more in a table of it."""
    return lambda text: text.replace(f"[{section}]\n", f"[{section}]\n{line}\n", 1)


class Process:
    """A child of ours."""

    def __init__(self, command, log, **options):
        self.log = pathlib.Path(log)
        self.log.parent.mkdir(parents=True, exist_ok=True)
        with self.log.open("ab") as out:
            options.setdefault("stdout", out)
            self.child = subprocess.Popen([str(part) for part in command], stderr=out,
                                          stdin=subprocess.DEVNULL, **options)

    def runs(self):
        return self.child.poll() is None

    def signal(self, number):
        if self.runs():
            self.child.send_signal(number)

    def end(self):
        """SIGTERM, then SIGKILL when it does not hear."""
        self.signal(signal.SIGCONT)
        self.signal(signal.SIGTERM)
        try:
            self.child.wait(STOP_S_MAX)
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self):
        self.signal(signal.SIGKILL)
        self.child.wait()

    def tail(self):
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-15:])


class Member:
    """A member that `shoal up` made; once killed, its next process is ours."""

    def __init__(self, cluster, facts):
        self.cluster, self.name = cluster, facts["name"]
        self.admin, self.edge = facts["admin"], facts.get("edge")
        self.address = facts["cluster"]
        self.pid, self.own = facts["pid"], None
        self.folder = cluster.folder / self.name
        self.config = self.folder / "config.toml"
        self.written = self.config.read_text()

    def signal(self, number):
        if self.own:
            self.own.signal(number)
        elif os.path.exists(f"/proc/{self.pid}"):
            os.kill(self.pid, number)

    def runs(self):
        if self.own:
            return self.own.runs()
        try:
            stat = pathlib.Path(f"/proc/{self.pid}/stat").read_text()
        except OSError:
            return False
        # Its first thread may have ended while others still hold ports and locks.
        return ") Z " not in stat or len(os.listdir(f"/proc/{self.pid}/task")) > 1

    def kill(self):
        self.signal(signal.SIGKILL)
        if self.own:
            self.own.child.wait()
        eventually(f"the end of {self.name}", lambda: not self.runs())

    def start(self, change=lambda text: text, **options):
        """Starts it with its first configuration, changed."""
        self.config.write_text(change(self.written))
        log = self.cluster.folder / "logs" / f"{self.name}-again.log"
        self.own = Process([BIN / "shoal", "node", "--config", self.config], log, **options)

    def again(self, change=lambda text: text, **options):
        """Kills it where it runs, starts it, and waits until it answers."""
        if self.runs():
            self.kill()
        self.start(change, **options)
        self.ready()

    def ready(self):
        def answers():
            if self.own and not self.own.runs():
                said = self.own.tail()
                if "already in use" not in said.splitlines()[-1]:
                    raise Trouble(f"{self.name} ended:\n{said}")
                # Somebody's connection has got the port for a while.
                self.start(lambda _: self.config.read_text())
            return fetch(f"{self.admin}/readyz", 2)[0] == 200
        eventually(f"{self.name} is ready", answers)

    def figure(self, name):
        """The sum of a metric's series as it says them now."""
        lines = fetch(f"{self.admin}/metrics", 5)[1].decode().splitlines()
        own = [line for line in lines if re.match(re.escape(name) + r"[{ ]", line)]
        return sum(float(line.rsplit(" ", 1)[1]) for line in own) if own else None

    def status(self):
        return json.loads(fetch(f"{self.admin}/status", 5)[1])


class Cluster:
    """A cluster of `shoal up`."""

    def __init__(self, lab, name, *flags):
        self.lab, self.name = lab, name
        self.folder = lab.folder / name
        self.base = free_base_port()
        # `end` also runs when `shoal up` fails.
        self.members, self.origin_process = [], None
        out = (lab.folder / f"{name}.json").open("w+b")
        self.up = Process(
            [BIN / "shoal", "up", "--json", "--insecure", "--data-dir", self.folder,
             "--base-port", self.base, *flags],
            lab.folder / f"{name}.log", stdout=out, start_new_session=True)
        lab.started.append(self)

        def facts():
            if not self.up.runs():
                raise Trouble(f"shoal up ended:\n{self.up.tail()}")
            out.seek(0)
            return json.loads(out.read() or b"null")
        self.facts = eventually(f"cluster {name}", facts)
        out.close()
        self.supers = [Member(self, facts) for facts in self.facts["super_nodes"]]
        self.nodes = [Member(self, facts) for facts in self.facts["nodes"]]
        self.members = self.supers + self.nodes
        self.token = pathlib.Path(self.facts["token_file"]).read_text().strip()
        self.origin = self.facts["origin"]
        for member in self.members:
            lab.scrape(name, member.name, member.admin)

    def end(self):
        """`shoal up` ends its own; ours are ended here, and what was paused goes on first."""
        for member in self.members:
            if member.own:
                member.own.end()
            elif member.runs():
                member.signal(signal.SIGCONT)
        if self.origin_process:
            self.origin_process.end()
        self.up.end()

    def kill_origin(self):
        if self.origin_process:
            self.origin_process.kill()
            return
        os.kill(self.facts["demo_origin_pid"], signal.SIGKILL)
        eventually("the origin's end", lambda: fetch(self.origin, 1)[0] == 0)

    def start_origin(self):
        listen = urllib.parse.urlsplit(self.origin).netloc
        self.origin_process = Process([BIN / "shoal-loadtest", "origin", "--listen", listen],
                                      self.folder / "logs" / "origin-again.log")
        eventually("the origin", lambda: fetch(f"{self.origin}/o/10/there", 2)[0] == 200)

    def leader(self, but=None):
        """The super-node that leads, once there is another than `but`."""
        def leads():
            for member in self.members:
                if member is not but and member.runs() and member.figure("shoal_index_leader"):
                    return member
            return None
        return eventually("a leader", leads, every=0.1)

    def heal(self):
        """What a fault left that went wrong itself."""
        if fetch(f"{self.origin}/o/10/there", 2)[0] != 200:
            self.start_origin()
        for member in self.members:
            if not member.runs():
                member.start()
        for member in self.members:
            member.ready()

    def control(self, member, path, body, token=None, method=None):
        headers = {"Authorization": f"Bearer {token or self.token}"}
        data = None if body is None else json.dumps(body).encode()
        return fetch(f"{member.admin}{path}", 120, headers, data, method)

    def load(self, *flags):
        """A load that verifies every byte, until it is ended."""
        edges = self.lab.folder / f"{self.name}.edges"
        edges.write_text("".join(f"{node.edge}\n" for node in self.nodes))
        load = Process([BIN / "shoal-loadtest", "run", "--edges-file", edges, *flags],
                       self.lab.folder / f"{self.name}-load.log")
        self.lab.started.append(load)
        return load


class Link:
    """A line to `target` by another loopback address of the same port, that can be made bad."""

    def __init__(self, lab, host, target):
        self.target, self.is_cut, self.damages = target, False, False
        # Between two reads of what comes from the target, in seconds.
        self.delay_s = 0.0
        self.pairs = set()
        self.listener = socket.create_server((host, target[1]))
        lab.started.append(self)
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                near, _ = self.listener.accept()
                if self.is_cut:
                    near.close()
                    continue
                far = socket.create_connection(self.target, 5)
            except OSError:
                if self.listener.fileno() < 0:
                    return
                continue
            self.pairs |= {near, far}
            # Only what comes from the target is damaged or late.
            for source, sink, harm in ((near, far, False), (far, near, True)):
                threading.Thread(target=self.carry, args=(source, sink, harm), daemon=True).start()

    def carry(self, source, sink, harm):
        try:
            while data := source.recv(READ_BYTES):
                if harm and self.delay_s:
                    time.sleep(self.delay_s)
                # In the midst of much is the midst of a chunk, seldom the head of a frame.
                if harm and self.damages and len(data) > 8192:
                    half = len(data) // 2
                    data = data[:half] + bytes([data[half] ^ 0x10]) + data[half + 1:]
                sink.sendall(data)
        except OSError:
            pass
        for end in (source, sink):
            self.pairs.discard(end)
            end.close()

    def cut(self):
        self.is_cut = True
        for end in list(self.pairs):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def end(self):
        self.listener.close()
        self.cut()


class Lab:
    """All that is started, and the Prometheus that looks at it."""

    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.started, self.targets = [], []
        self.base = f"http://127.0.0.1:{free_port()}"

    def scrape(self, cluster, pod, admin):
        labels = {"pod": pod}
        if cluster:
            labels["cluster"] = cluster
        self.targets.append({"targets": [urllib.parse.urlsplit(admin).netloc], "labels": labels})
        new = self.folder / "targets.new"
        new.write_text(json.dumps(self.targets))
        new.replace(self.folder / "targets.json")

    def prometheus(self, rules):
        """Every two seconds, where production looks every fifteen or thirty. On a busy machine a
        scrape may take that long; one that is missed begins every `for` anew."""
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "targets.json").write_text(json.dumps(self.targets))
        config = {"global": {"scrape_interval": f"{SCRAPE_S}s", "scrape_timeout": f"{SCRAPE_S}s",
                             "evaluation_interval": "1s"},
                  "rule_files": [str(rules)],
                  "scrape_configs": [{"job_name": "shoal", "file_sd_configs": [
                      {"files": [str(self.folder / "targets.json")],
                       "refresh_interval": "1s"}]}]}
        (self.folder / "prometheus.yaml").write_text(json.dumps(config))
        self.started.append(Process(
            ["prometheus", f"--config.file={self.folder / 'prometheus.yaml'}",
             f"--storage.tsdb.path={self.folder / 'tsdb'}", "--log.level=warn",
             f"--web.listen-address={urllib.parse.urlsplit(self.base).netloc}"],
            self.folder / "prometheus.log"))
        eventually("Prometheus", lambda: fetch(f"{self.base}/-/ready", 2)[0] == 200)

    def ask(self, path, **query):
        status, body = fetch(f"{self.base}/api/v1/{path}?{urllib.parse.urlencode(query)}")
        answer = json.loads(body or b"{}")
        if status != 200:
            raise Trouble(f"Prometheus: {status}: {answer.get('error')}: {query}")
        return answer["data"]

    def end(self):
        for one in reversed(self.started):
            one.end()
