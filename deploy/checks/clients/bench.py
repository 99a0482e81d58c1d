"""What the rows share: servers whose log counts what leaves them, clients with a home of their own,
and the comparison of what they got with what there was."""

import dataclasses
import hashlib
import http.server
import os
import pathlib
import random
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Callable

from lab import Lab, Process, Trouble, eventually, fetch, free_port

# For one run of a client, in seconds.
CLIENT_S_MAX = 90
# Without a new line in its log, an origin has been left alone.
QUIET_S = 0.4
# Another host than the origin's: stores that redirects lead to, and files that documents name.
ELSEWHERE = "127.0.0.2"

NGINX = """
daemon off; master_process off; pid {folder}/nginx.pid; error_log {folder}/error.log;
events {{ worker_connections 512; }}
http {{
    client_body_temp_path {folder}/tmp; proxy_temp_path {folder}/tmp; client_max_body_size 0;
    fastcgi_temp_path {folder}/tmp; uwsgi_temp_path {folder}/tmp; scgi_temp_path {folder}/tmp;
    log_format counted '$body_bytes_sent $status $request_method $request_uri';
    access_log {folder}/access.log counted;
    types {{ text/html html; application/json json; }}
    default_type application/octet-stream; absolute_redirect off;
    map $status $npm_vary {{ 304 accept-encoding; default "accept-encoding, accept"; }}
    server {{ listen {listen}; {rules} }}
}}
"""
FILES = "root {}; "
# Everything reaches the server as the client sent it.
PROXY = ("location / {{ proxy_pass {}; proxy_http_version 1.1; proxy_buffering off; "
         "proxy_request_buffering off; proxy_set_header Host $http_host; {} }}")
# As object stores do: a signature is needed, and other credentials beside it are refused.
SIGNED = 'if ($arg_Signature = "") { return 403; } if ($http_authorization) { return 400; } '
# A new signature for each redirect there.
RESIGNED = r"proxy_redirect ~^(http://127\.0\.0\.2:.*)$ $1?Expires=60&Signature=$request_id;"


@dataclasses.dataclass
class Case:
    """What a row prepared: the origin, the client's command, and what must arrive."""
    origin: str
    # Called with a node's URL and an empty home.
    client: Callable[[str, pathlib.Path], None]
    # SHA-256 and length of each original.
    originals: dict[str, int]
    # Further flags of `shoal up`.
    flags: tuple = ()
    # What must hold afterwards, called with the nodes. It may return further results.
    check: Callable[[list], dict | None] = lambda nodes: None
    # The client must not take longer, in seconds.
    seconds_max: float | None = None
    # The content is public, so the client must also get it while the upstream is stopped.
    public: bool = False
    # No permission can be remembered, so the client must fail while the upstream is stopped.
    closed: bool = False
    # The arguments of a `shoal prefetch` before the first client.
    prefetch: tuple = ()


def prefetched(prepare, *arguments, login="", flags=()):
    """The same row after a prefetch. `{origin}` in an argument stands for the origin's host."""
    def prepare_prefetched(bench):
        case = prepare(bench)
        own = [it.format(origin=case.origin.removeprefix("http://")) for it in arguments]
        if login:
            (bench.folder / "login").write_text(login)
            own += ["--login-file", bench.folder / "login"]
        return dataclasses.replace(case, prefetch=tuple(own), flags=(*case.flags, *flags))
    return prepare_prefetched


def run_control(bench, case):
    """Runs the client directly against the origin, without counting that traffic. Returns the case."""
    home = bench.new_home()
    try:
        case.client(case.origin, home)
        if case.originals.keys() - arrived(home):
            raise Trouble("files differ or are missing")
    except Trouble as trouble:
        raise Trouble(f"control without Shoal: {trouble}") from None
    forget(home)
    bench.cost()
    for origin in bench.origins:
        origin.log.write_text("")
    return case


class Origin:
    """An nginx whose log counts requests and the bytes of bodies."""

    def __init__(self, bench, host, rules):
        self.port = free_port()
        self.url = f"http://{host}:{self.port}"
        folder = bench.new_folder("origin")
        (folder / "tmp").mkdir()
        self.log = folder / "access.log"
        config = folder / "nginx.conf"
        config.write_text(NGINX.format(folder=folder, listen=f"{host}:{self.port}", rules=rules))
        self.process = bench.start(["nginx", "-c", config, "-p", folder, "-e", "error.log"],
                                   folder / "nginx.log")
        eventually(f"nginx at {self.url}", lambda: fetch(self.url, 2)[0], every=0.05)

    def lines(self):
        return self.log.read_text(errors="replace").splitlines()


