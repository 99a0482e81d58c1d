"""Rows of public registries: nginx adds their behaviours to the distribution project's server."""

import json

from bench import ELSEWHERE, RESIGNED, SIGNED, Case, originals, run
from changes import measure_change
from images import OCI, containerd, flags, registry, skopeo
from lab import Trouble, fetch, free_port
from packages import put
from tokens import IMAGE, USER, Tokens

FOLLOW = f'follow=["{ELSEWHERE}"]'
MANIFEST = f"{OCI}manifest.v1+json"
HARBOR = 'add_header Set-Cookie "sid=$request_id; Path=/; HttpOnly" always; '
ECR = 'set $line $request_method$uri; if ($line ~ "^HEAD.*/blobs/") { return 401; } '
# Layers move to a relative path of the same host, which needs the token too.
GOOGLE = (r"proxy_redirect ~^http://downloads\.test/(.*)$ /artifacts-downloads/$1; "
          "location ~ ^/artifacts-downloads/(.*)$ {{ alias {}/$1; "
          'if ($http_authorization = "") {{ return 403; }} add_header Cache-Control "private, max-age=0"; }} ')
# Redirects without checking that the blob exists.
KUBERNETES = ('if ($uri ~ "/blobs/sha256:(..)(.+)$") '
              "{{ return 307 {}/docker/registry/v2/blobs/sha256/$1/$1$2/data; }} ")
PAGED_TAGS = (f"location = /v2/{IMAGE}/tags/list {{ default_type application/json; "
              f"""if ($arg_last = "") {{ add_header Link '</v2/{IMAGE}/tags/list?last=1>; rel="next"'; """
              """return 200 '{"tags": ["1"]}'; } return 200 '{"tags": ["2"]}'; } """)


def start_docker_hub(bench):
    """A public image needs a token too, from another host. Returns the URL and the image's files."""
    tokens = Tokens(bench)
    tokens.readers.add(("", IMAGE))
    tokens.settings["realm"] = bench.proxy(tokens.url, ELSEWHERE) + "/token"
    url, parts = registry(bench, tokens=tokens)
    return bench.proxy(url, rules=PAGED_TAGS), parts


def check_pull_limit(bench):
    """Docker Hub counts every `GET` of a manifest, also one that gets 304."""
    counted = bench.log_lines(" (200|304) GET .*/manifests/")
    if len(counted) != 1:
        raise Trouble(f"two pulls of one image count as {len(counted)}")


def docker_hub(bench):
    origin, parts = start_docker_hub(bench)
    name = origin.removeprefix("http://")
    site = flags(f'registries=["{name}={origin}"]', f'credentials.token_hosts=["{ELSEWHERE}"]')
    return Case(origin, containerd(bench, mirrored=name), originals(*parts), site,
                lambda _nodes: check_pull_limit(bench), public=True)


def prefix(bench):
    """The manual's registries.conf. The default origin has another image of the same name."""
    default, _ = registry(bench)
    mirrored, parts = start_docker_hub(bench)
    # Nothing listens there, so skopeo cannot fall back to the registry.
    name = f"127.0.0.1:{free_port()}"

    def locate(edge):
        return f"{edge.removeprefix('http://')}/{name.replace(':', '__')}"

    def client(edge, home):
        put(home, ".config/containers/registries.conf",
            f'[[registry]]\nlocation = "{name}"\n'
            f'[[registry.mirror]]\nlocation = "{locate(edge)}"\ninsecure = true\n')
        run(home, "skopeo", "copy", "--insecure-policy", "--preserve-digests", f"docker://{name}/{IMAGE}:1",
            f"dir:{home / 'image'}")

    def check(nodes):
        check_pull_limit(bench)
        home = bench.new_home()
        run(home, "skopeo", "list-tags", "--tls-verify=false", f"docker://{locate(nodes[0].edge)}/{IMAGE}")
        if '"2"' not in (home / "client.log").read_text():
            raise Trouble("the second page of tags is missing")
    site = flags(f'registries=["{name}={mirrored}"]', f'credentials.token_hosts=["{ELSEWHERE}"]')
    return Case(bench.proxy(default), client, originals(*parts), site, check, public=True)


def google(bench):
    """A private image, which the site's own account fetches."""
    folders = []

    def redirect(data):
        folders.append(data)
        return "http://downloads.test"
    url, parts = registry(bench, redirect, Tokens(bench))
    secrets = bench.new_folder("secrets")
    put(secrets, "account", USER)
    (secrets / "account").chmod(0o600)
    site = flags('credentials.scheme="registry"', 'credentials.secret="account"',
                 'credentials.token_hosts=["127.0.0.1"]')
    pull = containerd(bench)
    return Case(bench.proxy(url, rules=GOOGLE.format(folders[0])), lambda edge, home: pull(edge, home, USER),
                originals(*parts), (*site, "--secrets-dir", str(secrets)))


def kubernetes(bench):
    stores = []

    def redirect(data):
        stores.append(bench.files(data, ELSEWHERE))
        return stores[0]
    url, parts = registry(bench, redirect)

    def check(nodes):
        status, _ = fetch(f"{nodes[0].edge}/v2/{IMAGE}/blobs/sha256:{'0' * 64}")
        if status != 404:
            raise Trouble(f"a missing blob is answered with {status}")
    return Case(bench.proxy(url, rules=KUBERNETES.format(stores[0])), containerd(bench), originals(*parts),
                flags(FOLLOW), check, public=True)


def ecr(bench):
    url, parts = registry(bench, lambda data: bench.files(data, ELSEWHERE, SIGNED))
    return Case(bench.proxy(url, rules=ECR + RESIGNED), containerd(bench), originals(*parts), flags(FOLLOW),
                public=True)


def harbor(bench):
    url, parts = registry(bench)
    return Case(bench.proxy(url, rules=HARBOR), skopeo, originals(*parts), flags(), public=True)


def moved_tag(bench):
    url, parts = registry(bench)
    path, accept = f"/v2/{IMAGE}/manifests/latest", {"Accept": MANIFEST}
    manifest = json.loads(fetch(f"{url}/v2/{IMAGE}/manifests/1", headers=accept)[1])

    def push(version):
        data = json.dumps({**manifest, "annotations": {"version": version}}).encode()
        status, _ = fetch(url + path, headers={"Content-Type": MANIFEST}, data=data, method="PUT")
        if status != 201:
            raise Trouble(f"the registry answers a push with {status}")
    push("1")
    return Case(bench.proxy(url), skopeo, originals(*parts), flags(),
                lambda nodes: measure_change(bench, nodes, path, accept, lambda: push("2")), public=True)


ROWS = {
    "prefix": ("skopeo, registry as a prefix", prefix),
    "docker-hub": ("containerd, as Docker Hub", docker_hub),
    "google": ("containerd, as Google, site account", google),
    "kubernetes": ("containerd, as registry.k8s.io", kubernetes),
    "ecr": ("containerd, as public ECR", ecr),
    "harbor": ("skopeo, as Harbor", harbor),
    "moved-tag": ("skopeo, then a tag moves", moved_tag),
}
