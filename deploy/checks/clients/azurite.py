"""Rows of Blob Storage: Azurite, with SDKs that download blocks in parallel by `x-ms-range`."""

import base64
import os

from bench import Case, originals, run, run_control
from lab import eventually, fetch, free_port

ACCOUNT, KEY = "tests", base64.b64encode(b"key of the tests").decode()
BLOB_BYTES, BLOCK_BYTES = 10_000_000, 700_000
# Each client also reads this part, which starts and ends within a block.
PART_START, PART_BYTES = 5_000_001, 1_000

UPLOAD = """
import pathlib, sys
from azure.storage.blob import BlobServiceClient
service = BlobServiceClient(sys.argv[1], {"account_name": sys.argv[2], "account_key": sys.argv[3]})
service.create_container("box", public_access="blob").upload_blob("blob", pathlib.Path("blob").read_bytes())
"""
PYTHON = """
import pathlib, sys
from azure.storage.blob import BlobClient
block, start, length = map(int, sys.argv[2:])
blob = BlobClient.from_blob_url(sys.argv[1], max_single_get_size=block, max_chunk_get_size=block,
                                retry_total=0)
pathlib.Path("whole").write_bytes(blob.download_blob(max_concurrency=4).readall())
pathlib.Path("part").write_bytes(blob.download_blob(start, length).readall())
"""
JAVASCRIPT = """
const { writeFileSync } = require("node:fs");
const { BlobClient } = require("@azure/storage-blob");
const [blockSize, start, length] = process.argv.slice(2).map(Number);
const blob = new BlobClient(process.argv[1], undefined, { retryOptions: { maxTries: 1 } });
(async () => {
    writeFileSync("whole", await blob.downloadToBuffer(0, undefined, { blockSize, concurrency: 4 }));
    writeFileSync("part", await blob.downloadToBuffer(start, length));
})();
"""


def start_server(bench, blob):
    """Starts Azurite with one public blob, and returns its URL."""
    folder, port = bench.new_folder("azurite"), free_port()
    bench.start([f"{os.environ['NODE_MODULES']}/.bin/azurite-blob", "--blobHost", "127.0.0.1",
                 "--blobPort", port, "--disableTelemetry", "--skipApiVersionCheck"], folder / "log",
                cwd=folder, env={"PATH": os.environ["PATH"], "AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}"})
    url = f"http://127.0.0.1:{port}"
    eventually("Azurite", lambda: fetch(url, 2)[0])
    (folder / "blob").write_bytes(blob)
    run(folder, os.environ["SDK_PYTHON"], "-c", UPLOAD, f"{url}/{ACCOUNT}", ACCOUNT, KEY)
    return url


def prepare(bench, *command):
    blob = bench.content(BLOB_BYTES)

    def client(edge, home):
        run(home, *command, f"{edge}/{ACCOUNT}/box/blob", BLOCK_BYTES, PART_START, PART_BYTES,
            NODE_PATH=os.environ["NODE_MODULES"])
    return run_control(bench, Case(
        bench.proxy(start_server(bench, blob)), client, originals(blob, blob[PART_START:][:PART_BYTES]),
        ("--site", "ttl.default_s=300"), public=True))


ROWS = {
    "azure-js": ("Azure SDK for JavaScript", lambda bench: prepare(bench, "node", "-e", JAVASCRIPT)),
    "azure-python": ("Azure SDK for Python",
                     lambda bench: prepare(bench, os.environ["SDK_PYTHON"], "-c", PYTHON)),
}
