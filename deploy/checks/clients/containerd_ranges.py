"""The row of parallel pulls: containerd's library reads a layer in ranges from a store that limits each connection."""

import os
import pathlib
import shutil
import subprocess

import images
from bench import ELSEWHERE, RESIGNED, SIGNED, Case, digest, originals, run, run_control
from tokens import IMAGE
from web_tools import require

MODULE = "github.com/containerd/containerd/v2 v2.1.4"
# One connection would need 48 s, and containerd's eight need 8 s.
LAYER_BYTES = 96_000_000
BYTES_PER_S = 2_000_000
PULL_S_MAX = 16
LAYER = "application/vnd.docker.image.rootfs.diff.tar.gzip"


def build_client(folder):
    """Parallel ranges need containerd 2.1, which is newer than Debian's daemon."""
    shutil.copy(pathlib.Path(__file__).with_suffix(".go"), folder)
    (folder / "go.mod").write_text(f"module containerd-ranges\ngo 1.27\nrequire {MODULE}\n")
    done = subprocess.run(["go", "build", "-mod=mod", "-buildvcs=false"], cwd=folder,
                          env={**os.environ, "CGO_ENABLED": "0"}, capture_output=True, text=True, check=False)
    require(done.returncode == 0, f"go build failed: {done.stderr[-300:]}")
    return folder / "containerd-ranges"


def prepare(bench):
    program = build_client(bench.new_folder("containerd"))
    layer = bench.content(LAYER_BYTES)
    name = f"sha256:{digest(layer)}"
    url, _ = images.registry(
        bench, lambda data: bench.files(data, ELSEWHERE, f"{SIGNED} limit_rate {BYTES_PER_S};"),
        push=lambda url: images.push_layers(url, IMAGE, b"{}", {LAYER: layer}))

    def client(edge, home):
        run(home, program, f"{edge.removeprefix('http://')}/{IMAGE}:1", name, str(LAYER_BYTES))
    flags = images.flags(f'follow=["{ELSEWHERE}"]', "registries=[]")
    return run_control(bench, Case(bench.proxy(url, rules=RESIGNED), client, originals(layer), flags,
                                   seconds_max=PULL_S_MAX, public=True))


ROWS = {"containerd-ranges": ("containerd library, 8 slow ranges", prepare)}
