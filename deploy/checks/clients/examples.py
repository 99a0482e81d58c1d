"""A row for each folder in deploy/examples. Its site runs as written, but with its upstream on loopback."""

import json
import pathlib
from collections.abc import Callable
from typing import Any

import yaml
from bench import Bench, Case, originals, run
from images import containerd, registry
from lab import ROOT, Trouble
from tokens import USER, Tokens

EXAMPLES = ROOT / "deploy/examples"
FILE_BYTES = 3_000_000
# What the upstream of each example without a client of its own sends with a file.
HEADERS = {"web-origin": 'add_header Cache-Control "max-age=600";', "object-store": ""}


def read_site(example: str) -> dict[str, Any]:
    """The site keys of the example's CacheSite."""
    documents = yaml.safe_load_all((EXAMPLES / example / "site.yaml").read_text())
    spec = next(it["spec"] for it in documents if it["kind"] == "CacheSite")
    del spec["clusterRef"]
    return dict(spec)


def format_toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {format_toml(it)}" for key, it in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(format_toml, value)) + "]"
    return json.dumps(value)


def list_flags(site: dict[str, Any]) -> tuple[str, ...]:
    """The flags of `shoal up` for a site, except for its origin."""
    flags = ["--preset", str(site["preset"])] if "preset" in site else []
    for host in site["hosts"]:
        flags += ["--host", host]
    for key in site.keys() - {"hosts", "origin", "preset"}:
        flags += ["--site", f"{key}={format_toml(site[key])}"]
    return tuple(flags)


def pull_image(bench: Bench, example: str) -> Case:
    """A private image, from a registry with tokens."""
    site = read_site(example)
    url, parts = registry(bench, tokens=Tokens(bench))
    origin = bench.proxy(url)
    name = origin.removeprefix("http://")
    site["registries"] = [f"{name}={origin}"]
    pull = containerd(bench, mirrored=name)
    return Case(origin, lambda edge, home: pull(edge, home, USER), originals(*parts), list_flags(site))


def download_file(bench: Bench, example: str) -> Case:
    if example not in HEADERS:
        raise Trouble(f"add the example {example} to HEADERS in examples.py")
    site = read_site(example)
    host = site["hosts"][0]
    file = bench.new_folder("files") / "file"
    file.write_bytes(bench.content(FILE_BYTES))

    def download(edge: str, home: pathlib.Path) -> None:
        for _ in range(2):
            run(home, "curl", "--silent", "--show-error", "--fail", "--header", f"Host: {host}",
                "--dump-header", "head", "--output", "file", f"{edge}/file")
        if "; hit" not in (home / "head").read_text():
            raise Trouble("the second request is no hit")
    return Case(bench.files(file.parent, rules=HEADERS[example]), download, originals(file), list_flags(site))


def build_row(example: str) -> tuple[str, Callable[[Bench], Case]]:
    if example == "registry-mirror":
        return "containerd, Bearer tokens", lambda bench: pull_image(bench, example)
    return "curl", lambda bench: download_file(bench, example)


ROWS = {f"example-{folder.name}": build_row(folder.name) for folder in sorted(EXAMPLES.iterdir())}
