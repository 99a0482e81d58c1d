"""Compares what one application costs its origin without a cache, behind nginx, and behind Shoal.

The same visitors use each front, which starts empty, over TLS and HTTP/2. nginx is one server, with rules
written for the application. Shoal is two nodes behind HAProxy, and gets only a preset, a host and the origin."""

import collections
import dataclasses
import secrets
from collections.abc import Callable, Iterator

from bench import NGINX, Bench
from lab import Trouble, eventually, fetch, free_port
from web_browser import Browser, Tab
from web_tools import (CertificateAuthority, is_listening, require, restart_with_edge_keys, set_preset,
                       start_cluster)

NODES = 2
GUESTS = 6
# Dynamic pages differ by some bytes between runs, as does their division into HTTP chunks.
BYTES_NOISE = 0.001

TYPES = "include /etc/nginx/mime.types; "
PROXY_SERVER = """ssl_certificate {certificates}/{host}.crt; ssl_certificate_key {certificates}/{host}.key;
    proxy_http_version 1.1; proxy_buffer_size 16k; proxy_buffers 8 16k;
    set $cookies $http_cookie; proxy_set_header Cookie $cookies; proxy_set_header Connection "";
    proxy_set_header Host $host; proxy_set_header X-Forwarded-Proto https;
    proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header Accept-Encoding "";
    gzip on; gzip_types text/css application/javascript; {rules} }}
    upstream origin {{ server {origin}; keepalive 16; }}
    proxy_cache_path {folder}/cache keys_zone=site:1m;
    map $request_uri $untracked_uri {{ "~^([^?]*)\\?(?:(?:utm_\\w+|fbclid|gclid)=[^&]*&?)+$" $1; default $request_uri;"""
NO_CACHE = "location / { proxy_pass http://origin; }"
CACHE = ("proxy_cache site; proxy_cache_key $host$untracked_uri; proxy_cache_lock on; "
         "proxy_cache_revalidate on; ")
# The body of a location whose files are the same for everybody.
PUBLIC_FILES = ('proxy_pass http://origin; set $cookies ""; proxy_cache_valid 200 301 302 404 1h; '
                "proxy_ignore_headers Set-Cookie Vary; proxy_hide_header Set-Cookie;")
BALANCER = """defaults
    mode tcp
    timeout connect 5s
    timeout client 10m
    timeout server 10m
listen nodes
    bind 127.0.0.1:{port}
    balance roundrobin
"""
# What is wrong with the page's images and style sheets.
FIND_BROKEN = """return [
    ...[...document.images].filter(image => image.complete && image.src && !image.naturalWidth).map(it => it.src),
    ...[...document.querySelectorAll('link[rel=stylesheet]')].filter(link => !link.sheet).map(it => it.href),
    ...performance.getEntriesByType('resource').filter(it => it.responseStatus >= 400 &&
        it.initiatorType != 'fetch' && !it.name.endsWith('/favicon.ico')).map(it => it.name),
    ].filter(url => url.startsWith(location.origin))"""


class Fronts:
    """Starts the fronts of one origin. Each method returns the front's TLS port."""

    def __init__(self, bench: Bench, host: str, origin: str):
        self.bench, self.host, self.origin = bench, host, origin
        self.authority = CertificateAuthority(bench)
        self.authority.issue(host)

    def start_nginx(self, rules: str) -> int:
        folder, port = self.bench.new_folder("front"), free_port()
        server = PROXY_SERVER.format(certificates=self.authority.directory, host=self.host, rules=rules,
                                     origin=self.origin.removeprefix("http://"), folder=folder)
        config = folder / "nginx.conf"
        config.write_text("user root;" + NGINX.format(folder=folder, listen=f"127.0.0.1:{port} ssl http2", rules=server))
        self.bench.start(["nginx", "-c", config, "-p", folder, "-e", "error.log"], folder / "nginx.log")
        eventually("nginx", lambda: fetch(f"http://127.0.0.1:{port}", 2)[0])
        return int(port)

    def start_shoal(self, preset: str) -> int:
        """The site has the name of its preset."""
        self.cluster = start_cluster(self.bench, NODES)
        port, servers = free_port(), ""
        for node in self.cluster.nodes:
            tls_port = free_port()
            restart_with_edge_keys(node, self.authority.edge_key(tls_port))
            servers += f"    server {node.name} 127.0.0.1:{tls_port}\n"
        set_preset(self.cluster, preset, preset, self.host, self.origin)
        config = self.bench.folder / "haproxy.cfg"
        config.write_text(BALANCER.format(port=port) + servers)
        self.bench.start(["haproxy", "-db", "-f", config], self.bench.folder / "haproxy.log")
        eventually("HAProxy", lambda: is_listening(port))
        return int(port)

    def start_browser(self, port: int) -> Browser:
        return Browser(self.bench, self.authority, f"127.0.0.1:{free_port()}", port)


