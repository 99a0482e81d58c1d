"""Two Django sites behind the recipe `app`, each with its own certificate, used with Chromium."""

import json
import os
import secrets
import socket
import ssl

from bench import run
from lab import Trouble, eventually, fetch, free_port
from web_tools import CertificateAuthority, apply_recipe, require, restart_with_edge_keys, start_cluster

SITES = ("app", "shop")
STYLE = "/static/admin/css/base.css"

SETTINGS = """
SECRET_KEY = "{secret}"
SITE_NAME = "{name}"
ALLOWED_HOSTS = ["{name}.example.com"]
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")
SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = True
ROOT_URLCONF = "urls"
STATIC_URL = "/static/"
DATABASES = {{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}}}
INSTALLED_APPS = ["django.contrib." + app for app in
                  ("admin", "auth", "contenttypes", "sessions", "messages", "staticfiles")]
MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware",
              "django.middleware.csrf.CsrfViewMiddleware",
              "django.contrib.auth.middleware.AuthenticationMiddleware",
              "django.contrib.messages.middleware.MessageMiddleware"]
TEMPLATES = [{{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True,
              "OPTIONS": {{"context_processors": [
                  "django.template.context_processors.request",
                  "django.contrib.auth.context_processors.auth",
                  "django.contrib.messages.context_processors.messages"]}}}}]
"""
# The front page claims to be public even for a user, so that only the recipe keeps it private.
URLS = """
from django.conf import settings
from django.contrib import admin
from django.http import HttpResponse
from django.urls import path

def front_page(request):
    text = f"{settings.SITE_NAME} greets {request.user} over {request.scheme}"
    return HttpResponse(text, headers={"Cache-Control": "public, max-age=0, s-maxage=600"})

urlpatterns = [path("", front_page), path("admin/", admin.site.urls)]
"""
FETCH = """return fetch(arguments[0], {cache: 'no-store'}).then(async response => ({
    status: response.status, cache: response.headers.get('cache-status'),
    coding: response.headers.get('content-encoding'), text: await response.text()}))"""
SUBMIT_LOGIN = """const form = document.querySelector('#login-form');
    form.username.value = arguments[0]; form.password.value = arguments[1]; form.submit()"""


class Browser:
    """Chromium, controlled over WebDriver. It trusts the CA, and resolves every site to one node."""

    def __init__(self, bench, authority, plain_address, tls_port):
        home, port = bench.new_home(), free_port()
        (home / ".pki/nssdb").mkdir(parents=True)
        database = ("certutil", "-d", f"sql:{home}/.pki/nssdb")
        run(home, *database, "-N", "--empty-password")
        run(home, *database, "-A", "-n", "test", "-t", "C,,", "-i", authority.certificate)
        bench.start(["chromedriver", f"--port={port}"], home / "driver.log",
                    env={"PATH": os.environ["PATH"], "HOME": str(home)})
        self.url = f"http://127.0.0.1:{port}"
        eventually("chromedriver", lambda: fetch(f"{self.url}/status", 2)[0] == 200)
        flags = ["--headless=new", "--disable-gpu", "--disable-dev-shm-usage", "--disable-quic",
                 "--no-first-run", "--no-proxy-server", "--disable-background-networking",
                 "--disable-component-update", "--disable-sync", f"--user-data-dir={home}/profile",
                 # Otherwise Chromium tries HTTPS by itself, and the site's redirect is not tested.
                 "--disable-features=HttpsUpgrades",
                 f"--host-resolver-rules=MAP *.example.com:80 {plain_address},"
                 f"MAP *.example.com:443 127.0.0.1:{tls_port},MAP * ~NOTFOUND"]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")
        session = self.call("session", capabilities={"alwaysMatch": {"goog:chromeOptions": {"args": flags}}})
        self.url += f"/session/{session['sessionId']}"
        bench.lab.started.append(self)

    def call(self, command, **body):
        status, answer = fetch(f"{self.url}/{command}", 120, {"Content-Type": "application/json"},
                               json.dumps(body).encode())
        require(status == 200, f"Chromium: {command}: {status} {answer[:300]}")
        return json.loads(answer)["value"]

    def evaluate(self, script, *arguments):
        return self.call("execute/sync", script=script, args=arguments)

    def read_text(self):
        return self.evaluate("return document.body?.innerText ?? ''")

    def open(self, url):
        """Returns the page's text."""
        self.call("url", url=url)
        return self.read_text()

    def fetch(self, target):
        return self.evaluate(FETCH, target)

    def end(self):
        fetch(self.url, method="DELETE")


