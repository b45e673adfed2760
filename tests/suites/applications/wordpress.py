"""Uses and upgrades WordPress, whose drafts have zero dates, and whose serialized objects contain NUL."""

from functools import partial

from tests.harness.checks import expect, run_program
from tests.harness.servers import SERVICES

from .copies import Copy, say


def run(copy: Copy) -> None:
    wordpress = partial(run_program, SERVICES, "wordpress-tool", copy.source_url)
    wordpress("install")
    copy.start()
    with copy.followed():
        wordpress("write")
    wordpress("upgrade")
    say("upgraded")
    wordpress("write")
    copy.check_equal()
    copy.check_count("wp_posts WHERE extract(YEAR FROM post_date_gmt) > 2000")
    copy.check_count("wp_postmeta WHERE lower(meta_value) LIKE '%windlass%'")
    copy.check_search("wp_posts", "narrowboat", "post_content LIKE '%narrowboat%'")
    copy.check_search("wp_orders", "is_gift:true", "is_gift")
    tables = copy.pipeline.request("GET", copy.targets[0].sink, "/copy")["tables"]
    counted = {each["column"] for table in tables for each in table["changed_values"]}
    expect("the changed columns that are not reported", {"post_date_gmt", "meta_value"} - counted, set())
