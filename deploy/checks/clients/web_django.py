"""Two Django sites behind the preset `app`, each with its own certificate, used with Chromium."""

import os
import secrets
import socket
import ssl

from bench import run
from lab import Trouble, eventually, fetch, free_port
from web_browser import Browser, Tab
from web_tools import CertificateAuthority, require, restart_with_edge_keys, set_preset, start_cluster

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
# The front page claims to be public even for a user, so that only the preset keeps it private.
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


def start_django(bench, name, password, urls=URLS, users=()):
    """Starts a site with `users`, by default `NAME-admin`, and returns its URL."""
    home, port = bench.new_folder(name), free_port()
    (home / "settings.py").write_text(SETTINGS.format(name=name, secret=secrets.token_hex(32)))
    (home / "urls.py").write_text(urls)
    variables = {"PATH": os.environ["PATH"], "PYTHONPATH": str(home), "DJANGO_SETTINGS_MODULE": "settings",
                 "DJANGO_SUPERUSER_PASSWORD": password}
    run(home, "django-admin", "migrate", **variables)
    for user in users or [f"{name}-admin"]:
        run(home, "django-admin", "createsuperuser", "--noinput", "--username", user,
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
    text = browser.submit("#login-form", username=f"{name}-admin", password=password)
    require("Site administration" in text, f"the login at {name} failed: {text[:200]}")
    for _ in range(2):
        require_greeting(browser, name, f"{name}-admin", "fwd=bypass")
    eventually("a compressed style sheet", lambda: browser.fetch(STYLE)["coding"])
    style = browser.fetch(STYLE)
    require("; hit" in style["cache"] and "#header" in style["text"],
            f"a user's style sheet is no hit, or is damaged: {style['cache']}")

    require("Logged out" in browser.click("a[href*=logout], #logout-form button"), f"the logout at {name} failed")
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
        set_preset(cluster, name, "app", f"{name}.example.com", start_django(bench, name, password),
                   "https.redirect=true")
    browser = Tab(Browser(bench, authority, node.edge.removeprefix("http://"), tls_port))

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
