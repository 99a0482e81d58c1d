"""Chromium for the rows of web.py, controlled over its DevTools pipe.

WebDriver has one profile per process. Over the pipe, one process serves many visitors, each with its own
cookies, cache and connections."""

import json
import os
import socket
import time
from typing import Any

from bench import Bench, run
from lab import Trouble, eventually
from web_tools import CertificateAuthority, require

# For one command, in seconds.
COMMAND_S_MAX = 120
FLAGS = ("--headless=new", "--remote-debugging-pipe", "--disable-gpu", "--disable-dev-shm-usage",
         "--disable-quic", "--no-first-run", "--no-proxy-server", "--disable-background-networking",
         "--disable-component-update", "--disable-sync", "--disable-extensions", "--password-store=basic",
         "--disable-background-timer-throttling", "--disable-backgrounding-occluded-windows",
         # Otherwise Chromium tries HTTPS by itself, and a site's redirect is not tested.
         "--disable-features=HttpsUpgrades")
FETCH = """return fetch(arguments[0], {cache: 'no-store'}).then(async response => ({
    status: response.status, cache: response.headers.get('cache-status'),
    coding: response.headers.get('content-encoding'), text: await response.text()}))"""
WAIT_FOR_LOAD = """return document.readyState == 'complete' ||
    new Promise(resolve => addEventListener('load', () => resolve(true)))"""
SUBMIT = """const form = document.querySelector(arguments[0]);
    for (const [name, value] of Object.entries(arguments[1])) form.elements.namedItem(name).value = value;
    form.querySelector('[type=submit]').click()"""


class Browser:
    """One process. It trusts the CA, and resolves every site to the same two loopback ports."""

    def __init__(self, bench: Bench, authority: CertificateAuthority, plain_address: str, tls_port: int):
        home = bench.new_home()
        (home / ".pki/nssdb").mkdir(parents=True)
        database = ("certutil", "-d", f"sql:{home}/.pki/nssdb")
        run(home, *database, "-N", "--empty-password")
        run(home, *database, "-A", "-n", "test", "-t", "C,,", "-i", authority.certificate)
        flags = [*FLAGS, f"--user-data-dir={home}/profile",
                 f"--host-resolver-rules=MAP *.example.com:80 {plain_address},"
                 f"MAP *.example.com:443 127.0.0.1:{tls_port},MAP * ~NOTFOUND"]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")
        ours, theirs = socket.socketpair()
        with ours, theirs:
            number = theirs.fileno()
            self.process = bench.start(
                ["bash", "-c", f'exec chromium "$@" 3<&{number} 4>&{number}', "-", *flags, "about:blank"],
                home / "chromium.log", env={"PATH": os.environ["PATH"], "HOME": str(home)}, pass_fds=[number])
            self.pipe = ours.dup()
        self.pipe.settimeout(COMMAND_S_MAX)
        self.unread, self.last_id = b"", 0

    def read_message(self) -> Any:
        while b"\0" not in self.unread:
            data = self.pipe.recv(1 << 20)
            require(data, f"Chromium ended: {self.process.tail()}")
            self.unread += data
        message, _, self.unread = self.unread.partition(b"\0")
        return json.loads(message)

    def call(self, method: str, session: str | None = None, **parameters: Any) -> Any:
        self.last_id += 1
        command = {"id": self.last_id, "method": method, "params": parameters}
        self.pipe.sendall(json.dumps(command | ({"sessionId": session} if session else {})).encode() + b"\0")
        deadline = time.monotonic() + COMMAND_S_MAX
        while (reply := self.read_message()).get("id") != self.last_id:
            require(time.monotonic() < deadline, f"Chromium did not answer {method}")
        require("error" not in reply, f"Chromium: {method}: {reply.get('error')}")
        return reply["result"]

    def end(self) -> None:
        self.process.end()
        self.pipe.close()


class Tab:
    """A new visitor's only tab."""

    def __init__(self, browser: Browser):
        self.browser, self.profile = browser, browser.call("Target.createBrowserContext")
        target = browser.call("Target.createTarget", url="about:blank", **self.profile)
        self.session = browser.call("Target.attachToTarget", flatten=True, **target)["sessionId"]

    def evaluate(self, script: str, *arguments: Any) -> Any:
        """Runs the body of a function, and waits if it returns a promise."""
        reply = self.browser.call("Runtime.evaluate", self.session, awaitPromise=True, returnByValue=True,
                                  expression=f"(function () {{ {script}\n}})(...{json.dumps(arguments)})")
        require("exceptionDetails" not in reply, f"a script failed: {reply['result'].get('description')}")
        return reply["result"].get("value")

    def read_text(self) -> str:
        return str(self.evaluate("return document.body?.innerText ?? ''"))

    def open(self, url: str) -> str:
        """Returns the page's text, once it has loaded."""
        error = self.browser.call("Page.navigate", self.session, url=url).get("errorText")
        require(not error, f"{url}: {error}")
        self.evaluate(WAIT_FOR_LOAD)
        return self.read_text()

    def leave_by(self, script: str, *arguments: Any) -> str:
        """Runs a script that leads to another page, and returns that page's text."""
        def has_arrived() -> bool:
            try:
                return bool(self.evaluate("return !window.isLeaving && document.readyState == 'complete'"))
            except Trouble:
                # The old page was replaced while the script ran.
                return False
        self.evaluate(f"window.isLeaving = true; {script}", *arguments)
        eventually("the next page", has_arrived, every=0.1)
        return self.read_text()

    def click(self, selector: str) -> str:
        return self.leave_by("document.querySelector(arguments[0]).click()", selector)

    def submit(self, selector: str, **fields: str) -> str:
        return self.leave_by(SUBMIT, selector, fields)

    def fetch(self, target: str) -> Any:
        """Requests `target` past the browser's cache."""
        return self.evaluate(FETCH, target)

    def close(self) -> None:
        self.browser.call("Target.disposeBrowserContext", **self.profile)
