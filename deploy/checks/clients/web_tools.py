"""What the rows of web.py share: sites, certificates, and an HTTP client."""

import dataclasses
import http.client
import os
import socket
import subprocess
import urllib.parse

from bench import CLIENT_S_MAX, run
from lab import BIN, Cluster, Trouble, eventually, free_port, with_key


def require(condition, problem):
    if not condition:
        raise Trouble(problem)


def run_shoal(*arguments):
    """Returns the command's output."""
    done = subprocess.run([BIN / "shoal", *map(str, arguments)], capture_output=True, text=True,
                          timeout=CLIENT_S_MAX, check=False)
    require(done.returncode == 0, f"shoal {arguments[0]}: {done.stderr.strip()}")
    return done.stdout.strip()


def start_cluster(bench, nodes, *flags):
    return Cluster(bench.lab, "cluster", "--super-nodes", "1", "--nodes", nodes, *flags)


def restart_with_edge_keys(node, *lines):
    node.again(with_key("edge", "\n".join(lines)))


def set_site(cluster, *arguments):
    run_shoal("site", "set", *arguments, "--admin", cluster.nodes[0].admin,
              "--token-file", cluster.facts["token_file"])


def set_preset(cluster, name, preset, host, origin, *keys):
    set_site(cluster, name, f"preset={preset}", f"hosts={host}", f"origin={origin}", *keys)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def start_php(bench):
    """Returns the port of a FastCGI server."""
    port = free_port()
    # By default, it ends after 500 requests.
    bench.start(["php-cgi", "-d", f"session.save_path={bench.new_folder('sessions')}", "-b", f"127.0.0.1:{port}"],
                bench.folder / "php.log", env={**os.environ, "PHP_FCGI_MAX_REQUESTS": "0"})
    eventually("PHP", lambda: is_listening(port))
    return port


class CertificateAuthority:
    """Writes certificates into `directory`, in the layout of `edge.tls.dir`."""

    NEW_CERTIFICATE = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                       "ec_paramgen_curve:P-256", "-nodes", "-days", "2")

    def __init__(self, bench):
        self.home, self.directory = bench.new_folder("ca"), bench.new_folder("certificates")
        self.certificate = self.home / "ca.crt"
        run(self.home, *self.NEW_CERTIFICATE, "-subj", "/CN=Test CA", "-keyout", "ca.key",
            "-out", self.certificate)

    def issue(self, host):
        run(self.home, *self.NEW_CERTIFICATE, "-subj", f"/CN={host}", "-CA", self.certificate,
            "-CAkey", "ca.key", "-addext", f"subjectAltName=DNS:{host}",
            "-addext", "basicConstraints=CA:FALSE",
            "-keyout", self.directory / f"{host}.key", "-out", self.directory / f"{host}.crt")

    def edge_key(self, port):
        return f'tls = {{ listen = "127.0.0.1:{port}", dir = "{self.directory}" }}'


@dataclasses.dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def text(self):
        return self.body.decode(errors="replace")

    @property
    def cache_status(self):
        return self.headers.get("Cache-Status", "")

    @property
    def is_hit(self):
        return "; hit" in self.cache_status


class Visitor:
    """A client of one host that keeps cookies, whatever their path, and follows no redirect."""

    def __init__(self, host, headers=None, **cookies):
        self.host, self.headers, self.cookies = host, headers or {}, cookies

    def request(self, node, target, method="GET", form=None, headers=None):
        sent = {"Host": self.host, **self.headers, **(headers or {})}
        if self.cookies:
            sent["Cookie"] = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        if form:
            method, sent["Content-Type"] = "POST", "application/x-www-form-urlencoded"
        connection = http.client.HTTPConnection(urllib.parse.urlsplit(node.edge).netloc,
                                                timeout=CLIENT_S_MAX)
        try:
            connection.request(method, target, form and urllib.parse.urlencode(form), sent)
            reply = connection.getresponse()
            response = Response(reply.status, reply.headers, reply.read())
        except http.client.HTTPException as error:
            raise Trouble(f"{method} {target}: {error!r}") from None
        finally:
            connection.close()
        for line in response.headers.get_all("Set-Cookie", []):
            name, _, value = line.split(";")[0].partition("=")
            self.cookies[name] = value
            if "max-age=0" in line.lower():
                del self.cookies[name]
        return response
