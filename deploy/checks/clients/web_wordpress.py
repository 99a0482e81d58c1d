"""Debian's WordPress, with MariaDB, PHP and nginx, behind the preset `wordpress`."""

import gzip
import html
import pathlib
import re
import secrets
import shutil
import tempfile
import types

from bench import run
from lab import eventually
from web_tools import Visitor, require, set_preset, start_cluster, start_php

HOST = "blog.example.com"
POST = "/hello-world/"
PAGES = ("/", POST, "/sample-page/")
ROUNDS = 3
# Only logged-in users get the toolbar.
TOOLBAR = 'id="wpadminbar"'
# What a load balancer that terminates TLS adds.
OVER_TLS = {"X-Forwarded-Proto": "https"}

CONFIG = """<?php
define('DB_NAME', 'wordpress');
define('DB_USER', 'root');
define('DB_PASSWORD', '');
define('DB_HOST', 'localhost:{socket}');
define('WP_HOME', 'https://{host}');
define('WP_SITEURL', WP_HOME);
define('WP_DEFAULT_THEME', 'twentytwentyone');
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
define('AUTOMATIC_UPDATER_DISABLED', true);
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') $_SERVER['HTTPS'] = 'on';
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
"""
# WordPress sends no request and no mail, not even to itself.
OFFLINE_PLUGIN = """<?php
add_filter('pre_http_request', fn() => new WP_Error('offline', 'offline'));
add_filter('pre_wp_mail', '__return_false');
"""
INSTALL = """<?php
define('WP_INSTALLING', true);
$_SERVER['HTTP_HOST'] = '{host}';
require 'wp-load.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';
wp_install('Blog', 'admin', 'admin@example.com', false, '', wp_generate_password());
wp_insert_user(['user_login' => 'editor', 'user_pass' => '{password}', 'role' => 'editor']);
update_option('show_avatars', 0);
update_option('permalink_structure', '/%postname%/');
delete_option('rewrite_rules');
"""
NGINX_RULES = r"""include /etc/nginx/mime.types; if ($host != {host}) {{ return 421; }}
index index.php; location / {{ try_files $uri $uri/ /index.php?$args; }}
location ~ \.php$ {{ include /etc/nginx/fastcgi.conf; fastcgi_param HTTP_HOST $http_host;
    fastcgi_buffering off; fastcgi_pass 127.0.0.1:{port}; }}"""


def start_wordpress(bench, password):
    """Installs WordPress in the folder `wordpress`, and returns the origin's URL."""
    home, data = bench.new_home(), bench.new_folder("database")
    # The path of a socket has at most 107 bytes, so it cannot be in the row's folder.
    sockets = tempfile.TemporaryDirectory()
    bench.lab.started.append(types.SimpleNamespace(end=sockets.cleanup))
    socket = pathlib.Path(sockets.name) / "mariadb"
    (data / "wordpress").mkdir()
    bench.start(["mariadbd", "--no-defaults", "--user=root", f"--datadir={data}", f"--socket={socket}",
                 "--skip-networking", "--skip-grant-tables", "--innodb-log-file-size=8M"],
                bench.folder / "mariadb.log")
    root = bench.folder / "wordpress"
    # Debian's links lead to other packages and to /etc.
    run(home, "cp", "--recursive", "--dereference", "/usr/share/wordpress", root)
    (root / "wp-config.php").write_text(CONFIG.format(socket=socket, host=HOST))
    (root / "wp-content/mu-plugins").mkdir()
    (root / "wp-content/mu-plugins/offline.php").write_text(OFFLINE_PLUGIN)
    (home / "install.php").write_text(INSTALL.format(host=HOST, password=password))
    eventually("MariaDB", socket.exists)
    run(home, "php", home / "install.php", cwd=root)
    return bench.files(root, rules=NGINX_RULES.format(host=HOST, port=start_php(bench)))


def log_in(node, password):
    editor = Visitor(HOST, OVER_TLS)
    eventually("the login page", lambda: editor.request(node, "/wp-login.php").status == 200)
    response = editor.request(node, "/wp-login.php",
                              form={"log": "editor", "pwd": password, "testcookie": "1"})
    require(response.status == 302, f"the login got {response.status}")
    return editor


def new_guest():
    return Visitor(HOST, OVER_TLS, _ga=secrets.token_hex(8))


