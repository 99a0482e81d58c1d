"""WordPress with a cart and a members' download, behind the preset `wordpress` and beside nginx.

Debian has no shop plug-in, so a small one of ours uses WooCommerce's cookies and its link that adds to the cart."""

import secrets
import shutil

from bench import Bench
from web_fronts import PUBLIC_FILES, Fronts, NewPerson, check_protected, compare, send_guests
from web_tools import require
from web_wordpress import HOST, POST, start_wordpress

PAGES = {"/": "Hello world!", POST: "Welcome to WordPress", "/sample-page/": "This is an example page"}
DOWNLOAD = "/wp-content/uploads/members/report.pdf"

# The download has no `Cache-Control`, so only the cache's own caution protects it.
PLUGIN = """<?php
add_action('init', function () {
    if (isset($_GET['add-to-cart'])) {
        setcookie('woocommerce_items_in_cart', '1', 0, '/');
        setcookie('wp_woocommerce_session_' . COOKIEHASH, sanitize_key($_GET['add-to-cart']), 0, '/');
        wp_safe_redirect('/');
        exit;
    }
    if ($_SERVER['REQUEST_URI'] === '@download') {
        if (!is_user_logged_in()) wp_die('Members only', 403);
        header('Content-Type: application/pdf');
        header('ETag: "report"');
        exit('@secret');
    }
});
add_action('wp_footer', function () {
    echo '<p>Cart: ', esc_html($_COOKIE['wp_woocommerce_session_' . COOKIEHASH] ?? 'empty'), '</p>';
});
"""
NGINX_RULES = rf"""set $personal 0;
    if ($http_cookie ~ "wordpress_logged_in_|wp-postpass_|comment_author_|woocommerce_") {{ set $personal 1; }}
    if ($args ~ "add-to-cart=") {{ set $personal 1; }}
    location ^~ /wp-content/uploads/members/ {{ proxy_pass http://origin; proxy_cache off; }}
    location ~ \.(css|js|png|jpg|gif|svg|ico|woff2?)$|^/wp-admin/load-(styles|scripts)\.php$ {{ {PUBLIC_FILES} }}
    location ~ ^/wp-(admin/|json/|.*\.php) {{ proxy_pass http://origin; proxy_cache off; }}
    location / {{ proxy_pass http://origin; proxy_cache_valid 200 301 404 10m;
        proxy_cache_bypass $personal; proxy_no_cache $personal; }}"""


def visit(new_person: NewPerson, password: str, secret: str) -> None:
    guests = send_guests(new_person, PAGES, ("Howdy", "Cart: apples", "Cart: pears"))
    next(guests)
    editor = new_person()
    editor.read("/wp-login.php?redirect_to=/")
    editor.submit("#loginform", log="editor", pwd=password)
    shoppers = {item: new_person() for item in ("apples", "pears")}
    for item, shopper in shoppers.items():
        require("Cart: empty" in shopper.read("/"), "a new visitor's cart is not empty")
        shopper.read(f"/?add-to-cart={item}")
    for page in PAGES:
        editor.read(page)
        require(editor.evaluate("return !!document.querySelector('#wpadminbar')"), f"the editor got a guest's {page}")
        for item, shopper in shoppers.items():
            require(f"Cart: {item}" in shopper.read(page), f"{page} does not show the cart with {item}")
        next(guests)
    stranger = new_person()
    stranger.read("/")
    check_protected(DOWNLOAD, secret, editor, stranger, shoppers["apples"])
    require("logged out" in editor.click("#wp-admin-bar-logout a"), "the editor cannot log out")
    require(secret not in editor.fetch(DOWNLOAD)["text"], "the download outlasts the login")
    list(guests)


def check(bench: Bench) -> str:
    password, secret = secrets.token_hex(8), secrets.token_hex(2048)
    origin, root = start_wordpress(bench, password), bench.folder / "wordpress"
    (root / "wp-content/mu-plugins/shop.php").write_text(
        PLUGIN.replace("@download", DOWNLOAD).replace("@secret", secret))
    observed = compare(Fronts(bench, HOST, origin), "wordpress", NGINX_RULES,
                       lambda new_person: visit(new_person, password, secret))
    shutil.rmtree(root)
    return observed
