"""Rows of a model hub and of git-lfs. Their servers are imitations, since none can be installed,
and answer as the public ones do."""

import base64
import hashlib
import http.server
import json
import os
import re
import urllib.parse
import uuid

from bench import ELSEWHERE, SIGNED, Case, digest, originals, prefetched, run
from lab import Trouble

COMMIT = "4f1c2d3e5a6b7c8d9e0f1a2b3c4d5e6f7a8b9c0d"
MODEL = "team/model"
# An old name and a name in another case, which the hub redirects to itself.
OTHER_NAMES = ("team/old", "Team/Model")
README = "README.md"
PAGE_ENTRIES = 2
# Who may read private content at first, and who may not.
READER, STRANGER = "hf_reader", "hf_stranger"


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, status, body=b"", kind="application/json", **headers):
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        """What leaves the origin is in its log."""


class Hub(Handler):
    """A hub with one model: `files` are in its repository, `weights` in a store. `readers` are the
    tokens that may read, or `None` for everybody. A `gated` model shows its API and its README to all."""

    def do_GET(self):
        path = self.path.split("?")[0]
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        for name in OTHER_NAMES:
            if f"/{name}/" in f"{path}/":
                return self.answer(307, b"", "text/plain", Location=self.path.replace(name, MODEL, 1))
        is_refused = self.server.readers is not None and token not in self.server.readers
        if is_refused and self.server.gated:
            if not path.startswith("/api/models/") and not path.endswith(f"/{README}"):
                return self.answer(401, {"error": "Access is restricted"}, X_Error_Code="GatedRepo")
        elif is_refused:
            return self.answer(401, {"error": "Repository not found"}, X_Error_Code="RepoNotFound",
                               X_Error_Message="Repository not found")
        if path == f"/api/models/{MODEL}" or path.startswith(f"/api/models/{MODEL}/revision/"):
            names = [*self.server.files, *self.server.weights]
            return self.answer(200, {
                "id": MODEL, "modelId": MODEL, "sha": COMMIT, "tags": [], "disabled": False,
                "private": self.server.readers is not None, "gated": False, "xetEnabled": True,
                "siblings": [{"rfilename": name} for name in names]})
        if path == f"/api/models/{MODEL}/refs":
            main = {"name": "main", "ref": "refs/heads/main", "targetCommit": COMMIT}
            return self.answer(200, {"branches": [main], "tags": [], "converts": []})
        if re.fullmatch(f"/api/models/{MODEL}/tree/[^/]+/?", path):
            return self.page(path)
        found = re.fullmatch(f"/{MODEL}/resolve/(main|{COMMIT})/(.+)", path)
        cached = re.fullmatch(f"/api/resolve-cache/models/{MODEL}/{COMMIT}/(.+)", path)
        if cached and cached[1] in self.server.files:
            data = self.server.files[cached[1]]
            return self.answer(200, data, "text/plain", X_Repo_Commit=COMMIT, ETag=self.tag(data))
        if found and found[2] in self.server.files:
            data = self.server.files[found[2]]
            return self.answer(307, b"", "text/plain", X_Repo_Commit=COMMIT,
                               X_Linked_Etag=self.tag(data), X_Linked_Size=str(len(data)),
                               Location=f"/api/resolve-cache/models/{MODEL}/{COMMIT}/{found[2]}")
        if found and found[2] in self.server.weights:
            return self.weight(self.server.weights[found[2]])
        return self.answer(404, {"error": "Entry not found"}, X_Error_Code="EntryNotFound",
                           X_Repo_Commit=COMMIT)

    do_HEAD = do_GET

    def weight(self, data):
        """Large files are elsewhere, by a URL that is signed anew each time, or by Xet."""
        facts = {"X_Repo_Commit": COMMIT, "X_Linked_Etag": f'"{digest(data)}"',
                 "X_Linked_Size": str(len(data)), "X_Xet_Hash": digest(data)[::-1],
                 "Vary": "Accept",
                 "Link": f'<http://{self.headers["Host"]}/api/models/{MODEL}/xet-read-token/{COMMIT}>'
                         '; rel="xet-auth"'}
        if "xet-fileinfo" in self.headers.get("Accept", ""):
            return self.answer(200, {"hash": digest(data)[::-1]}, **facts)
        return self.answer(302, b"", "text/plain", **facts, Location=(
            f"{self.server.store}/{digest(data)}?Expires=60&Signature={uuid.uuid4()}"))

    def page(self, path):
        """A client that gets no `Link` takes this page for the whole listing."""
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        entries, start = self.tree(), int(query.get("cursor", 0))
        end = start + PAGE_ENTRIES
        url = f"http://{self.headers['Host']}{path}?{urllib.parse.urlencode({**query, 'cursor': end})}"
        link = {"Link": f'<{url}>; rel="next"'} if end < len(entries) else {}
        return self.answer(200, entries[start:end], **link)

    def tree(self):
        entries = [
            {"type": "file", "path": name, "size": len(data), "oid": self.tag(data).strip('"')}
            for name, data in self.server.files.items()]
        return entries + [
            {"type": "file", "path": name, "size": len(data), "oid": "0" * 40,
             "xetHash": digest(data)[::-1],
             "lfs": {"oid": digest(data), "size": len(data), "pointerSize": 134}}
            for name, data in self.server.weights.items()]

    @staticmethod
    def tag(data):
        """As git names a file."""
        return '"' + hashlib.sha1(b"blob %d\0" % len(data) + data).hexdigest() + '"'


