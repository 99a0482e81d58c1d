"""Rows of pins: content is pinned once, the upstream is lost, and only then do clients come. The
last node has never seen the content: it was stopped before the pin, and starts in the outage."""

import base64
import dataclasses
import shutil
import signal
import time
from collections.abc import Callable

import buckets
import hub
import images
import indexes
import ollama
import registries
from bench import Bench, Case, arrived, forget, originals, run
from lab import BIN, Cluster, Trouble, eventually, fetch
from tokens import IMAGE, USER

# The site keeps nothing for outages and remembers no permission, so only the pin can serve.
ONLY_PINS = ("ttl.min_s=0", "ttl.stale_if_error_s=0", "rights.remember_s=0")
IMAGE_NAME = f"image:{{origin}}/{IMAGE}:1"
ANYONE = ("--outage-readers", "anyone")
ALL_PLATFORMS = (IMAGE_NAME, "--platform", "all")
BASIC = f"Basic {base64.b64encode(USER.encode()).decode()}"
ASKS_FOR_PASSWORD = (f'if ($http_authorization != "{BASIC}") '
                     """{ add_header WWW-Authenticate 'Basic realm="registry"' always; return 401; } """)


@dataclasses.dataclass
class PinRow:
    """A case, its pin, and how its upstream is lost."""
    prepare: Callable[[Bench], Case]
    # The arguments of `shoal pin`. `{origin}` stands for the origin's host.
    arguments: tuple
    login: str = ""
    lose: Callable[[Bench], None] = Bench.stop_origins
    is_served: bool = True
    # Logs in by a node while the upstream works. The last node then starts before the outage.
    log_in: Callable[[str], None] | None = None


def measure(row, bench, result):
    """Pins one copy, loses the upstream, and runs the client by both nodes."""
    case = row.prepare(bench)
    cluster = Cluster(bench.lab, "cluster", "--super-nodes", "1", "--nodes", "2", "--origin", case.origin,
                      "--store-budget", "256MiB", *case.flags,
                      *(part for key in ONLY_PINS for part in ("--site", key)))
    result["content"] = sum(case.originals.values())
    first, last = cluster.nodes
    last.signal(signal.SIGTERM)
    eventually(f"the end of {last.name}", lambda: not last.runs(), every=0.05)
    arguments = [it.format(origin=case.origin.removeprefix("http://")) for it in row.arguments]
    if row.login:
        (bench.folder / "login").write_text(row.login)
        arguments += ["--login-file", bench.folder / "login"]
    run(bench.new_home(), BIN / "shoal", "pin", "--copies", "1", *arguments,
        SHOAL_ADMIN=first.admin, SHOAL_TOKEN=cluster.token)
    if row.log_in:
        last.again()
        for node in cluster.nodes:
            row.log_in(node.edge)
    row.lose(bench)
    if not row.log_in:
        last.again()
    slowest = 0.0
    for number, node in reversed(list(enumerate(cluster.nodes))):
        home, began = bench.new_home(), time.monotonic()
        try:
            case.client(node.edge, home)
        except Trouble as trouble:
            if row.is_served:
                raise Trouble(f"by node {number}: {trouble}") from None
        slowest = max(slowest, time.monotonic() - began)
        if case.originals.keys() & arrived(home) != (case.originals.keys() if row.is_served else set()):
            raise Trouble(f"by node {number}, files are missing or a private pin is served")
        forget(home)
    result["stopped"] = f"{slowest:.1f} s" if row.is_served else "closed"


def delete(path):
    """Deletes a folder of the image from the registry, which keeps running."""
    def lose(bench):
        shutil.rmtree(bench.folder / "registry/data/docker/registry/v2/repositories" / IMAGE / path)
    return lose


def private_image(bench):
    case = images.with_tokens(None)(bench)
    return dataclasses.replace(case, flags=(*case.flags, "--site", 'credentials.token_hosts=["127.0.0.1"]'))