class Bench:
    """The servers of one row, in a folder of its own."""

    def __init__(self, folder):
        self.folder = pathlib.Path(folder).resolve()
        self.folder.mkdir(parents=True)
        self.lab = Lab(self.folder)
        self.origins, self.imitations, self.homes = [], [], 0
        self.random = random.Random(str(self.folder.name))

    def new_folder(self, name):
        folder = self.folder / name
        number = 1
        while folder.exists():
            number += 1
            folder = self.folder / f"{name}-{number}"
        folder.mkdir(parents=True)
        return folder

    def start(self, command, log, **options):
        process = Process(command, log, **options)
        self.lab.started.append(process)
        return process

    def files(self, folder, host="127.0.0.1", rules=""):
        """Serves a folder; returns its URL."""
        return self.add(Origin(self, host, FILES.format(folder) + rules))

    def proxy(self, url, host="127.0.0.1", rules=""):
        """Counts what leaves a server; returns the URL to use instead of its own."""
        return self.add(Origin(self, host, PROXY.format(url, rules)))

    def add(self, origin):
        self.origins.append(origin)
        return origin.url

    def imitate(self, handler, **facts):
        """Runs a handler of ours; returns its URL. `facts` are attributes of its server."""
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
        server.daemon_threads = True
        vars(server).update(facts)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.imitations.append(Ended(server))
        self.lab.started.append(self.imitations[-1])
        return f"http://127.0.0.1:{server.server_port}"

    def cost(self):
        """Requests and bytes of bodies that left all origins so far, once they are left alone."""
        lines, since = -1, time.monotonic()
        while time.monotonic() - since < QUIET_S:
            found = [line for origin in self.origins for line in origin.lines()]
            if len(found) != lines:
                lines, since = len(found), time.monotonic()
            time.sleep(0.05)
        return len(found), sum(int(line.split()[0]) for line in found)

    def content(self, length):
        return self.random.randbytes(length)

    def new_home(self):
        self.homes += 1
        return self.new_folder(f"home-{self.homes}")

    def stop_origins(self):
        for origin in self.origins:
            origin.process.end()
        for imitation in self.imitations:
            imitation.end()

    def log_lines(self, pattern):
        """The lines in the logs of all origins that match a regular expression."""
        return [line for origin in self.origins for line in origin.lines() if re.search(pattern, line)]

    def end(self):
        self.lab.end()


class Ended:
    """A server of ours, ended like a process."""

    def __init__(self, server):
        self.server = server

    def end(self):
        self.server.shutdown()
        self.server.server_close()


def run(home, *command, cwd=None, **variables):
    """Runs a client that knows nothing of this user: neither settings nor caches."""
    rustup = os.environ.get("RUSTUP_HOME", pathlib.Path.home() / ".rustup")
    with (home / "client.log").open("ab") as log:
        log.write((" ".join(map(str, command)) + "\n").encode())
        log.flush()
        try:
            done = subprocess.run(
                [str(part) for part in command], cwd=cwd or home, stdout=log, stderr=log,
                stdin=subprocess.DEVNULL, timeout=CLIENT_S_MAX,
                env={"PATH": os.environ["PATH"], "HOME": str(home), "RUSTUP_HOME": str(rustup),
                     "LC_ALL": "C.UTF-8", "NO_COLOR": "1",
                     **{name: str(value) for name, value in variables.items()}})
        except subprocess.TimeoutExpired:
            raise Trouble(f"{command[0]} did not end within {CLIENT_S_MAX} s") from None
    if done.returncode:
        said = (home / "client.log").read_text(errors="replace").strip().splitlines()
        errors = [line for line in said[1:] if "error" in line.lower()] or said
        raise Trouble(f"{command[0]} failed: {errors[-1][:300]}")


def digest(data):
    return hashlib.sha256(data).hexdigest()


def originals(*contents):
    """What a case expects, from the contents or the files that hold them."""
    every = [part.read_bytes() if isinstance(part, pathlib.Path) else part for part in contents]
    return {digest(data): len(data) for data in every}


def arrived(home):
    """The digests of all files in a client's home, whatever the client calls them."""
    return {digest(path.read_bytes()) for path in home.rglob("*")
            if path.is_file() and not path.is_symlink()}


def forget(home):
    """A home is not needed once it was compared; its log stays."""
    for path in home.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path, ignore_errors=True)
