"""A single-page application, built by Vite, behind the preset `static`: its cost, and its deployments.

The origin is nginx as such sites usually configure it: it states no lifetime, and answers unknown paths with the
page. So an old server answers a new script with HTML. Builds are reproducible, and every page has the same `ETag`."""

import collections
import os
import pathlib
from collections.abc import Callable

from bench import NGINX, Bench, run
from lab import Process, eventually, free_port
from web_browser import Browser, Tab
from web_fronts import GUESTS, NO_CACHE, PUBLIC_FILES, TYPES, Fronts, NewPerson, compare
from web_tools import require, run_shoal

HOST = "www.example.com"
DEPLOYMENTS = 10
SERVERS = 3
# The tab that stays open loads another part after each deployment.
PARTS = DEPLOYMENTS + 1

PAGE = """<!doctype html><link rel=icon href=/icon.svg><h1></h1><p></p>
<script type=module src=/main.js></script>"""
MAIN = """import './main.css';
const parts = import.meta.glob('./part-*.js');
document.querySelector('h1').textContent = 'version {version:02}';
window.showPart = async number => (await parts[`./part-${{number}}.js`]()).default;
"""
# A part fails unless its style sheet has arrived too.
PART = """import './part-{number}.css';
export default getComputedStyle(document.body).getPropertyValue('--part-{number}') == '{version}'
    ? 'version {version:02}' : 'no style';
"""
# Returns the version that works, or what is broken.
USE_PART = """return (async () => {
    const version = document.querySelector('h1')?.textContent;
    if (!version) return 'a blank page';
    if (getComputedStyle(document.body).marginTop == '8px') return 'a page without its style';
    const part = await showPart(arguments[0]).catch(String);
    return part == version ? version : `a broken part: ${part}`;
})()"""
ORIGIN_RULES = TYPES + "location / { try_files $uri /index.html; }"
NGINX_RULES = f"""location /assets/ {{ {PUBLIC_FILES} }}
    location / {{ proxy_pass http://origin; proxy_cache_valid 200 5m; }}"""


def build(bench: Bench, version: int) -> pathlib.Path:
    """Returns the folder to serve. Every script and style sheet changes with the version."""
    folder = bench.new_folder(f"version-{version}")
    files = {"index.html": PAGE, "main.js": MAIN.format(version=version),
             "main.css": f"body {{ margin: {20 + version}px }}",
             "public/icon.svg": '<svg xmlns="http://www.w3.org/2000/svg"/>'}
    for number in range(PARTS):
        files[f"part-{number}.js"] = PART.format(number=number, version=version)
        files[f"part-{number}.css"] = f"body {{ --part-{number}: {version} }}"
    (folder / "public").mkdir()
    for name, text in files.items():
        (folder / name).write_text(text)
    run(folder, pathlib.Path(os.environ["NODE_MODULES"], ".bin/vite"), "build")
    for file in (folder / "dist").rglob("*"):
        os.utime(file, (1, 1))
    return folder / "dist"


def visit(new_person: NewPerson) -> None:
    for number in range(GUESTS):
        guest = new_person()
        guest.read(("/", f"/?utm_source=news&fbclid={number}", "/orders/")[number % 3])
        for part in range(number, number + 4):
            seen = guest.evaluate(USE_PART, part)
            require(seen == "version 00", f"a guest got {seen}")
        guest.read("/")
        guest.close()


def check(bench: Bench) -> str:
    origin = bench.files(build(bench, 0), rules=ORIGIN_RULES)
    return compare(Fronts(bench, HOST, origin), "static", NGINX_RULES, visit)