def read_pages(bench, nodes, editor):
    """The editor reads each page before and after guests. Returns the guests' requests and hits."""
    guests = []
    for number in range(ROUNDS):
        for node in nodes:
            for page in PAGES:
                own = editor.request(node, page)
                require(own.status == 200 and TOOLBAR in own.text and "fwd=bypass" in own.cache_status,
                        f"the editor got a guest's {page}: {own.status}, {own.cache_status}")
                shared = new_guest().request(node, f"{page}?utm_source={secrets.token_hex(4)}")
                require(shared.status == 200 and TOOLBAR not in shared.text,
                        f"a guest got the editor's {page}, or an error: {shared.status}")
                require(number == 0 or shared.is_hit, f"a guest missed {page}: {shared.cache_status}")
                guests.append(shared)
    bench.cost()
    fetched = len(bench.log_lines(" GET /sample-page/")) - ROUNDS * len(nodes)
    require(fetched == 1, f"WordPress rendered one page {fetched} times for guests")
    return len(guests), sum(response.is_hit for response in guests)


def change_title(node, editor, title):
    """Saves the first post as the block editor does."""
    nonce = editor.request(node, "/wp-admin/admin-ajax.php?action=rest-nonce").text
    saved = editor.request(node, "/wp-json/wp/v2/posts/1", form={"title": title},
                           headers={"X-WP-Nonce": nonce})
    require(saved.status == 200, f"saving the post got {saved.status}")


def check_purges(nodes, editor):
    """Purge plug-ins connect without TLS, and must still remove what guests got over TLS."""
    for target, headers in ((POST, {"X-Purge-Method": "default"}), ("/.*", {"X-Purge-Method": "regex"})):
        title = f"Title {secrets.token_hex(4)}"
        change_title(nodes[0], editor, title)
        for node in nodes:
            require(title in editor.request(node, POST).text, "the editor does not see the change")
            require(title not in new_guest().request(node, POST).text, "the post was not cached")
        purged = Visitor(HOST).request(nodes[0], target, "PURGE", headers=headers)
        require(purged.status == 200, f"PURGE {target} got {purged.status}")
        for node in nodes:
            require(title in new_guest().request(node, POST).text, f"PURGE {target} left the old post")


def check_comment(node):
    """A comment that awaits moderation, and its author's address, are for the author only."""
    author, words = new_guest(), f"Comment {secrets.token_hex(4)}"
    posted = author.request(node, "/wp-comments-post.php", form={
        "comment_post_ID": "1", "comment": words, "author": "Reader", "email": "reader@example.com",
        "wp-comment-cookies-consent": "yes"})
    require(posted.status == 302, f"the comment got {posted.status}")
    require(words in author.request(node, POST).text, "the author does not see the comment")
    page = new_guest().request(node, POST).text
    require(words not in page and "reader@example.com" not in page, "a guest got the author's page")


def check_compression(node):
    def fetch_compressed():
        response = new_guest().request(node, POST, headers={"Accept-Encoding": "gzip"})
        return response.headers["Content-Encoding"] == "gzip" and response
    compressed = eventually("a compressed post", fetch_compressed)
    require(gzip.decompress(compressed.body) == new_guest().request(node, POST).body,
            "the compressed post differs")


def log_out(node, editor):
    link = re.search(r"/wp-login\.php\?action=logout[^'\"]*", editor.request(node, "/").text)
    require(link, "the editor's page has no link to log out")
    editor.request(node, html.unescape(link[0]))
    page = editor.request(node, "/")
    require(TOOLBAR not in page.text and "fwd=bypass" not in page.cache_status,
            f"the editor is no guest after logging out: {page.cache_status}")


def check(bench):
    password = secrets.token_hex(8)
    origin = start_wordpress(bench, password)
    cluster = start_cluster(bench, 2)
    set_preset(cluster, "blog", "wordpress", HOST, origin, 'forwarded.trust=["127.0.0.1"]',
               'purge.from=["127.0.0.1"]')
    nodes = cluster.nodes
    editor = log_in(nodes[0], password)
    require(editor.request(nodes[1], "/wp-admin/").status == 200, "the editor has no dashboard")
    require(new_guest().request(nodes[1], "/wp-admin/").status == 302, "a guest got the dashboard")
    requests, hits = read_pages(bench, nodes, editor)
    check_compression(nodes[1])
    check_purges(nodes, editor)
    check_compression(nodes[1])
    check_comment(nodes[0])
    log_out(nodes[0], editor)
    shutil.rmtree(bench.folder / "wordpress")
    return f"{hits} of {requests} guests' pages were hits, and none of the editor's {requests}"
