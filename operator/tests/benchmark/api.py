"""A small client of the API server, with kept-alive connections: kubectl costs too much per call."""

import asyncio
import http.client
import json
import ssl
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from lab import Trouble
from plane import ADMIN

CONNECTIONS = 8
TIMEOUT_S = 120
# The API server may reject requests under load, with 429.
TRIES_MAX = 30
JSON = "application/json"
METADATA = f"{JSON};as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
# For responses that are not read: the cheapest encoding.
UNREAD = f"application/vnd.kubernetes.protobuf, {JSON}"


class ApiClient:
    """Calls the API server as its administrator."""

    def __init__(self, plane):
        self.address = urllib.parse.urlsplit(plane.server).netloc
        self.trust = ssl.create_default_context(cafile=str(plane.folder / "api/apiserver.crt"))
        self.threads, self.local = ThreadPoolExecutor(CONNECTIONS), threading.local()

    def connect(self, timeout_s):
        return http.client.HTTPSConnection(self.address, timeout=timeout_s, context=self.trust)

    def exchange(self, method, path, body, accept):
        if not hasattr(self.local, "connection"):
            self.local.connection = self.connect(TIMEOUT_S)
        kind = "application/merge-patch+json" if method == "PATCH" else JSON
        headers = {"Authorization": f"Bearer {ADMIN}", "Accept": accept, "Content-Type": kind}
        try:
            self.local.connection.request(method, path, body and json.dumps(body), headers)
            response = self.local.connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            self.local.connection.close()
            return 0, str(error).encode()

    async def send(self, method, path, body=None, accept=UNREAD, allowed=()):
        """Returns the response's body. Statuses in `allowed` are not errors."""
        for _ in range(TRIES_MAX):
            status, text = await asyncio.get_running_loop().run_in_executor(
                self.threads, self.exchange, method, path, body, accept)
            if status in (200, 201, 202, *allowed):
                return text
            if status not in (0, 429, 504):
                break
            await asyncio.sleep(1)
        raise Trouble(f"{method} {path}: {status}: {text[:500]}")

    async def get(self, path):
        return json.loads(await self.send("GET", path, accept=JSON))

    async def watch(self, path, on_event, accept=JSON):
        """Calls `on_event(type, object)` in the event loop, until the task is cancelled."""
        loop = asyncio.get_running_loop()
        failed = loop.create_future()

        def read_events():
            # "0" starts at the API server's cache. With etcd 3.4, a wait for the newest state times out.
            version = "0"
            while not failed.done():
                connection = self.connect(None)
                connection.request("GET", f"{path}&watch=1&resourceVersion={version}",
                                   headers={"Authorization": f"Bearer {ADMIN}", "Accept": accept})
                for line in connection.getresponse():
                    event = json.loads(line)
                    if event.get("type", "ERROR") == "ERROR":
                        raise Trouble(f"the watch of {path}: {event}")
                    version = event["object"]["metadata"]["resourceVersion"]
                    loop.call_soon_threadsafe(on_event, event["type"], event["object"])

        def run():
            try:
                read_events()
            except Exception as error:
                if not failed.done():
                    loop.call_soon_threadsafe(failed.set_exception, error)

        threading.Thread(target=run, daemon=True).start()
        await failed
