"""Applies Unleash's later migrations, which change keys, add tables and write rows."""

from tests.harness.checks import run_program
from tests.harness.servers import SERVICES

from .copies import Copy, say

OLD_MIGRATIONS = 151


def run(copy: Copy) -> None:
    run_program(SERVICES, "unleash-tool", copy.source_url, "up", "--count", str(OLD_MIGRATIONS))
    copy.start()
    copy.check_equal()
    run_program(SERVICES, "unleash-tool", copy.source_url, "up")
    say("upgraded")
    copy.check_equal()
