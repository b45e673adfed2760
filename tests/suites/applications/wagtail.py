"""Upgrades Wagtail from 2.15 to 6.3, which renames tables and columns, and runs its queries on the copy."""

from tests.harness.checks import expect, run_program
from tests.harness.servers import SERVICES

from .copies import Copy, say


def wagtail(release: str, url: str, *steps: str) -> str:
    return run_program(SERVICES, "wagtail-tool", release, url, *steps)


def run(copy: Copy) -> None:
    wagtail("old", copy.source_url, "migrate", "write")
    copy.start()
    wagtail("old", copy.source_url, "write")
    copy.check_equal()
    answers = wagtail("new", copy.source_url, "migrate", "write", "query")
    say("upgraded")
    copy.check_equal()
    copy.check_count("wagtailcore_page p JOIN wagtailcore_revision r ON r.id = p.live_revision_id WHERE live")
    expect("Wagtail's answers on the copy", wagtail("new", copy.target_url, "query"), answers)
    say("Wagtail's queries give the same answers on the copy")