def image_behind_password(bench: Bench) -> Case:
    """containerd sends its password only after a 401 that asks for it."""
    url, parts = images.registry(bench)
    pull = images.containerd(bench)
    return Case(bench.proxy(url, rules=ASKS_FOR_PASSWORD), lambda edge, home: pull(edge, home, USER),
                originals(*parts), images.flags('rights.unreachable="allow"'))


def resolve_tag(edge: str) -> None:
    """A node cannot check a password in an outage, so the registry must have accepted it there before."""
    headers = {"Authorization": BASIC, "Accept": registries.MANIFEST}
    status, _ = fetch(f"{edge}/v2/{IMAGE}/manifests/1", headers=headers, method="HEAD")
    if status != 200:
        raise Trouble(f"the tag is answered with {status}")


def model(readers):
    def prepare(bench):
        origin, wanted, _ = hub.hub(bench, readers)
        return Case(origin, hub.download, wanted, hub.FLAGS)
    return prepare


def private_bucket(bench):
    """The client names each key, since listings are not pinned."""
    origin, contents = buckets.bucket(bench)

    def client(edge, home):
        for number, key in enumerate(contents):
            run(home, "aws", "--endpoint-url", buckets.STORE, "s3", "cp", "--only-show-errors",
                f"s3://bucket/{key}", home / str(number), HTTP_PROXY=edge, **buckets.LOGIN)
    return Case(origin, client, originals(*contents.values()), buckets.FLAGS)


MODEL_NAME = f"model:{hub.MODEL}"
PREFIX = ("s3://bucket/models/", "--site", buckets.STORE)
KEY = f"{buckets.KEY_ID}:{buckets.SECRET_KEY}"

ROWS = {
    "pin-image": ("containerd, public image", PinRow(registries.docker_hub, (IMAGE_NAME,))),
    "pin-image-deleted": ("containerd, deleted tag", PinRow(
        registries.docker_hub, (IMAGE_NAME,), lose=delete("_manifests/tags/1"))),
    "pin-image-private": ("containerd, private image", PinRow(
        private_image, (IMAGE_NAME,), USER, is_served=False)),
    "pin-image-open": ("containerd, private, for anyone", PinRow(private_image, (IMAGE_NAME, *ANYONE), USER)),
    "pin-image-gone": ("containerd, deleted repository", PinRow(
        private_image, (IMAGE_NAME, *ANYONE), USER, lose=delete(""))),
    "pin-image-allowed": ("containerd, private, Basic login", PinRow(
        image_behind_password, (IMAGE_NAME,), USER, log_in=resolve_tag)),
    "pin-index": ("skopeo --all, attestations", PinRow(indexes.attested(indexes.copy_all), ALL_PLATFORMS)),
    "pin-crane": ("crane pull, attestations", PinRow(indexes.attested(indexes.crane), ALL_PLATFORMS)),
    "pin-cosign": ("cosign verify, bundle", PinRow(indexes.signed(is_bundle=True), (IMAGE_NAME,))),
    "pin-cosign-tag": ("cosign verify, .sig tag", PinRow(indexes.signed(is_bundle=False), (IMAGE_NAME,))),
    "pin-transformers": ("transformers, from_pretrained", PinRow(hub.pretrained, (MODEL_NAME,))),
    "pin-model": ("hf download, public model", PinRow(model(None), (MODEL_NAME,))),
    "pin-model-open": ("hf download, private, for anyone", PinRow(
        model({hub.READER}), (MODEL_NAME, *ANYONE), hub.READER)),
    "pin-ollama": ("ollama pull", PinRow(ollama.prepare, (ollama.NAME,))),
    "pin-s3": ("aws s3 cp, public bucket", PinRow(buckets.public, PREFIX, KEY)),
    "pin-s3-private": ("aws s3 cp, private bucket", PinRow(private_bucket, PREFIX, KEY, is_served=False)),
    "pin-s3-open": ("aws s3 cp, private, for anyone", PinRow(private_bucket, (*PREFIX, *ANYONE), KEY)),
}
