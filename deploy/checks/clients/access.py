"""Rows of private content: who has rights reads it by both nodes, and then others try. Nobody
without rights may get a byte of what the nodes have stored, whatever the state of the origin."""

import dataclasses
import http.client
import pathlib
import time
import urllib.parse
from collections.abc import Callable

import hub
import images
from bench import ELSEWHERE, RESIGNED, SIGNED, Case, arrived, originals
from lab import Trouble
from tokens import STRANGER, USER, Tokens

# How long a node may trust a permission.
REMEMBER_S = 1
FLAGS = ("--site", f'follow=["{ELSEWHERE}"]', "--site", f"rights={{ remember_s = {REMEMBER_S} }}")


@dataclasses.dataclass
class Private:
    """Private content, and how to ask for it."""
    bench: object
    wanted: dict
    # The client, as for a case, with a user; without one it is anonymous.
    client: Callable[[str, pathlib.Path, str | None], None]
    # Who may read, by the client's credentials.
    readers: set
    # A user's requests for all that is private: paths with headers.
    requests: Callable[[str | None], list]

    def refused(self, nodes, user, when):
        """Fails when anything arrives, by the client or by single requests."""
        for number, node in enumerate(nodes):
            home = self.bench.new_home()
            try:
                self.client(node.edge, home, user)
                failed = False
            except Trouble:
                failed = True
            if not failed or self.wanted.keys() & arrived(home):
                raise Trouble(f"node {number} serves the client of {user} {when}")
            for path, headers in self.requests(user):
                for more in ({}, {"Range": "bytes=0-9"}):
                    status = ask(node.edge, path, {**headers, **more})
                    if status < 400:
                        raise Trouble(f"node {number} answers {status} to {user} {when}: {path}")

    def check(self, reader, leaver, stranger):
        """What happens after the readers have filled both nodes."""
        def after(nodes):
            for user in (stranger, None):
                self.refused(nodes, user, "without rights")
            self.readers.add(leaver)
            for node in nodes:
                home = self.bench.new_home()
                self.client(node.edge, home, leaver)
                if self.wanted.keys() - arrived(home):
                    raise Trouble(f"files are missing for {leaver}, who may read")
            self.readers.remove(leaver)
            time.sleep(REMEMBER_S + 0.5)
            self.refused(nodes, leaver, "after its rights were withdrawn")
            for origin in self.bench.origins:
                origin.process.end()
            # By default a right ends when nobody can confirm it.
            for user in (leaver, stranger, None, reader):
                self.refused(nodes, user, "while the origin is down")
        return after


def ask(edge, path, headers):
    """The status of one request. A redirect is not followed: it would be a way to the content."""
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(edge).netloc, timeout=30)
    try:
        connection.request("GET", path, headers=headers)
        return connection.getresponse().status
    finally:
        connection.close()


def image(bench):
    """A private image whose blobs are on another host."""
    tokens = Tokens(bench)
    url, parts = images.registry(bench, lambda data: bench.files(data, ELSEWHERE, SIGNED), tokens)
    # Who may read another repository can name what this one has.
    other = "team/other"
    tokens.readers.add((STRANGER, other))

    def requests(user):
        found = []
        for name in (images.IMAGE, other):
            token = tokens.issue(user or "", [f"repository:{name}:pull"])
            headers = {"Authorization": f"Bearer {token}"} if user else {}
            found += [(f"/v2/{name}/blobs/sha256:{part.name}", headers) for part in parts]
            found.append((f"/v2/{name}/manifests/1", headers))
        return found
    private = Private(bench, originals(*parts), images.skopeo, Readers(tokens), requests)
    return Case(bench.proxy(url, rules=RESIGNED),
                lambda edge, home: images.skopeo(edge, home, USER), private.wanted,
                ("--preset", "registry", *FLAGS),
                private.check(USER, "carol:secret-of-carol", STRANGER), closed=True)


class Readers:
    """The users who may read the image."""

    def __init__(self, tokens):
        self.tokens = tokens

    def add(self, user):
        self.tokens.readers.add((user, images.IMAGE))

    def remove(self, user):
        self.tokens.readers.remove((user, images.IMAGE))


def model(bench):
    """A gated model: everybody reads its listing and its README."""
    readers = {hub.READER}
    origin, wanted, names = hub.hub(bench, readers, gated=True)

    def requests(token):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return [(f"/{hub.MODEL}/resolve/{revision}/{name}", headers)
                for revision in ("main", hub.COMMIT) for name in names]
    private = Private(bench, wanted, hub.download, readers, requests)
    return Case(origin, lambda edge, home: hub.download(edge, home, hub.READER), wanted,
                ("--preset", "huggingface", *FLAGS),
                private.check(hub.READER, "hf_leaver", hub.STRANGER), closed=True)


ROWS = {"image-rights": ("skopeo, others try to pull", image),
        "model-rights": ("hf download, others try", model)}
