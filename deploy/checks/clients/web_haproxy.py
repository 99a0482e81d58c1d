"""HAProxy passes TCP connections, plain and TLS, to two nodes with the preset `static`. One node gets
version 1 of the PROXY protocol, the other version 2. Clients differ by their loopback address."""

import re

from bench import run
from lab import eventually, fetch, free_port
from web_tools import (CertificateAuthority, Visitor, require, restart_with_edge_keys, set_preset, set_site,
                       start_cluster)

HOST = "www.example.com"
BALANCER, PUBLISHER, READER, CRAWLER = "127.0.0.2", "127.0.0.7", "127.0.0.8", "127.0.0.9"
VERSIONS = ("send-proxy", "send-proxy-v2")
PAGE = "<p>A page.</p>\n" * 200
BURST = 30

DEFAULTS = """defaults
    mode tcp
    timeout connect 5s
    timeout client 1m
    timeout server 1m
    option httpchk GET /.well-known/shoal/health
"""
LISTENER = """listen {name}
    bind 127.0.0.1:{port}
    server node {node} source {source} {version} check inter 500ms {check}
"""


class Route:
    """HAProxy's two ports for one node."""

    def __init__(self, bench, authority, node, version):
        self.bench, self.authority, self.node = bench, authority, node
        self.ports = {"http": free_port(), "https": free_port()}
        self.log, tls_port = bench.folder / f"{node.name}-access.log", free_port()
        restart_with_edge_keys(node, authority.edge_key(tls_port), f'proxy_protocol_from = ["{BALANCER}"]',
                               f'access_log = "{self.log}"', 'access_log_format = "combined"',
                               'access_log_addresses = "full"')
        targets = {"http": (node.edge.removeprefix("http://"), ""),
                   "https": (f"127.0.0.1:{tls_port}", f"check-ssl check-sni {HOST} verify none")}
        self.config = "".join(
            LISTENER.format(name=f"{node.name}-{scheme}", port=self.ports[scheme], node=address,
                            source=BALANCER, version=version, check=f"check-send-proxy {check}")
            for scheme, (address, check) in targets.items())

    def curl(self, client, path, *flags, scheme="https"):
        """Returns the status of each request, and the last body. `path` may be one of curl's globs."""
        home = self.bench.new_home()
        run(home, "curl", "--silent", "--show-error", "--interface", client, "--user-agent", "row",
            "--cacert", self.authority.certificate, "--connect-to", f"::127.0.0.1:{self.ports[scheme]}",
            "--write-out", r"status=%{http_code}\n", "--output", "body", *flags, f"{scheme}://{HOST}{path}")
        statuses = re.findall(r"^status=(\d+)$", (home / "client.log").read_text(), re.MULTILINE)
        body = home / "body"
        return [int(status) for status in statuses], body.read_text() if body.exists() else ""


def check_log(route):
    require(route.curl(READER, "/a.html", scheme="http")[0] in ([301], [308]), "HTTP is not redirected")
    for protocol in ("--http1.1", "--http2"):
        got = route.curl(READER, "/a.html", protocol, "--compressed", "--referer", "https://example.com/",
                         "--header", f"X-Forwarded-For: {PUBLISHER}")
        require(got == ([200], PAGE), f"curl {protocol} got {got[0]}, or another page")
    line = re.compile(rf'^{re.escape(READER)} - - \[.+\] "GET \S*/a\.html HTTP/[\d.]+" 200 \d+ '
                      r'"https://example\.com/" "row"$', re.MULTILINE)
    eventually(f"the client's address in {route.log}", lambda: len(line.findall(route.log.read_text())) == 2)


def check_purge(route, file):
    old, new = f"old at {route.node.name}", f"new at {route.node.name}"
    file.write_text(old)
    route.curl(READER, f"/{file.name}")
    file.write_text(new)
    refused, _ = route.curl(READER, f"/{file.name}", "--request", "PURGE",
                            "--header", f"X-Forwarded-For: {PUBLISHER}")
    require(refused == [403], f"a reader's PURGE got {refused}")
    require(route.curl(READER, f"/{file.name}")[1] == old, "the page was not cached")
    allowed, _ = route.curl(PUBLISHER, f"/{file.name}", "--request", "PURGE")
    require(allowed == [200], f"the publisher's PURGE got {allowed}")
    require(route.curl(READER, f"/{file.name}")[1] == new, "the purged page is still served")


def check_limit(route):
    """Returns how many of the crawler's requests were refused."""
    statuses, _ = route.curl(CRAWLER, f"/a.html?[1-{BURST}]")
    require(set(statuses) == {200, 429}, f"the crawler got {statuses}")
    require(route.curl(READER, "/a.html")[0] == [200], "the crawler's limit applies to another client")
    return statuses.count(429)


def check(bench):
    authority, root = CertificateAuthority(bench), bench.new_folder("files")
    authority.issue(HOST)
    (root / "www").mkdir()
    (root / "www/a.html").write_text(PAGE)
    cluster = start_cluster(bench, len(VERSIONS))
    routes = [Route(bench, authority, *pair) for pair in zip(cluster.nodes, VERSIONS, strict=True)]
    set_preset(cluster, "www", "static", HOST, bench.files(root), "origin_path=/www", "https.redirect=true",
               f'purge.from=["{PUBLISHER}"]')
    config = bench.folder / "haproxy.cfg"
    config.write_text(DEFAULTS + "".join(route.config for route in routes))
    haproxy = bench.start(["haproxy", "-db", "-f", config], bench.folder / "haproxy.log")
    eventually("HAProxy", lambda: fetch(f"http://127.0.0.1:{routes[-1].ports['http']}/", 2)[0])

    for route in routes:
        check_log(route)
        check_purge(route, root / f"www/{route.node.name}.html")
        direct = Visitor(HOST).request(route.node, "/a.html")
        require(direct.status in (301, 308), f"a client without HAProxy got {direct.status}")
    set_site(cluster, "www", "client_limits={ requests_per_s = 1, burst_s = 5 }")
    refused = sum(check_limit(route) for route in routes)
    require("is DOWN" not in haproxy.log.read_text(), f"a health check failed: {haproxy.tail()}")
    return (f"versions 1 and 2 name the client in logs, purges and limits; {refused} of a crawler's "
            f"{BURST * len(routes)} requests got 429")
