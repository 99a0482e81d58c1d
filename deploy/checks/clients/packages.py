"""Rows of package managers. Their repositories are files, made here and served by nginx."""

import base64
import gzip
import hashlib
import io
import json
import tarfile
import threading
import zipfile

from bench import ELSEWHERE, FILES, SIGNED, Case, Origin, digest, originals, run
from changes import measure_change
from checksums import checksum_database
from lab import Trouble

# Of the random file in each package.
PACKAGE_BYTES = 2_000_000
# The public registry's CDN sets a cookie on every response, and compresses documents. Its `Age` may exceed
# the lifetime, and its 304 names fewer headers in `Vary` than its 200.
NPM_CDN = ('add_header Set-Cookie "visitor=$request_id"; add_header Cache-Control "public, max-age=300"; '
           "add_header Age 900; add_header Vary $npm_vary; "
           "gzip on; gzip_types application/json; ")


def archive(files):
    """A .tar.gz of names and contents."""
    packed = io.BytesIO()
    with gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=1, mtime=0) as squeezed, \
            tarfile.open(fileobj=squeezed, mode="w") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), 0o644
            tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def zipped(files):
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archived:
        for name, data in files.items():
            archived.writestr(name, data)
    return packed.getvalue()


def put(folder, path, data):
    file = folder / path
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(data if isinstance(data, bytes) else data.encode())


def python_index(bench):
    """As PyPI: the index on one host, the files on another."""
    info = "sample-1.0.dist-info"
    wheel = zipped({
        "sample/data.bin": bench.content(PACKAGE_BYTES),
        f"{info}/METADATA": "Metadata-Version: 2.1\nName: sample\nVersion: 1.0\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/RECORD": ""})
    store, index = bench.new_folder("files"), bench.new_folder("index")
    put(store, "packages/sample-1.0-py3-none-any.whl", wheel)
    files = bench.files(store, ELSEWHERE)
    put(index, "simple/sample/index.html", "<!DOCTYPE html><html><body>"
        f'<a href="{files}/packages/sample-1.0-py3-none-any.whl#sha256={digest(wheel)}">'
        "sample-1.0-py3-none-any.whl</a></body></html>")
    origin = bench.files(index, rules='add_header Cache-Control "max-age=600, public"; ')
    return origin, wheel, preset("pypi", files.removeprefix("http://")), index


def pip(bench):
    origin, wheel, flags, index = python_index(bench)
    put(index, "simple/other/index.html", "other-1.0")

    def check(nodes):
        return measure_change(bench, nodes, "/simple/other/", {"Cache-Control": "max-age=0"},
                              lambda: put(index, "simple/other/index.html", "other-1.0 other-2.0"))

    def client(edge, home):
        run(home, "pip", "download", "--no-cache-dir", "--no-deps", "--disable-pip-version-check",
            "--index-url", f"{edge}/simple/", "--dest", home / "got", "sample")
    return Case(origin, client, originals(wheel), flags, check, public=True)


def uv(bench):
    origin, wheel, flags, _ = python_index(bench)

    def client(edge, home):
        put(home, "app/pyproject.toml", '[project]\nname = "app"\nversion = "1"\ndependencies = ["sample"]\n')
        run(home, "uv", "sync", "--no-python-downloads", "--default-index", f"{edge}/simple/", cwd=home / "app")
        check_lock_file(home / "app/uv.lock", edge, has_address=True)
    with zipfile.ZipFile(io.BytesIO(wheel)) as unpacked:
        return public(origin, client, originals(unpacked.read("sample/data.bin")), flags)


def npm_registry(bench):
    """As npmjs.org: a document that names the tarball by the registry's own address."""
    package = archive({
        "package/package.json": json.dumps({"name": "sample", "version": "1.0.0"}).encode(),
        "package/data.bin": bench.content(PACKAGE_BYTES)})
    folder = bench.new_folder("registry")
    registry = bench.files(folder, rules="location = /sample { alias " + str(folder) +
                           "/sample.json; default_type application/json; } " + NPM_CDN)
    put(folder, "sample/-/sample-1.0.0.tgz", package)
    put(folder, "sample.json", json.dumps({
        "name": "sample", "dist-tags": {"latest": "1.0.0"}, "versions": {"1.0.0": {
            "name": "sample", "version": "1.0.0",
            "dist": {"integrity": "sha512-" + base64.b64encode(hashlib.sha512(package).digest()).decode(),
                     "tarball": f"{registry}/sample/-/sample-1.0.0.tgz"}}}}))
    return registry, package