class Service:
    """Servers on one port. The kernel picks one for each connection, as for a Service of Kubernetes."""

    def __init__(self, bench: Bench):
        self.bench, self.port = bench, free_port()
        self.servers: collections.deque[Process] = collections.deque()

    def replace_server(self, root: pathlib.Path) -> None:
        """Starts a server for `root`, and then stops the oldest one if there are too many."""
        folder = self.bench.new_folder("server")
        config = folder / "nginx.conf"
        config.write_text(NGINX.format(folder=folder, listen=f"127.0.0.1:{self.port} reuseport",
                                       rules=f"root {root}; {ORIGIN_RULES}"))
        self.servers.append(self.bench.start(["nginx", "-c", config, "-p", folder, "-e", "error.log"],
                                             folder / "nginx.log"))
        # nginx writes this file once it listens.
        eventually("a new server", (folder / "nginx.pid").exists, every=0.02)
        if len(self.servers) > SERVERS:
            self.servers.popleft().end()


class Outcomes:
    """What visitors saw in each phase: None for a working visit, otherwise the fault."""

    PHASES = ("during a roll", "afterwards", "in open tabs")

    def __init__(self) -> None:
        self.seen: dict[str, list[str | None]] = {phase: [] for phase in self.PHASES}

    def record(self, phase: str, tab: Tab, part: int, *versions: int) -> None:
        seen = tab.evaluate(USE_PART, part)
        self.seen[phase].append(None if seen in [f"version {version:02}" for version in versions] else seen)

    def list_faults(self, phase: str) -> list[str]:
        return [fault for fault in self.seen[phase] if fault]

    def __str__(self) -> str:
        return ", ".join(f"{len(self.list_faults(phase))} of {len(seen)} {phase}" for phase, seen in self.seen.items())


def roll(service: Service, builds: list[pathlib.Path], browser: Browser, purge: Callable[[], object]) -> Outcomes:
    """Deploys each build after the first, with visits after each replaced server and after the purge."""
    outcomes = Outcomes()

    def open_tab(target: str) -> Tab:
        tab = Tab(browser)
        tab.open(f"https://{HOST}{target}")
        return tab

    def visit_once(phase: str, target: str, *versions: int) -> None:
        tab = open_tab(target)
        outcomes.record(phase, tab, 0, *versions)
        tab.close()

    for _ in range(SERVERS):
        service.replace_server(builds[0])
    # A cache can only keep what somebody has loaded.
    earlier = open_tab("/")
    for part in range(PARTS):
        require(earlier.evaluate(USE_PART, part) == "version 00", "the site is broken before its first deployment")
    earlier.close()
    first_tab = open_tab("/")
    for version, root in enumerate(builds[1:], 1):
        last_tab = open_tab("/")
        for step in range(SERVERS):
            service.replace_server(root)
            # No cache has the page of a new link, so it can come from a new server while old ones remain.
            visit_once("during a roll", f"/orders/{version}-{step}", version - 1, version)
            if step == 1:
                visit_once("during a roll", "/", version - 1, version)
        purge()
        for target in ("/", f"/orders/{version}-0"):
            visit_once("afterwards", target, version)
        outcomes.record("in open tabs", first_tab, version, 0)
        outcomes.record("in open tabs", last_tab, 0, version - 1)
        last_tab.close()
    browser.end()
    return outcomes


def check_deployments(bench: Bench) -> str:
    builds, service = [build(bench, version) for version in range(DEPLOYMENTS + 1)], Service(bench)
    fronts = Fronts(bench, HOST, f"http://127.0.0.1:{service.port}")
    uncached = roll(service, builds, fronts.start_browser(fronts.start_nginx(NO_CACHE)), lambda: None)
    require(not uncached.list_faults("afterwards"), f"without a cache: {uncached.list_faults('afterwards')}")
    browser = fronts.start_browser(fronts.start_shoal("static"))
    cached = roll(service, builds, browser, lambda: run_shoal(
        "purge", "--site", "static", "--deployment", "--yes", "--admin", fronts.cluster.nodes[0].admin,
        "--token-file", fronts.cluster.facts["token_file"]))
    observed = f"broken visits: {cached}; without a cache {uncached}"
    faults = cached.list_faults("afterwards") + cached.list_faults("in open tabs")
    require(not faults, f"{observed}. The first: {faults[:1]}")
    return observed