def start_django(bench, name, password):
    """Starts a site whose only user is `NAME-admin`, and returns its URL."""
    home, port = bench.new_folder(name), free_port()
    (home / "settings.py").write_text(SETTINGS.format(name=name, secret=secrets.token_hex(32)))
    (home / "urls.py").write_text(URLS)
    variables = {"PATH": os.environ["PATH"], "PYTHONPATH": str(home), "DJANGO_SETTINGS_MODULE": "settings",
                 "DJANGO_SUPERUSER_PASSWORD": password}
    run(home, "django-admin", "migrate", **variables)
    run(home, "django-admin", "createsuperuser", "--noinput", "--username", f"{name}-admin",
        "--email", "admin@example.com", **variables)
    bench.start(["django-admin", "runserver", "--noreload", "--insecure", port], home / "server.log",
                cwd=home, env=variables)
    url = f"http://127.0.0.1:{port}"
    eventually(f"Django at {url}", lambda: fetch(url, 2)[0])
    return url


def require_greeting(browser, name, user, cache_status):
    page = browser.fetch("/")
    require(page["text"] == f"{name} greets {user} over https" and cache_status in page["cache"],
            f"{user} at {name} expected {cache_status!r}, and got {page}")


def check_site(browser, name, password):
    """Visits the site as a guest, logs in, and logs out. Returns the coding of its style sheet."""
    site = f"https://{name}.example.com"
    text = browser.open(f"http://{name}.example.com/")
    require(text == f"{name} greets AnonymousUser over https", f"the first page of {name}: {text[:200]}")
    browser.evaluate("document.cookie = '_ga=' + Math.random()")
    require_greeting(browser, name, "AnonymousUser", "; hit")

    browser.open(f"{site}/admin/")
    browser.evaluate(SUBMIT_LOGIN, f"{name}-admin", password)
    eventually(f"the login at {name}", lambda: "Site administration" in browser.read_text())
    for _ in range(2):
        require_greeting(browser, name, f"{name}-admin", "fwd=bypass")
    eventually("a compressed style sheet", lambda: browser.fetch(STYLE)["coding"])
    style = browser.fetch(STYLE)
    require("; hit" in style["cache"] and "#header" in style["text"],
            f"a user's style sheet is no hit, or is damaged: {style['cache']}")

    browser.evaluate("document.querySelector('a[href*=logout], #logout-form button').click()")
    eventually(f"the logout at {name}", lambda: "Logged out" in browser.read_text())
    require_greeting(browser, name, "AnonymousUser", "")
    return style["coding"]


def is_certificate_refused(browser, host):
    try:
        text = browser.open(f"https://{host}/")
    except Trouble as trouble:
        text = str(trouble)
    return "ERR_CERT" in text or "ERR_SSL" in text


def serves_certificate(port, host, file):
    """Whether a handshake for `host` gets the certificate in `file`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 10),
                             server_hostname=host) as connection:
        return connection.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(file.read_text())


def check(bench):
    password, authority, tls_port = secrets.token_hex(8), CertificateAuthority(bench), free_port()
    first, second = (f"{name}.example.com" for name in SITES)
    authority.issue(first)
    cluster = start_cluster(bench, 1)
    node = cluster.nodes[0]
    restart_with_edge_keys(node, authority.edge_key(tls_port))
    for name in SITES:
        apply_recipe(cluster, "app", start_django(bench, name, password), rename=name)
    browser = Browser(bench, authority, node.edge.removeprefix("http://"), tls_port)

    # The second certificate is added, and the first is renewed, while the node runs.
    require(is_certificate_refused(browser, second), f"Chromium opened {second} without its certificate")
    for host in (second, first):
        authority.issue(host)
    for host in (second, first):
        file = authority.directory / f"{host}.crt"
        eventually(f"the new certificate of {host}",
                   lambda host=host, file=file: serves_certificate(tls_port, host, file))
    codings = {check_site(browser, name, password) for name in SITES}
    return f"logins at {len(SITES)} sites, certificates reloaded, style sheets in {', '.join(codings)}"
