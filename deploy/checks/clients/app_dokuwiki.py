"""Debian's DokuWiki with a closed namespace, behind the preset `app` and beside nginx.

It is a hard case: every guest gets a session, and PHP serves its scripts, styles and images with `Vary: Cookie`."""

import hashlib
import pathlib
import secrets
import shutil

from bench import Bench, run
from web_fronts import PUBLIC_FILES, TYPES, Fronts, NewPerson, check_protected, compare, send_guests
from web_tools import require, start_php

HOST = "wiki.example.com"
PAGES = {"/start": "Welcome to the wiki", "/rules": "Be kind", "/news": "Nothing happened"}
USERS = {"alice": "user,staff", "bob": "user"}
UPLOAD = "/_media/staff/salaries.pdf"

PRELOAD = "<?php if (!defined('DOKU_CONF')) define('DOKU_CONF', DOKU_INC . 'conf/');"
SETTINGS = """<?php
$conf['savedir'] = DOKU_INC . 'data';
$conf['useacl'] = $conf['userewrite'] = $conf['useslash'] = 1;
$conf['updatecheck'] = $conf['dnslookups'] = 0;
"""
ACL = "* @ALL 1\nstaff:* @ALL 0\nstaff:* @staff 8\n"
ORIGIN_RULES = r"""location / {{ try_files $uri @wiki; }}
    location @wiki {{ rewrite ^/_media/(.*) /lib/exe/fetch.php?media=$1 last; rewrite ^/(.*) /doku.php?id=$1 last; }}
    location ~ \.php$ {{ include /etc/nginx/fastcgi.conf; fastcgi_param HTTP_HOST $http_host;
        fastcgi_param HTTPS on; fastcgi_param SERVER_PORT 443; fastcgi_pass 127.0.0.1:{port}; }}"""
# DokuWiki marks media as `public` or `private` by its ACL. Its pages are `no-store`.
NGINX_RULES = rf"""location ~ ^/lib/(exe/(css|js|jquery)\.php$|tpl/|images/) {{ {PUBLIC_FILES} }}
    location /_media/ {{ proxy_pass http://origin; proxy_ignore_headers Set-Cookie Vary;
        proxy_hide_header Set-Cookie; }}
    location / {{ proxy_pass http://origin; }}"""


def install(bench: Bench, password: str, secret: str) -> pathlib.Path:
    home, root = bench.new_home(), bench.folder / "dokuwiki"
    # Debian's links lead to other packages, to /etc and to /var.
    run(home, "cp", "--recursive", "--dereference", "/usr/share/dokuwiki", root)
    run(home, "cp", "--recursive", "--dereference", "/etc/dokuwiki", root / "conf")
    for name in ("attic", "cache", "index", "locks", "log", "media/staff", "media_attic", "media_meta", "meta",
                 "pages/staff", "tmp"):
        (root / "data" / name).mkdir(parents=True)
    digest = hashlib.sha1(password.encode()).hexdigest()
    files = {"inc/preload.php": PRELOAD, "conf/local.php": SETTINGS, "conf/acl.auth.php": ACL,
             "conf/users.auth.php": "".join(f"{name}:{digest}:{name}:{name}@example.com:{groups}\n"
                                            for name, groups in USERS.items()),
             "data/media/staff/salaries.pdf": secret, "data/pages/staff/plan.txt": "The secret plan",
             **{f"data/pages{page}.txt": text + " :-) {{logo.png}}" for page, text in PAGES.items()}}
    for name, text in files.items():
        (root / name).write_text(text)
    shutil.copy(root / "lib/tpl/dokuwiki/images/logo.png", root / "data/media")
    return root


def visit(new_person: NewPerson, password: str, secret: str) -> None:
    guests = send_guests(new_person, PAGES, tuple(USERS))
    next(guests)
    users = {name: new_person() for name in USERS}
    for name, user in users.items():
        user.read("/start?do=login")
        user.submit("#dw__login", u=name, p=password)
    for page in PAGES:
        for name, user in users.items():
            require(f"({name})" in user.read(page), f"{name} got another visitor's {page}")
        next(guests)
    alice, bob, stranger = *users.values(), new_person()
    require("The secret plan" in alice.read("/staff/plan"), "alice cannot read the closed page")
    for other in (bob, stranger):
        require("Permission Denied" in other.read("/staff/plan"), "the closed page is not refused")
    check_protected(UPLOAD, secret, alice, bob, stranger)
    alice.click(".action.logout a")
    require(secret not in alice.fetch(UPLOAD)["text"], "the upload outlasts the login")
    list(guests)


def check(bench: Bench) -> str:
    password, secret = secrets.token_hex(8), secrets.token_hex(2048)
    root = install(bench, password, secret)
    origin = bench.files(root, rules=TYPES + ORIGIN_RULES.format(port=start_php(bench)))
    observed = compare(Fronts(bench, HOST, origin), "app", NGINX_RULES,
                       lambda new_person: visit(new_person, password, secret))
    shutil.rmtree(root)
    return observed
