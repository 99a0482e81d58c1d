"""The row of lazy pulls: the stargz snapshotter's library reads a layer from a slow store."""

import os
import pathlib
import subprocess

import images
from bench import ELSEWHERE, RESIGNED, SIGNED, Case, digest, originals, run, run_control
from packages import archive
from tokens import IMAGE
from web_tools import require

# The whole layer takes 12 s, four times as long as stargz.go waits for the last file.
BULK_BYTES, BYTES_PER_S = 24_000_000, 2_000_000
LAST_FILE_BYTES = 20_000
LAYER = "application/vnd.docker.image.rootfs.diff.tar.gzip"


def build_reader(folder):
    """Debian has the library, but not the snapshotter's daemon."""
    done = subprocess.run(
        ["go", "build", "-o", folder / "stargz", pathlib.Path(__file__).with_suffix(".go")],
        env={**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"},
        capture_output=True, text=True, check=False)
    require(done.returncode == 0, f"go build failed; run ci/deps.sh more-clients: {done.stderr[:300]}")
    return folder / "stargz"


def prepare(bench):
    folder, last = bench.new_folder("stargz"), bench.content(LAST_FILE_BYTES)
    reader = build_reader(folder)
    (folder / "plain").write_bytes(archive({"bulk": bench.content(BULK_BYTES), "last": last}))
    run(folder, reader, "convert", "plain", "layer")
    layer = (folder / "layer").read_bytes()
    url, _ = images.registry(
        bench, lambda data: bench.files(data, ELSEWHERE, f"{SIGNED} limit_rate {BYTES_PER_S};"),
        push=lambda url: images.push_layers(url, IMAGE, b"{}", {LAYER: layer}))

    def client(edge, home):
        run(home, reader, "read", f"{edge.removeprefix('http://')}/{IMAGE}:1", f"sha256:{digest(layer)}")
    return run_control(bench, Case(bench.proxy(url, rules=RESIGNED), client, originals(layer, last),
                                   images.flags(f'follow=["{ELSEWHERE}"]'), public=True))


ROWS = {"stargz": ("stargz library, a slow layer", prepare)}
