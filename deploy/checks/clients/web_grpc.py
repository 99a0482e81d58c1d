"""grpcio as client and as origin. The client calls the origin, then a node without and with TLS."""

import os
import pathlib
import shutil

from bench import run
from lab import Trouble, eventually, free_port
from web_tools import CertificateAuthority, restart_with_edge_keys, start_cluster

HOST = "grpc.example.com"


def check(bench, is_tls):
    program = (os.environ["SDK_PYTHON"], pathlib.Path(__file__).with_name("grpc_echo.py"))
    authority, origin = CertificateAuthority(bench), f"127.0.0.1:{free_port()}"
    authority.issue(HOST)

    def call(step, address, is_secure):
        try:
            run(bench.new_home(), *program, "call", address, HOST, *([authority.certificate] if is_secure else []))
        except Trouble as trouble:
            raise Trouble(f"{step}: {trouble}") from None

    files, flags = [], ("--origin", f"http://{origin}")
    if is_tls:
        secrets = bench.new_folder("secrets")
        shutil.copy(authority.certificate, secrets / "ca")
        files = [authority.directory / f"{HOST}.{kind}" for kind in ("key", "crt")]
        flags = ("--origin", f"https://{origin}", "--secrets-dir", secrets,
                 "--site", f'origin_tls={{ca="ca", server_name="{HOST}"}}')
    server = bench.start([*program, "serve", origin, *files], bench.folder / "server.log")
    eventually("the gRPC server", lambda: "listening" in server.tail())
    call("control without Shoal", origin, is_tls)

    node, port = start_cluster(bench, 1, *flags, "--host", HOST, "--site", "http2=true").nodes[0], free_port()
    restart_with_edge_keys(node, authority.edge_key(port))
    call("cleartext listener", node.edge.removeprefix("http://"), False)
    call("TLS listener", f"127.0.0.1:{port}", True)
    return "four kinds of call and two errors, by clients with and without TLS"
