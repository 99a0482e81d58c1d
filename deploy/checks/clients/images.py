"""Rows of image registries: the distribution project's own server, with skopeo and containerd."""

import gzip
import http.server
import json
import os
import pathlib
import tempfile
import time
import urllib.request

from bench import CLIENT_S_MAX, ELSEWHERE, RESIGNED, SIGNED, Case, digest, originals, prefetched, run
from lab import Trouble, eventually, fetch, free_port
from packages import archive
from tokens import IMAGE, USER, Tokens

# How much later a pull may end because of a mirror that does not work, and longer than any pull.
LATE_S_MAX, FOR_EVER_S = 20, 600
# Of each layer; an image has three.
LAYER_BYTES = 3_000_000
OCI = "application/vnd.oci.image."


def registry(bench, redirects_to=None, tokens=None, source=None, push=None):
    """Starts a registry with an image, `source` in the words of skopeo or one of ours; returns its own
    URL and the files of ours. `push` is called with that URL, and uploads other content instead."""
    port, folder = free_port(), bench.new_folder("registry")
    config = {"version": 0.1, "log": {"level": "warn"}, "http": {"addr": f"127.0.0.1:{port}"},
              "storage": {"filesystem": {"rootdirectory": str(folder / "data")}}}
    if tokens:
        config["auth"] = {"token": tokens.settings}
    parts = [] if source or push else write_image(bench, folder / "image")
    own = bench.start(["docker-registry", "serve", write(folder, config)], folder / "log")
    url = f"http://127.0.0.1:{port}"
    eventually("the registry", lambda: fetch(f"{url}/v2/", 2)[0], every=0.05)
    if push:
        push(url)
    else:
        run(bench.new_home(), "skopeo", "copy", "--insecure-policy", "--dest-tls-verify=false",
            "--all", "--preserve-digests", *(["--dest-creds", USER] if tokens else []),
            source or f"oci:{folder / 'image'}:1", f"docker://127.0.0.1:{port}/{IMAGE}:1")
    if redirects_to:
        # It redirects to the files it has, as with a bucket: only now, when it is filled.
        config["middleware"] = {"storage": [
            {"name": "redirect", "options": {"baseurl": redirects_to(folder / "data")}}]}
        own.end()
        bench.start(["docker-registry", "serve", write(folder, config)], folder / "log")
        eventually("the registry", lambda: fetch(f"{url}/v2/", 2)[0], every=0.05)
    return url, parts


def push_layers(url, repository, config, layers):
    """Uploads a Docker manifest with the tag 1. `layers` maps media types to contents."""
    def send(method, target, data, kind="application/octet-stream"):
        request = urllib.request.Request(target, data, {"Content-Type": kind}, method=method)
        with urllib.request.urlopen(request, timeout=CLIENT_S_MAX) as response:
            return response.headers["Location"]

    def put(kind, data):
        upload = send("POST", f"{url}/v2/{repository}/blobs/uploads/", b"")
        send("PUT", f"{upload}&digest=sha256:{digest(data)}", data)
        return {"mediaType": kind, "digest": f"sha256:{digest(data)}", "size": len(data)}
    manifest = {"schemaVersion": 2, "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
                "config": put("application/vnd.docker.container.image.v1+json", config),
                "layers": [put(*layer) for layer in layers.items()]}
    send("PUT", f"{url}/v2/{repository}/manifests/1", json.dumps(manifest).encode(), manifest["mediaType"])


def write(folder, config):
    """A configuration file: JSON is YAML too."""
    path = folder / "config.yml"
    path.write_text(json.dumps(config))
    return path


def write_image(bench, folder):
    """An image in OCI's layout; returns the files that a client must get."""
    blobs = folder / "blobs/sha256"
    blobs.mkdir(parents=True)

    def put(kind, data):
        (blobs / digest(data)).write_bytes(data)
        return {"mediaType": OCI + kind, "digest": f"sha256:{digest(data)}", "size": len(data)}
    layers = [archive({f"data-{number}.bin": bench.content(LAYER_BYTES)}) for number in range(3)]
    config = put("config.v1+json", json.dumps({
        "architecture": "amd64", "os": "linux", "config": {},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest(gzip.decompress(one))}" for one in layers]},
    }).encode())
    manifest = put("manifest.v1+json", json.dumps({
        "schemaVersion": 2, "mediaType": f"{OCI}manifest.v1+json", "config": config,
        "layers": [put("layer.v1.tar+gzip", layer) for layer in layers]}).encode())
    manifest["annotations"] = {"org.opencontainers.image.ref.name": "1"}
    (folder / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
    (folder / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [manifest]}))
    return sorted(blobs.iterdir())


def skopeo(edge, home, user=None):
    """Pulls the image into a folder."""
    login = ["--src-creds", user] if user else ["--src-no-creds"]
    run(home, "skopeo", "copy", "--insecure-policy", "--src-tls-verify=false", "--preserve-digests",
        *login, f"docker://{edge.removeprefix('http://')}/{IMAGE}:1", f"dir:{home / 'image'}")


