"""Upgrades Roundcube's schema from 1.3 to 1.6. Deleting a user cascades through two levels."""

from functools import partial

from tests.harness.checks import run_program
from tests.harness.servers import SERVICES

from .copies import Copy, say


def run(copy: Copy) -> None:
    roundcube = partial(run_program, SERVICES, "roundcube-tool", copy.source_url)
    roundcube("install")
    roundcube("write")
    copy.start()
    with copy.followed():
        roundcube("write")
    roundcube("upgrade")
    say("upgraded")
    roundcube("write")
    copy.check_equal()
    # The upgrade has dropped and recreated the foreign keys.
    with copy.followed():
        roundcube("write")
    copy.check_count("responses JOIN contacts USING (user_id) JOIN contactgroupmembers USING (contact_id)")
    copy.check_search("contacts", "name:zoë", "name LIKE 'Zoë%'")
