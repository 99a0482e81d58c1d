"""Rows of podman, Gradle, Yarn, rclone and llama.cpp: by themselves, after another client has filled the
cache, and with a pin. Also the manual's sites for a private bucket and for an index with a password."""

import base64
import dataclasses
import hashlib
import json
import os
import pathlib
import struct
import tempfile
from collections.abc import Callable

import buckets
import hub
import images
import packages
import pins
import registries
import repositories
from bench import ELSEWHERE, SIGNED, Bench, Case, digest, originals, run
from outages import OutageCase
from packages import PACKAGE_BYTES, preset, public, put
from tokens import IMAGE, USER

Client = Callable[[str, pathlib.Path], None]
Prepare = Callable[[Bench], Case]

GRADLE_BUILD = """
repositories {{ maven {{ url = "{}/maven2"; allowInsecureProtocol = true }} }}
configurations {{ wanted }}
dependencies {{ wanted "example:{}:1.0" }}
tasks.register("download", Copy) {{ from configurations.wanted; into "got" }}
"""
DEPENDENCY = ("<packaging>pom</packaging><dependencies><dependency><groupId>example</groupId>"
              "<artifactId>sample</artifactId><version>1.0</version></dependency></dependencies>")
PACKAGE = "@team/sample"
MODEL_WIDTH = 256
# llama.cpp ignores a token of another form.
HUB_TOKEN = "hf_" + "a" * 34
# The store does not know this key.
ANY_KEY = {**buckets.LOGIN, "AWS_ACCESS_KEY_ID": "POD", "AWS_SECRET_ACCESS_KEY": "secret-of-a-pod"}
COPY_BY_BOTO3 = """
import sys, boto3
store = boto3.client("s3", endpoint_url=sys.argv[1])
for number, entry in enumerate(store.list_objects_v2(Bucket="bucket", Prefix="models/")["Contents"]):
    store.download_file("bucket", entry["Key"], str(number))
"""
COPY_BY_PYARROW = """
import pathlib, sys, pyarrow.fs
store = pyarrow.fs.S3FileSystem(endpoint_override=sys.argv[1])
assert store.get_file_info("bucket").type == pyarrow.fs.FileType.Directory
assert store.get_file_info("bucket/models").type == pyarrow.fs.FileType.Directory
for entry in store.get_file_info(pyarrow.fs.FileSelector("bucket/models")):
    pathlib.Path(entry.base_name).write_bytes(store.open_input_file(entry.path).read())
"""


def list_site_flags(*keys: str) -> tuple[str, ...]:
    return tuple(part for key in keys for part in ("--site", key))


def write_secret(bench: Bench, text: str) -> tuple[str, ...]:
    """Returns the flags of a site whose secret opens its content to everybody."""
    folder = bench.new_folder("secrets")
    put(folder, "account", text)
    (folder / "account").chmod(0o600)
    keys = list_site_flags('credentials.secret="account"', "credentials.everyone_may_read=true")
    return "--secrets-dir", str(folder), *keys


def podman(bench: Bench) -> Case:
    """A registry with a token server. podman keeps the files of the layers."""
    origin, parts = registries.start_docker_hub(bench)
    unpacked = bench.new_home()
    for layer in (part for part in parts if part.stat().st_size > images.LAYER_BYTES):
        run(unpacked, "tar", "-xzf", layer)

    def client(edge: str, home: pathlib.Path) -> None:
        # The path of the run root has 50 characters at most.
        with tempfile.TemporaryDirectory() as state:
            run(home, "podman", "--root", home / "images", "--runroot", state, "--tmpdir", f"{state}/tmp",
                "--storage-driver=vfs", "--events-backend=none", "--cgroup-manager=cgroupfs", "pull",
                "--tls-verify=false", f"{edge.removeprefix('http://')}/{IMAGE}:1")
    flags = images.flags("registries=[]", "follow=[]", f'credentials.token_hosts=["{ELSEWHERE}"]')
    return public(origin, client, originals(*unpacked.glob("*.bin")), flags)


def stop_token_server(bench: Bench) -> None:
    for imitation in bench.imitations:
        imitation.end()