def containerd(bench, mirrored=None):
    """A client that pulls by a containerd of its own. With `mirrored`, the node is a mirror for the
    registry of that address."""
    def client(edge, home, user=None):
        if os.geteuid():
            raise Trouble("containerd needs root: run this row as root")
        # A socket's path has 107 characters at most.
        with tempfile.TemporaryDirectory(prefix="shoal-") as short:
            socket = pathlib.Path(short) / "sock"
            write_containerd(home, socket)
            daemon = bench.start(["containerd", "--config", home / "containerd.toml"],
                                 home / "containerd.log")
            eventually("containerd", socket.exists, every=0.05)
            node = edge.removeprefix("http://")
            where = ["--plain-http", f"{node}/{IMAGE}:1"]
            if mirrored:
                hosts = home / "certs.d" / mirrored
                hosts.mkdir(parents=True)
                (hosts / "hosts.toml").write_text(
                    f'server = "http://{mirrored}"\n[host."{edge}"]\n'
                    'capabilities = ["pull", "resolve"]\n')
                where = ["--hosts-dir", home / "certs.d", f"{mirrored}/{IMAGE}:1"]
            try:
                run(home, "ctr", "--address", socket, "content", "fetch",
                    *(["--user", user] if user else []), *where)
            finally:
                daemon.end()
    return client


def write_containerd(home, socket):
    (home / "containerd.toml").write_text(
        f'version = 2\nroot = "{home}/root"\nstate = "{socket.parent}/state"\n'
        'disabled_plugins = ["io.containerd.grpc.v1.cri"]\n'
        f'[grpc]\naddress = "{socket}"\n[ttrpc]\naddress = "{socket}.ttrpc"\n')


def anonymous(client):
    def prepare(bench):
        url, parts = registry(bench)
        return Case(bench.proxy(url), client or containerd(bench), originals(*parts), flags(),
                    public=True)
    return prepare


def mirror(bench):
    """One site for several registries, which containerd selects by `ns`."""
    url, parts = registry(bench)
    origin = bench.proxy(url)
    name = origin.removeprefix("http://")
    return Case(origin, containerd(bench, mirrored=name), originals(*parts),
                flags(f'registries=["{name}={origin}"]'), public=True)


class Silent(http.server.BaseHTTPRequestHandler):
    """A registry that accepts connections and never answers."""
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        time.sleep(FOR_EVER_S)

    do_HEAD = do_GET

    def log_message(self, *_):
        pass


class Stalling(Silent):
    """A registry that stops in the middle of each layer, and never sends the rest."""

    def do_GET(self):
        if self.headers["range"]:
            time.sleep(FOR_EVER_S)
            self.close_connection = True
            return
        status, body = fetch(self.server.registry + self.path,
                             headers={"accept": self.headers["accept"] or "*/*"})
        self.send_response(status)
        self.send_header("content-length", len(body))
        if "/manifests/" in self.path:
            self.send_header("content-type", f"{OCI}manifest.v1+json")
            self.send_header("docker-content-digest", f"sha256:{digest(body)}")
        self.send_header("etag", f'"{digest(body)}"')
        self.end_headers()
        if self.command == "HEAD":
            return
        if len(body) >= LAYER_BYTES:
            self.wfile.write(body[:LAYER_BYTES // 2])
            time.sleep(FOR_EVER_S)
            self.close_connection = True
            return
        self.wfile.write(body)

    do_HEAD = do_GET


def useless_mirror(handler):
    """Nodes reach only a registry that does not work; containerd reaches the real one too."""
    def prepare(bench):
        url, parts = registry(bench)
        name, broken = url.removeprefix("http://"), bench.imitate(handler, registry=url)
        return Case(url, containerd(bench, mirrored=name), originals(*parts),
                    flags(f'registries=["{name}={broken}"]'), seconds_max=LATE_S_MAX, public=True)
    return prepare


def with_tokens(client):
    def prepare(bench):
        url, parts = registry(bench, tokens=Tokens(bench))
        own = client or containerd(bench)
        return Case(bench.proxy(url), lambda edge, home: own(edge, home, USER), originals(*parts),
                    flags())
    return prepare


def redirecting(client):
    def prepare(bench):
        url, parts = registry(bench, lambda data: bench.files(data, ELSEWHERE, SIGNED))
        return Case(bench.proxy(url, rules=RESIGNED), client or containerd(bench),
                    originals(*parts), flags(f'follow=["{ELSEWHERE}"]'), public=True)
    return prepare


def flags(*site):
    return ("--preset", "registry", *(part for value in site for part in ("--site", value)))


ROWS = {
    "registry": ("skopeo, anonymous", anonymous(skopeo)),
    "registry-containerd": ("containerd, anonymous", anonymous(None)),
    "mirror": ("containerd, mirror by ns", mirror),
    "mirror-prefetch": ("containerd, after a prefetch", prefetched(mirror, f"image:{{origin}}/{IMAGE}:1")),
    "mirror-silent": ("containerd, mirror never answers", useless_mirror(Silent)),
    "mirror-stalls": ("containerd, mirror stops in layers", useless_mirror(Stalling)),
    "tokens": ("skopeo, Bearer tokens", with_tokens(skopeo)),
    "tokens-containerd": ("containerd, Bearer tokens", with_tokens(None)),
    "tokens-prefetch": ("containerd, prefetch with a login",
                        prefetched(with_tokens(None), f"image:{{origin}}/{IMAGE}:1", login=USER,
                                   flags=("--site", 'credentials.token_hosts=["127.0.0.1"]'))),
    "redirects": ("skopeo, blobs on another host", redirecting(skopeo)),
    "redirects-containerd": ("containerd, blobs on another host", redirecting(None)),
}