class Person(Tab):
    """A visitor who lets each page finish, also its icon and its late requests, and checks its parts."""

    def __init__(self, browser: Browser, fronts: Fronts):
        super().__init__(browser)
        self.bench, self.site = fronts.bench, f"https://{fronts.host}"

    def finish_page(self) -> str:
        self.bench.cost()
        broken = self.evaluate(FIND_BROKEN)
        require(not broken, f"these parts of a page are broken: {broken}")
        # As an analytics script does.
        self.evaluate("if (!document.cookie.includes('_ga=')) document.cookie = arguments[0]",
                      f"_ga=GA1.1.{secrets.randbelow(10**9)}; path=/")
        return self.read_text()

    def read(self, target: str) -> str:
        self.open(self.site + target)
        return self.finish_page()

    def leave_by(self, script: str, *arguments: object) -> str:
        super().leave_by(script, *arguments)
        return self.finish_page()


NewPerson = Callable[[], Person]


def send_guests(new_person: NewPerson, pages: dict[str, str], private_words: tuple[str, ...]) -> Iterator[None]:
    """Sends one guest per step through `pages`, which maps each target to a text on it.

    Guests enter at different pages, and every second one by a campaign's link."""
    targets = list(pages)
    for number in range(GUESTS):
        guest, first = new_person(), number % len(targets)
        for place, target in enumerate(targets[first:] + targets[:first]):
            campaign = f"?utm_source=news&fbclid={secrets.token_hex(8)}" if number % 2 and not place else ""
            text = guest.read(target + campaign)
            require(pages[target] in text, f"a guest's {target} lacks {pages[target]!r}: {text[:200]!r}")
            source = guest.evaluate("return document.documentElement.outerHTML")
            leaked = [word for word in private_words if word in source]
            require(not leaked, f"a guest's {target} contains {leaked}")
        guest.close()
        yield


def check_protected(target: str, secret: str, owner: Person, *others: Person) -> None:
    """The owner gets the file, also after the others were refused. They never get it."""
    for _ in range(2):
        for _ in range(2):
            own = owner.fetch(target)
            require(secret in own["text"], f"the owner's {target} got {own['status']}, {own['cache']}")
        for other in others:
            got = other.fetch(target)
            require(secret not in got["text"], f"{target} reached another visitor: {got['cache']}")


@dataclasses.dataclass
class Cost:
    """The lines that one front added to the origin's log."""
    lines: list[str]

    @property
    def sent_bytes(self) -> int:
        return sum(int(line.split()[0]) for line in self.lines)

    def count_paths(self) -> collections.Counter[str]:
        return collections.Counter(line.split()[3].partition("?")[0] for line in self.lines)

    def __str__(self) -> str:
        return f"{len(self.lines)} requests and {self.sent_bytes:,} bytes"


def compare(fronts: Fronts, preset: str, nginx_rules: str, visit: Callable[[NewPerson], None]) -> str:
    """Runs `visit` through each front, and fails if Shoal cost the origin more than nginx."""
    bench, costs = fronts.bench, {}
    starts = {"no cache": lambda: fronts.start_nginx(NO_CACHE),
              "nginx": lambda: fronts.start_nginx(CACHE + nginx_rules),
              "Shoal": lambda: fronts.start_shoal(preset)}
    for name, start in starts.items():
        browser = fronts.start_browser(start())
        before, _ = bench.cost()
        try:
            visit(lambda browser=browser: Person(browser, fronts))
        except Trouble as trouble:
            raise Trouble(f"with {name}: {trouble}") from None
        browser.end()
        bench.cost()
        costs[name] = Cost(bench.log_lines("")[before:])
        (bench.folder / f"origin-with-{name.replace(' ', '-')}.log").write_text("\n".join(costs[name].lines))
    shoal, nginx = costs["Shoal"], costs["nginx"]
    observed = f"the origin served {shoal}; with nginx {nginx}; without a cache {costs['no cache']}"
    further = (shoal.count_paths() - nginx.count_paths()).most_common(5)
    require(len(shoal.lines) <= len(nginx.lines) and shoal.sent_bytes <= (1 + BYTES_NOISE) * nginx.sent_bytes,
            f"more than nginx: {observed}. Most further requests: {dict(further)}")
    return observed
