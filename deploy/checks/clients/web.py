"""Rows of web sites, gRPC and video: real applications, most behind a preset.

Each row runs in a network namespace with only loopback, so that no browser or application can reach
another host. A row returns what it observed, or raises `Trouble`."""

import os
import pathlib
import subprocess
import sys

import app_django
import app_dokuwiki
import app_vite
import app_wordpress
import web_django
import web_grpc
import web_haproxy
import web_players
import web_video
import web_wordpress
from bench import Bench
from lab import Trouble

ROWS = {
    "app-wordpress": ("Chromium: WordPress with a shop", app_wordpress.check),
    "app-django": ("Chromium: Django with uploads", app_django.check),
    "app-dokuwiki": ("Chromium: DokuWiki with an ACL", app_dokuwiki.check),
    "app-vite": ("Chromium: a Vite build", app_vite.check),
    "deployments": ("Chromium: ten rolls of a Vite site", app_vite.check_deployments),
    "wordpress": ("WordPress: an editor and guests", web_wordpress.check),
    "django": ("Chromium: two sites over TLS", web_django.check),
    "hls": ("ffmpeg: 30 viewers, signed URLs", web_video.check),
    "hls-parts": ("hls.js: low-latency byte ranges", web_players.check_hls_parts),
    "dash": ("Shaka Player: live DASH", web_players.check_dash),
    "grpc": ("grpcio, cleartext origin", lambda bench: web_grpc.check(bench, is_tls=False)),
    "grpc-tls": ("grpcio, TLS origin", lambda bench: web_grpc.check(bench, is_tls=True)),
    "haproxy": ("curl, through the PROXY protocol", web_haproxy.check),
}


def run_isolated(name, folder):
    """Runs a row in a new network namespace, and returns what it observed."""
    if os.geteuid() != 0:
        raise Trouble("a network namespace needs root")
    done = subprocess.run(["unshare", "--net", sys.executable, __file__, name, folder / "run"],
                          stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise Trouble(done.stdout.strip() or f"the row ended with status {done.returncode}")
    return done.stdout.strip()


def main(name, folder):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    bench = Bench(pathlib.Path(folder))
    try:
        print(ROWS[name][1](bench))
    except (Trouble, OSError) as trouble:
        print(trouble)
        return 1
    finally:
        bench.end()
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
