"""Runs steps of a minimal Wagtail site. Usage: steps.py DATABASE_URL [migrate|write|query]..."""

import importlib
import secrets
import sys
from urllib.parse import urlsplit

import django
import wagtail
from django.conf import settings
from django.contrib.auth import get_user_model
from django.core.management import call_command

CORE = "wagtail.core" if wagtail.VERSION[0] < 3 else "wagtail"
APPS = ("users", "documents", "images", "search", "admin", "contrib.redirects", "contrib.forms", "embeds")

url = urlsplit(sys.argv[1])
settings.configure(
    SECRET_KEY="test",
    USE_TZ=True,
    STATIC_URL="/static/",
    ROOT_URLCONF=f"{CORE}.urls",
    ALLOWED_HOSTS=["*"],
    WAGTAIL_ENABLE_UPDATE_CHECK=False,
    WAGTAILSEARCH_BACKENDS={"default": {"BACKEND": "wagtail.search.backends.database"}},
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": url.path[1:],
            "USER": url.username,
            "PASSWORD": url.password,
            "HOST": url.hostname,
            "PORT": url.port,
        }
    },
    INSTALLED_APPS=[
        *(f"wagtail.{app}" for app in APPS),
        *(CORE, "taggit", "django.contrib.auth", "django.contrib.contenttypes"),
    ],
)
django.setup()
models = importlib.import_module(f"{CORE}.models")
pages = models.Page.objects


def migrate() -> None:
    call_command("migrate", skip_checks=True, verbosity=0)


def write() -> None:
    editor = get_user_model().objects.create(username=secrets.token_hex(4), is_superuser=True)
    added = []
    for _ in range(6):
        slug = secrets.token_hex(4)
        page = pages.get(slug="home").add_child(instance=models.Page(title=f"Canal café {slug}", slug=slug))
        page.save_revision(user=editor).publish()
        added.append(page)
    added[0].move(added[1], "last-child")
    pages.get(pk=added[2].pk).delete()
    pages.get(pk=added[3].pk).unpublish()
    models.PageViewRestriction.objects.create(page=added[4], restriction_type="login")


def query() -> None:
    """Prints answers that need joins, empty tables, collations, JSON and full-text search."""
    public = list(pages.live().public().order_by("path"))
    found = sorted(page.slug for page in pages.live().search("canal"))
    assert public and found, "the site has no pages"
    print("public:", [page.url for page in public])
    print("found:", found)
    print("revisions:", [each.content["title"] for each in models.Revision.objects.order_by("pk")])
    print("in review:", [page.slug for page in public if page.current_workflow_state])
    for model in django.apps.apps.get_models():
        print(model.__name__, len(model._base_manager.all()))


for step in sys.argv[2:]:
    {"migrate": migrate, "write": write, "query": query}[step]()
