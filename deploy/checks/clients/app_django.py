"""A Django shop with logins, carts and protected uploads, behind the preset `app` and beside nginx."""

import secrets

from bench import Bench
from web_django import start_django
from web_fronts import PUBLIC_FILES, Fronts, NewPerson, check_protected, compare, send_guests
from web_tools import require

HOST = "shop.example.com"
PAGES = {"/": "Catalogue", "/products/apples/": "Product apples", "/products/pears/": "Product pears"}
USERS = ("alice", "bob")
# The same URL is another file for each user.
UPLOAD = "/media/passport.png"

# Pages have a bare `max-age`, also for users. Django adds `Vary: Cookie`, because they read the session.
URLS = '''
import pathlib

from django.contrib import admin
from django.contrib.auth.decorators import login_required
from django.http import HttpResponse
from django.shortcuts import redirect
from django.template import RequestContext, Template
from django.urls import path
from django.views.decorators.cache import cache_control, never_cache
from django.views.static import serve

PAGE = """<!doctype html><link rel=icon href=/static/admin/img/icon-yes.svg>
<link rel=stylesheet href=/static/admin/css/base.css><script src=/static/admin/js/vendor/jquery/jquery.js></script>
<img src=/static/admin/img/search.svg><h1>{{ title }}</h1><p>User: {{ user }}<p>Cart: {{ cart|default:"empty" }}
{% if action %}<form method=post action={{ action }} enctype=multipart/form-data>{% csrf_token %}
<input name=item><input name=file type=file><input type=submit></form>{% endif %}"""
for_users = login_required(login_url="/admin/login/")

def render(request, title, action=None):
    values = {"title": title, "action": action, "cart": request.session.get("cart")}
    return HttpResponse(Template(PAGE).render(RequestContext(request, values)))

@cache_control(max_age=600)
def catalogue(request, name=None):
    return render(request, f"Product {name}" if name else "Catalogue")

@never_cache
def cart(request):
    if request.method == "POST":
        request.session["cart"] = request.POST["item"]
        return redirect("/cart/")
    return render(request, "Your cart", "/cart/")

@for_users
def account(request):
    if request.method == "POST":
        folder, file = pathlib.Path("uploads", request.user.username), request.FILES["file"]
        folder.mkdir(parents=True, exist_ok=True)
        (folder / file.name).write_bytes(file.read())
        return redirect("/account/")
    return render(request, "Your account", "/account/")

@for_users
def media(request, name):
    return serve(request, name, f"uploads/{request.user.username}")

urlpatterns = [path("", catalogue), path("products/<name>/", catalogue), path("cart/", cart),
               path("account/", account), path("media/<name>", media), path("admin/", admin.site.urls)]
'''
CHOOSE_FILE = """const files = new DataTransfer();
    files.items.add(new File([arguments[0]], 'passport.png'));
    document.forms[0].file.files = files.files"""
NGINX_RULES = f"""location /static/ {{ {PUBLIC_FILES} }}
    location /media/ {{ proxy_pass http://origin; proxy_cache off; }}
    location / {{ proxy_pass http://origin; proxy_ignore_headers Vary;
        proxy_cache_bypass $cookie_sessionid; proxy_no_cache $cookie_sessionid; }}"""


def visit(new_person: NewPerson, password: str) -> None:
    guests = send_guests(new_person, PAGES, (*USERS, "Cart: plums"))
    next(guests)
    users = {name: new_person() for name in USERS}
    files = {name: secrets.token_hex(2048) for name in USERS}
    for name, user in users.items():
        user.read("/account/")
        text = user.submit("#login-form", username=name, password=password)
        require(f"User: {name}" in text, f"the login of {name} failed: {text[:200]!r}")
        user.evaluate(CHOOSE_FILE, files[name])
        require("Your account" in user.submit("form"), f"the upload of {name} failed")
    shopper = new_person()
    require("Cart: empty" in shopper.read("/cart/"), "a new visitor's cart is not empty")
    require("Cart: plums" in shopper.submit("form", item="plums"), "the cart stays empty")
    for page in PAGES:
        for name, user in users.items():
            require(f"User: {name}" in user.read(page), f"{name} got another visitor's {page}")
        require("Cart: plums" in shopper.read(page), f"{page} does not show the cart")
        next(guests)
    stranger = new_person()
    stranger.read("/")
    for name, user in users.items():
        others = [other for other in users.values() if other is not user]
        check_protected(UPLOAD, files[name], user, *others, stranger)
    list(guests)


def check(bench: Bench) -> str:
    password = secrets.token_hex(8)
    origin = bench.proxy(start_django(bench, "shop", password, URLS, USERS))
    return compare(Fronts(bench, HOST, origin), "app", NGINX_RULES, lambda new_person: visit(new_person, password))