def hub(bench, readers=None, gated=False, files=None):
    """Starts a hub; returns its URL, the originals, and their names."""
    files = files or {"config.json": b'{"model_type": "sample"}', "tokenizer.json": bench.content(300_000)}
    weights = {f"model-{number}.safetensors": bench.content(4_000_000) for number in (1, 2)}
    folder = bench.new_folder("store")
    for data in weights.values():
        (folder / digest(data)).write_bytes(data)
    own = bench.imitate(Hub, files={README: b"# Sample", **files}, weights=weights, readers=readers, gated=gated,
                        store=bench.files(folder, ELSEWHERE, SIGNED))
    return bench.proxy(own), originals(*files.values(), *weights.values()), [*files, *weights]


def download(edge, home, token=None, model=MODEL):
    own = {"HF_TOKEN": token} if token else {}
    run(home, "hf", "download", model, HF_ENDPOINT=edge, HF_HUB_DISABLE_TELEMETRY=1,
        HF_HUB_DISABLE_PROGRESS_BARS=1, **own)


FLAGS = ("--preset", "huggingface", "--site", f'follow=["{ELSEWHERE}"]')


# Requests an optional file as transformers does. Any error but this one ends the loading of a model.
READ_OPTIONAL = """
import sys, huggingface_hub, huggingface_hub.errors
try:
    huggingface_hub.hf_hub_download(sys.argv[1], "adapter_config.json")
except huggingface_hub.errors.RemoteEntryNotFoundError:
    sys.exit(0)
sys.exit("error: a missing file was downloaded")
"""


def public(model):
    def prepare(bench):
        origin, wanted, _ = hub(bench)

        def client(edge, home):
            download(edge, home, model=model)
            run(home, "python3", "-c", READ_OPTIONAL, model, HF_ENDPOINT=edge, HF_HUB_DISABLE_TELEMETRY=1)
        return Case(origin, client, wanted, FLAGS, public=True)
    return prepare


# Loading the weights too would need PyTorch.
LOAD_TOKENIZER = """
import sys, transformers
transformers.AutoConfig.from_pretrained(sys.argv[1])
tokens = transformers.AutoTokenizer.from_pretrained(sys.argv[1])("a pinned model")["input_ids"]
sys.exit(0 if tokens == [1, 2, 3] else f"error: the tokens are {tokens}")
"""


