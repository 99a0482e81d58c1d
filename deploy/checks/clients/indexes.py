"""An image as BuildKit pushes it, with two platforms and attestations, and the clients that read all
of it: skopeo with `--all`, crane and cosign."""

import json
import pathlib
from collections.abc import Callable

from bench import Bench, Case, digest, originals, run
from images import LAYER_BYTES, OCI, flags, registry
from packages import archive, put
from tokens import IMAGE

Client = Callable[[str, pathlib.Path], None]
Descriptor = dict[str, object]


def write_index(bench: Bench, folder: pathlib.Path) -> list[bytes]:
    """Writes the image in OCI's layout, and returns its configurations and layers."""
    blobs = []

    def put_blob(kind: str, data: bytes) -> Descriptor:
        put(folder, f"blobs/sha256/{digest(data)}", data)
        return {"mediaType": kind, "digest": f"sha256:{digest(data)}", "size": len(data)}

    def put_document(kind: str, **fields: object) -> Descriptor:
        return put_blob(OCI + kind, json.dumps({"schemaVersion": 2, "mediaType": OCI + kind, **fields}).encode())

    def put_image(platform: dict[str, str], kind: str, layer: bytes) -> Descriptor:
        config = json.dumps({**platform, "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest(layer)}"]}})
        blobs.extend([config.encode(), layer])
        manifest = put_document("manifest.v1+json", config=put_blob(f"{OCI}config.v1+json", config.encode()),
                                layers=[put_blob(kind, layer)])
        return {**manifest, "platform": platform}

    manifests = []
    for architecture in ("amd64", "arm64"):
        image = put_image({"os": "linux", "architecture": architecture}, f"{OCI}layer.v1.tar+gzip",
                          archive({"data.bin": bench.content(LAYER_BYTES)}))
        statement = json.dumps({"_type": "https://in-toto.io/Statement/v0.1", "subject": image["digest"]})
        attestation = put_image({"os": "unknown", "architecture": "unknown"}, "application/vnd.in-toto+json",
                                statement.encode())
        manifests += [image, {**attestation, "annotations": {
            "vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": image["digest"]}}]
    index = {**put_document("index.v1+json", manifests=manifests),
             "annotations": {"org.opencontainers.image.ref.name": "1"}}
    put(folder, "oci-layout", '{"imageLayoutVersion": "1.0.0"}')
    put(folder, "index.json", json.dumps({"schemaVersion": 2, "manifests": [index]}))
    return blobs


def start_registry(bench: Bench) -> tuple[str, list[bytes]]:
    folder = bench.new_folder("index")
    blobs = write_index(bench, folder)
    return registry(bench, source=f"oci:{folder}:1")[0], blobs


def name_image(url: str) -> str:
    return f"{url.removeprefix('http://')}/{IMAGE}:1"


def copy_all(edge: str, home: pathlib.Path) -> None:
    run(home, "skopeo", "copy", "--all", "--insecure-policy", "--src-tls-verify=false", "--preserve-digests",
        f"docker://{name_image(edge)}", f"oci:{home / 'image'}:1")


def crane(edge: str, home: pathlib.Path) -> None:
    run(home, "crane", "pull", "--insecure", "--format", "oci", name_image(edge), home / "image")


def attested(client: Client) -> Callable[[Bench], Case]:
    def prepare(bench: Bench) -> Case:
        url, blobs = start_registry(bench)
        return Case(bench.proxy(url), client, originals(*blobs), flags())
    return prepare


def signed(is_bundle: bool) -> Callable[[Bench], Case]:
    """cosign stores a bundle as a referrer, and its earlier format under the tag `sha256-HEX.sig`.
    With a key and an empty root of trust, it needs none of Sigstore's public services."""
    def prepare(bench: Bench) -> Case:
        url, _ = start_registry(bench)
        keys = bench.new_folder("keys")

        def cosign(home: pathlib.Path, *arguments: object) -> None:
            run(home, "cosign", *arguments, COSIGN_PASSWORD="", TUF_MIRROR=(keys / "absent").as_uri())
        cosign(keys, "generate-key-pair")
        cosign(keys, "trusted-root", "create", "--out", "root.json")
        cosign(keys, "signing-config", "create", "--out", "services.json")
        root = ["--trusted-root", keys / "root.json"] if is_bundle else ["--new-bundle-format=false"]
        services = (["--signing-config", "services.json"] if is_bundle
                    else ["--use-signing-config=false", "--tlog-upload=false"])
        cosign(keys, "sign", "--yes", "--key", "cosign.key", "--allow-http-registry", *root, *services,
               name_image(url))

        def verify(edge: str, home: pathlib.Path) -> None:
            cosign(home, "verify", "--key", keys / "cosign.pub", "--allow-http-registry",
                   "--insecure-ignore-tlog", *root, name_image(edge))
        return Case(bench.proxy(url), verify, {}, flags())
    return prepare