def pnpm(bench):
    registry, package = npm_registry(bench)

    def client(edge, home):
        put(home, "app/package.json", "{}")
        put(home, "app/.npmrc", f"registry={edge}/\nupdate-notifier=false\n")
        run(home, "pnpm", "add", "--ignore-workspace", "--store-dir", home / "store", "sample", cwd=home / "app")
        check_lock_file(home / "app/pnpm-lock.yaml", edge, has_address=False)
    with tarfile.open(fileobj=io.BytesIO(package)) as unpacked:
        data = unpacked.extractfile("package/data.bin")
        return public(registry, client, originals(data.read() if data else b""), preset("npm", "127.0.0.1"))


def npm(bench):
    registry, package = npm_registry(bench)

    def client(edge, home):
        put(home, "app/package.json", "{}")
        run(home, "npm", "install", "--registry", edge, "--cache", home / "cache", "--no-audit",
            "--no-fund", "--ignore-scripts", "--no-update-notifier", "sample", cwd=home / "app")
        check_lock_file(home / "app/package-lock.json", edge, has_address=True)
    return public(registry, client, originals(package), preset("npm", "127.0.0.1"))


def cargo(bench):
    """As crates.io: a sparse index whose `dl` is another host."""
    crate = archive({
        "sample-1.0.0/Cargo.toml": b'[package]\nname = "sample"\nversion = "1.0.0"\n',
        "sample-1.0.0/src/lib.rs": b"", "sample-1.0.0/data.bin": bench.content(PACKAGE_BYTES)})
    store, index = bench.new_folder("crates"), bench.new_folder("index")
    put(store, "crates/sample/1.0.0/download", crate)
    files = bench.files(store, ELSEWHERE)
    put(index, "config.json", json.dumps({"dl": f"{files}/crates"}))
    put(index, "sa/mp/sample", json.dumps({
        "name": "sample", "vers": "1.0.0", "deps": [], "cksum": digest(crate), "features": {},
        "yanked": False}) + "\n")

    def client(edge, home):
        put(home, "app/src/lib.rs", "")
        put(home, "app/Cargo.toml", '[package]\nname = "app"\nversion = "0.1.0"\n'
            '[dependencies]\nsample = "1"\n[workspace]\n')
        put(home, "app/.cargo/config.toml", '[source.crates-io]\nreplace-with = "near"\n'
            f'[source.near]\nregistry = "sparse+{edge}/"\n')
        run(home, "cargo", "fetch", cwd=home / "app")
        check_lock_file(home / "app/Cargo.lock", edge, has_address=False)
    # `config.json` arrives as application/octet-stream.
    origin = bench.files(index, rules="types { } ")
    return public(origin, client, originals(crate), preset("cargo", files.removeprefix("http://")))


def go(bench):
    """A module proxy that redirects modules to a store, and a checksum database."""
    module = "example.test/sample"
    rules = f"module {module}\n"
    files = {f"{module}@v1.0.0/go.mod": rules.encode(),
             f"{module}@v1.0.0/data.bin": bench.content(PACKAGE_BYTES)}
    packed = zipped(files)
    database, key = checksum_database(bench, module, files)
    folder = bench.new_folder("proxy")
    for name, data in {"list": "v1.0.0\n", "v1.0.0.mod": rules, "v1.0.0.zip": packed,
                       "v1.0.0.info": json.dumps({"Version": "v1.0.0"})}.items():
        put(folder, f"{module}/@v/{name}", data)

    def client(edge, home):
        run(home, "go", "mod", "download", f"{module}@v1.0.0", GOPROXY=edge, GOSUMDB=key,
            GOTOOLCHAIN="local", GOFLAGS="-modcacherw", GOPATH=home / "go")
    store = bench.files(folder, ELSEWHERE, SIGNED + 'add_header Cache-Control "private, max-age=0"; ')
    origin = bench.files(folder, rules=rf"location ~ \.zip$ {{ return 302 {store}$uri?Signature=$request_id; }}")
    flags = (*preset("go", database), "--site", f'follow=["{ELSEWHERE}"]')
    return public(origin, client, originals(packed), flags)