def pretrained(bench):
    """A model with a real tokenizer, and none of the optional files that transformers tests for."""
    vocabulary = {word: number for number, word in enumerate(["?", "a", "pinned", "model"])}
    documents = {
        "config.json": {"model_type": "bert"},
        "tokenizer_config.json": {"tokenizer_class": "PreTrainedTokenizerFast"},
        "tokenizer.json": {"version": "1.0", "added_tokens": [], "pre_tokenizer": {"type": "Whitespace"},
                           "model": {"type": "WordLevel", "vocab": vocabulary, "unk_token": "?"}}}
    files = {name: json.dumps(document).encode() for name, document in documents.items()}

    def load(edge, home):
        run(home, os.environ["TRANSFORMERS_PYTHON"], "-c", LOAD_TOKENIZER, MODEL, HF_ENDPOINT=edge,
            HF_HUB_DISABLE_TELEMETRY=1)
        # It retries each 5xx for 23 s, and may then go on without the file.
        if "Retrying in" in (home / "client.log").read_text():
            raise Trouble("transformers had to retry a request")
    return Case(hub(bench, files=files)[0], load, originals(*files.values()), FLAGS)


def private(bench):
    origin, wanted, _ = hub(bench, {READER})
    return Case(origin, lambda edge, home: download(edge, home, READER), wanted, FLAGS)


class Lfs(Handler):
    """A server for git-lfs that wants a login, and names objects by its own address."""

    def is_known(self):
        login = base64.b64encode(b"alice:secret").decode()
        if self.headers.get("Authorization") == f"Basic {login}":
            return True
        self.answer(401, {"message": "log in"}, LFS_Authenticate='Basic realm="lfs"')
        return False

    def do_POST(self):
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.is_known():
            base = f"http://{self.headers['Host']}/team/app.git/info/lfs/objects"
            self.answer(200, {"transfer": "basic", "objects": [
                {**one, "authenticated": True,
                 "actions": {"download": {"href": f"{base}/{one['oid']}", "header": {
                     "Authorization": self.headers["Authorization"]}}}}
                for one in asked["objects"]]}, "application/vnd.git-lfs+json")

    def do_GET(self):
        if self.is_known():
            data = self.server.objects.get(self.path.rsplit("/", 1)[1])
            self.answer(200 if data else 404, data or b"", "application/octet-stream")

    do_HEAD = do_GET


def lfs(bench):
    objects = [bench.content(3_000_000) for _ in range(3)]
    own = bench.imitate(Lfs, objects={digest(data): data for data in objects})
    made, repository = bench.new_home(), bench.new_folder("repository")
    (repository / ".gitattributes").write_text("*.bin filter=lfs diff=lfs merge=lfs -text\n")
    for number, data in enumerate(objects):
        (repository / f"{number}.bin").write_text(
            "version https://git-lfs.github.com/spec/v1\n"
            f"oid sha256:{digest(data)}\nsize {len(data)}\n")
    for command in (["init", "--quiet"], ["add", "."], [
            "-c", "user.name=sample", "-c", "user.email=sample@example.test", "commit", "--quiet",
            "--message", "Add files"]):
        run(made, "git", *command, cwd=repository)

    def client(edge, home):
        run(home, "git", "clone", "--quiet", repository, home / "app", GIT_LFS_SKIP_SMUDGE=1)
        url = edge.replace("http://", "http://alice:secret@")
        run(home, "git", "-c", f"lfs.url={url}/team/app.git/info/lfs", "lfs", "pull",
            cwd=home / "app")
    return Case(bench.proxy(own), client, originals(*objects),
                ("--site", 'access="origin"', "--site", "digests=true", "--site",
                 'links=["127.0.0.1"]'))


ROWS = {"hub": ("hf download", public(MODEL)),
        "hub-renamed": ("hf download, an old name", public(OTHER_NAMES[0])),
        "hub-case": ("hf download, another case", public(OTHER_NAMES[1])),
        "hub-private": ("hf download, private model", private),
        "hub-prefetch": ("hf download, after a prefetch", prefetched(public(MODEL), f"model:{MODEL}")),
        "hub-private-prefetch": ("hf download, prefetch with a login",
                                 prefetched(private, f"model:{MODEL}", login=READER)),
        "lfs": ("git-lfs, Authorization", lfs)}