def build_with_gradle(artifact: str) -> Client:
    def client(edge: str, home: pathlib.Path) -> None:
        put(home, "app/settings.gradle", "")
        put(home, "app/build.gradle", GRADLE_BUILD.format(edge, artifact))
        run(home, "gradle", "--no-daemon", "--gradle-user-home", home / "gradle", "download", cwd=home / "app",
            JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1")
    return client


def gradle(bench: Bench) -> Case:
    """`all` has no jar, which Gradle finds out by `HEAD`."""
    case = repositories.maven(bench)
    folder = bench.folder / "repository/maven2/example"
    put(folder, "all/1.0/all-1.0.pom", repositories.POM.format("example", "all", "1.0", DEPENDENCY))
    return public(case.origin, build_with_gradle("all"), originals(folder / "sample/1.0/sample-1.0.jar"), case.flags)


def gradle_after_maven(bench: Bench) -> OutageCase:
    case = repositories.maven(bench)
    jar = originals(bench.folder / "repository/maven2/example/sample/1.0/sample-1.0.jar")
    return OutageCase(public(case.origin, build_with_gradle("sample"), jar, case.flags), case.client)


def yarn(bench: Bench) -> Case:
    """A package with a scope, whose slash Yarn encodes. As at the public registry, only documents vary."""
    data = bench.content(PACKAGE_BYTES)
    facts = {"name": PACKAGE, "version": "1.0.0"}
    package = packages.archive({"package/package.json": json.dumps(facts).encode(), "package/data.bin": data})
    folder = bench.new_folder("registry")
    rules = f"location = /{PACKAGE} {{ alias {folder}/sample.json; default_type application/json; {packages.NPM_CDN} }}"
    origin = bench.files(folder, rules=rules)
    put(folder, f"{PACKAGE}/-/sample-1.0.0.tgz", package)
    dist = {"integrity": "sha512-" + base64.b64encode(hashlib.sha512(package).digest()).decode(),
            "tarball": f"{origin}/{PACKAGE}/-/sample-1.0.0.tgz"}
    put(folder, "sample.json", json.dumps({
        "name": PACKAGE, "dist-tags": {"latest": "1.0.0"}, "versions": {"1.0.0": {**facts, "dist": dist}},
        "time": {"1.0.0": "2020-01-01T00:00:00Z"}}))

    def client(edge: str, home: pathlib.Path) -> None:
        put(home, "app/package.json", json.dumps({"dependencies": {PACKAGE: "^1"}}))
        put(home, "app/yarn.lock", "")
        run(home, f"{os.environ['NODE_MODULES']}/.bin/yarn", "install", cwd=home / "app",
            YARN_NPM_REGISTRY_SERVER=edge, YARN_UNSAFE_HTTP_WHITELIST="127.0.0.1", YARN_NODE_LINKER="node-modules",
            YARN_ENABLE_TELEMETRY=0, YARN_HTTP_RETRY=0)
    return public(origin, client, originals(data), preset("npm", "127.0.0.1"))


def install_with_pnpm(edge: str, home: pathlib.Path) -> None:
    put(home, "app/package.json", "{}")
    put(home, "app/.npmrc", f"registry={edge}/\nupdate-notifier=false\n")
    run(home, "pnpm", "add", "--ignore-workspace", "--store-dir", home / "store", PACKAGE, cwd=home / "app")


def pip_behind(bench: Bench, rules: str) -> Case:
    case = packages.pip(bench)
    return public(bench.files(bench.folder / "index", rules=rules), case.client, case.originals, case.flags)


def varying_index(bench: Bench) -> Case:
    return pip_behind(bench, 'add_header Vary "Accept, Accept-Encoding"; add_header Cache-Control "max-age=600"; ')


def index_with_password(bench: Bench) -> Case:
    case = pip_behind(bench, f"location / {{ {pins.ASKS_FOR_PASSWORD} add_header Cache-Control private; }}")
    keys = list_site_flags('credentials.scheme="basic"', "ttl.forced_s=9", "ttl.negative_s={404=9}",
                           'credentials.paths=["/simple/*", "/packages/*"]',
                           'path=[{extensions=["whl", "metadata", "gz"], ttl={forced_s=31536000}}]')
    return dataclasses.replace(case, flags=(*case.flags, *write_secret(bench, USER), *keys))


def install_with_uv(edge: str, home: pathlib.Path) -> None:
    run(home, "uv", "pip", "install", "--no-python-downloads", "--default-index", f"{edge}/simple/", "--target",
        home / "got", "sample")


def run_rclone(edge: str, home: pathlib.Path, *arguments: str) -> None:
    run(home, "rclone", "copy", "--retries=1", "--low-level-retries=1", "--s3-provider=Minio", "--s3-env-auth",
        f"--s3-endpoint={edge}", *arguments, ":s3:bucket/models/", home / "got", **ANY_KEY)


def copy_named_objects(edge: str, home: pathlib.Path) -> None:
    """Each client words its listing differently, and pins have none."""
    put(home, "keys", "large.bin\nsmall one+two.bin\n")
    run_rclone(edge, home, "--files-from=keys", "--no-traverse")


def run_python(script: str) -> Client:
    return lambda edge, home: run(home, "python3", "-c", script, edge, **ANY_KEY)


def private_bucket(client: Client) -> Prepare:
    def prepare(bench: Bench) -> Case:
        origin, contents = buckets.bucket(bench)
        keys = list_site_flags('credentials.scheme="s3"', "credentials.listings=true",
                               'credentials.paths=["/bucket/*"]', "ttl.default_s=5", "ttl.stale_if_error_s=600",
                               "ttl.negative_s={404=5}")
        return public(origin, client, originals(*contents.values()), (*write_secret(bench, pins.KEY), *keys))
    return prepare


def write_model() -> bytes:
    """A GGUF file of one layer whose weights are all zero. Its tokens are single bytes."""
    def text(value: str) -> bytes:
        return struct.pack("<Q", len(value)) + value.encode()
    tokens = ["<unk>", "<s>", "</s>", *(f"<0x{byte:02X}>" for byte in range(256))]
    numbers = {"context_length": 256, "embedding_length": MODEL_WIDTH, "feed_forward_length": MODEL_WIDTH,
               "block_count": 1, "attention.head_count": 4}
    # Each value follows its type: 4 is an integer, 6 a float, 8 a text and 9 a list.
    values = {f"llama.{key}": struct.pack("<II", 4, number) for key, number in numbers.items()}
    values["llama.attention.layer_norm_rms_epsilon"] = struct.pack("<If", 6, 1e-5)
    values["general.architecture"] = values["tokenizer.ggml.model"] = struct.pack("<I", 8) + text("llama")
    values["tokenizer.ggml.tokens"] = struct.pack("<IIQ", 9, 8, len(tokens)) + b"".join(map(text, tokens))
    rows = {"token_embd": len(tokens), "output_norm": 1, "blk.0.attn_norm": 1, "blk.0.ffn_norm": 1}
    for name in ("attn_q", "attn_k", "attn_v", "attn_output", "ffn_gate", "ffn_up", "ffn_down"):
        rows[f"blk.0.{name}"] = MODEL_WIDTH
    head = b"GGUF" + struct.pack("<IQQ", 3, len(rows), len(values))
    head += b"".join(text(key) + value for key, value in values.items())
    offset = 0
    for name, count in rows.items():
        head += text(f"{name}.weight") + struct.pack("<IQQIQ", 2, MODEL_WIDTH, count, 0, offset)
        offset += 4 * MODEL_WIDTH * count
    return head + bytes(-len(head) % 32 + offset)


def load_model(token: str) -> Client:
    def client(edge: str, home: pathlib.Path) -> None:
        run(home, "llama-completion", "-hf", hub.MODEL, "--prompt", "a", "--predict", "1", "--threads", "1",
            MODEL_ENDPOINT=f"{edge}/", HF_TOKEN=token)
    return client


def llama(token: str = "") -> Prepare:
    def prepare(bench: Bench) -> Case:
        model = write_model()
        folder = bench.new_folder("store")
        put(folder, digest(model), model)
        own = bench.imitate(hub.Hub, files={}, weights={"model-Q4_K_M.gguf": model}, readers=None, gated=False,
                            store=bench.files(folder, ELSEWHERE, SIGNED))
        return public(bench.proxy(own), load_model(token), originals(model), hub.FLAGS)
    return prepare


def hub_with_token(bench: Bench) -> Case:
    origin, wanted, _ = hub.hub(bench)
    return public(origin, lambda edge, home: hub.download(edge, home, HUB_TOKEN), wanted, hub.FLAGS)


def after(first: Client, prepare: Prepare,
          fail: Callable[[Bench], None] = Bench.stop_origins) -> Callable[[Bench], OutageCase]:
    return lambda bench: OutageCase(prepare(bench), first, fail)


ROWS = {
    "podman": ("podman pull", podman),
    "gradle": ("Gradle, a module without a jar", gradle),
    "yarn": ("Yarn, a package with a scope", yarn),
    "llama": ("llama.cpp", llama()),
    "llama-token": ("llama.cpp, public model, token", llama(HUB_TOKEN)),
    "hub-token": ("hf download, public model, token", hub_with_token),
    "pip-password": ("pip, the site has the password", index_with_password),
    "rclone": ("rclone, any key, site's bucket", private_bucket(run_rclone)),
    "boto3": ("boto3, any key, site's bucket", private_bucket(run_python(COPY_BY_BOTO3))),
    "pyarrow": ("pyarrow, any key, site's bucket", private_bucket(run_python(COPY_BY_PYARROW))),
}
OUTAGE_ROWS = {
    "outage-podman": ("podman, after skopeo", after(images.skopeo, podman)),
    "outage-tokens": ("podman, only tokens fail", after(images.skopeo, podman, stop_token_server)),
    "outage-gradle": ("Gradle, after Maven", gradle_after_maven),
    "outage-yarn": ("Yarn, after pnpm", after(install_with_pnpm, yarn)),
    "outage-pip": ("pip, after uv", after(install_with_uv, varying_index)),
    "outage-rclone": ("rclone, after boto3", after(run_python(COPY_BY_BOTO3), private_bucket(copy_named_objects))),
    "outage-llama": ("llama.cpp, after hf download", after(hub.download, llama())),
}
PIN_ROWS = {
    "pin-podman": ("podman, only tokens fail", pins.PinRow(podman, (pins.IMAGE_NAME,), lose=stop_token_server)),
    "pin-rclone": ("rclone, site's bucket", pins.PinRow(private_bucket(copy_named_objects), ("s3://bucket/models/",))),
    "pin-llama": ("llama.cpp", pins.PinRow(llama(), (pins.MODEL_NAME,))),
}