def apt(bench):
    """A repository with an index of some size, read by four machines at once. They use the manual's proxy
    line, and have another repository that the cache would refuse."""
    folder, made = bench.new_folder("repository"), bench.new_home()
    put(made, "deb/usr/share/sample/data.bin", bench.content(PACKAGE_BYTES))
    put(made, "deb/DEBIAN/control", "Package: sample\nVersion: 1.0\nArchitecture: all\n"
        "Maintainer: Sample <sample@example.test>\nDescription: sample\n")
    (folder / "pool").mkdir()
    run(made, "dpkg-deb", "--root-owner-group", "-Zgzip", "-z1", "--build", "deb",
        folder / "pool/sample_1.0_all.deb")
    run(made, "sh", "-c", "apt-ftparchive packages pool >Packages", cwd=folder)
    with (folder / "Packages").open("a") as index:
        for number in range(3000):
            index.write(f"\nPackage: other-{number}\nVersion: 1.0\nArchitecture: all\nSize: 1\n"
                        f"Filename: pool/{number}.deb\nSHA256: {bench.content(32).hex()}\n")
    run(made, "sh", "-c", "apt-ftparchive release . >../Release && mv ../Release .", cwd=folder)

    other = bench.new_folder("other-repository")
    put(other, "Packages", "")
    run(made, "sh", "-c", "apt-ftparchive release . >../Release && mv ../Release .", cwd=other)
    # It is no upstream of the cache, so it is neither counted nor stopped.
    direct = Origin(bench, ELSEWHERE, FILES.format(other)).url

    def update(edge, home):
        for path in ("lists/partial", "archives/partial", "etc"):
            (home / path).mkdir(parents=True)
        put(home, "etc/sources.list", f"deb [trusted=yes] http://debian.test/ ./\ndeb [trusted=yes] {direct}/ ./\n")
        put(home, "status", "")
        own = {"Etc": "etc", "State::Lists": "lists", "State::status": "status",
               "Cache::Archives": "archives"}
        options = [f"-oDir::{name}={home / path}" for name, path in own.items()]
        options += [f"-oDir::Cache::{name}=" for name in ("pkgcache", "srcpkgcache")]
        options += ["-oAPT::Sandbox::User=", "-oAcquire::Languages=none",
                    "-oAcquire::Retries=0", "-oAcquire::GzipIndexes=false",
                    "-oAPT::Architecture=amd64", f"-oAcquire::http::Proxy::debian.test={edge}/"]
        run(home, "apt-get", *options, "--error-on=any", "update")
        run(home, "apt-get", *options, "download", "sample")

    def client(edge, home):
        failed = []

        def machine(own):
            try:
                update(edge, own)
            except Exception as error:  # It is told where it is waited for.
                failed.append(error)
        machines = []
        for number in range(4):
            own = home / str(number)
            own.mkdir()
            machines.append(threading.Thread(target=machine, args=[own]))
            machines[-1].start()
        for one in machines:
            one.join()
        if failed:
            raise failed[0]
    wanted = [folder / "Packages", folder / "pool/sample_1.0_all.deb"]
    # Debian's own servers say so of indexes.
    origin = bench.files(folder, rules='add_header Cache-Control "public, max-age=120";')
    return public(origin, client, originals(*wanted), (*preset("apt"), "--host", "debian.test"))


def helm(bench):
    """A chart repository whose index names its own address, without quotes."""
    chart = archive({"sample/Chart.yaml": b"apiVersion: v2\nname: sample\nversion: 1.0.0\n",
                     "sample/data.bin": bench.content(PACKAGE_BYTES)})
    folder = bench.new_folder("charts")
    origin = bench.files(folder)
    put(folder, "sample-1.0.0.tgz", chart)
    run(bench.new_home(), "helm", "repo", "index", "--url", origin, folder)

    def client(edge, home):
        run(home, "helm", "repo", "add", "near", edge)
        run(home, "helm", "pull", "near/sample")
    return public(origin, client, originals(chart), preset("helm"))


def check_lock_file(file, edge, has_address):
    """The manual says which lock files contain the cache's address."""
    if (edge in file.read_text()) != has_address:
        raise Trouble(f"{file.name} {'lacks' if has_address else 'has'} the cache's address")


def public(origin, client, wanted, flags):
    return Case(origin, client, wanted, flags, public=True)


def preset(name, *links):
    """The usual settings, with the hosts of this machine."""
    return ("--preset", name, *(part for host in links for part in ("--site", f'links=["{host}"]')))


ROWS = {"pip": ("pip, files on another host", pip), "npm": ("npm", npm),
        "cargo": ("cargo, crates on another host", cargo), "go": ("go", go),
        "apt": ("apt, 4 at once", apt), "uv": ("uv sync", uv), "pnpm": ("pnpm", pnpm),
        "helm": ("helm pull", helm)}
