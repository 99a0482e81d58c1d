"""A checksum database of Go with one module, as static files."""

import base64
import hashlib

from bench import ELSEWHERE, digest, run


def encode(data):
    return base64.b64encode(data).decode()


def hash_files(files):
    """The hash of files by name, as go.sum has it."""
    lines = "".join(f"{digest(files[name])}  {name}\n" for name in sorted(files))
    return "h1:" + encode(hashlib.sha256(lines.encode()).digest())


def sign(bench, text):
    """Returns a new Ed25519 public key, and its signature of `text`."""
    home = bench.new_home()
    (home / "text").write_text(text)
    run(home, "openssl", "genpkey", "-algorithm", "ed25519", "-out", "key")
    run(home, "openssl", "pkey", "-in", "key", "-pubout", "-outform", "DER", "-out", "public")
    run(home, "openssl", "pkeyutl", "-sign", "-rawin", "-inkey", "key", "-in", "text", "-out", "signature")
    return (home / "public").read_bytes()[-32:], (home / "signature").read_bytes()


def checksum_database(bench, module, files):
    """Serves the database for version 1.0.0 of a module. Returns its name, and the value of GOSUMDB.
    It has no TLS, so `go` can reach it only through the proxy."""
    folder = bench.new_folder("checksums")
    name = bench.files(folder, ELSEWHERE).removeprefix("http://")
    rules = {"go.mod": files[f"{module}@v1.0.0/go.mod"]}
    record = f"{module} v1.0.0 {hash_files(files)}\n{module} v1.0.0/go.mod {hash_files(rules)}\n"
    leaf = hashlib.sha256(b"\0" + record.encode()).digest()
    tree = f"go.sum database tree\n1\n{encode(leaf)}\n"
    public, signature = sign(bench, tree)
    key = b"\1" + public
    key_id = hashlib.sha256(f"{name}\n".encode() + key).digest()[:4]
    note = f"{tree}\n\N{EM DASH} {name} {encode(key_id + signature)}\n"
    pages = {"latest": note.encode(), f"lookup/{module}@v1.0.0": f"0\n{record}\n{note}".encode(),
             "tile/8/0/000.p/1": leaf}
    for path, data in pages.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(data)
    return name, f"{name}+{key_id.hex()}+{encode(key)}"
