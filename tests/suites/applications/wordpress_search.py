"""Indexes WordPress's published posts with their authors and terms. WordPress declares no foreign keys."""

import time
from functools import partial

from tests.harness.checks import eventually_equal, expect, run_program
from tests.harness.meanings import parse_json
from tests.harness.ordered.status import ReloadWatch, read_status
from tests.harness.servers import SERVICES
from tests.suites.convergence.shaped.documents import compare_documents

from .copies import Copy, say

PUBLISHED = "post_status = 'publish' AND post_type = 'post'"
OPTIONS = (
    "--tables=wp_posts,wp_users,wp_terms,wp_term_*",
    f"--where=wp_posts: {PUBLISHED}",
    "--embed=wp_posts.author: wp_users(display_name) ON post_author=ID",
    (
        "--embed=wp_posts.terms: wp_term_relationships ON ID=object_id,"
        " wp_term_taxonomy ON term_taxonomy_id=term_taxonomy_id, wp_terms(name, slug) ON term_id=term_id"
    ),
)
TERMS = """
    wp_term_relationships JOIN wp_term_taxonomy USING (term_taxonomy_id) JOIN wp_terms USING (term_id)
    WHERE object_id = wp_posts.ID"""
DOCUMENTS = f"""
    SELECT json_object(
        'ID', ID, 'post_title', post_title, 'post_content', post_content, 'post_excerpt', post_excerpt,
        'author', (SELECT json_object('display_name', display_name) FROM wp_users WHERE ID = post_author),
        'terms', CAST((
            SELECT concat_ws('',
                '[', group_concat(json_object('name', name, 'slug', slug) ORDER BY term_id), ']')
            FROM {TERMS}) AS JSON))
    FROM wp_posts WHERE {PUBLISHED}"""


def check_documents(copy: Copy) -> None:
    expected = [parse_json(text) for (text,) in copy.source.query(DOCUMENTS)]
    (target,) = copy.targets
    started = time.time()

    def findings() -> list[str]:
        status = read_status(copy.pipeline)
        reasons = list(map(str, copy.pipeline.reasons()))
        if not status.has_reached(started):
            return ["the copy is incomplete or behind", *status.pending, *reasons]
        posts = target.read()[target.copy_name(None, "wp_posts")].rows
        compared = [{field: post.get(field) for field in expected[0]} for post in posts]
        return compare_documents(["ID"], expected, compared) + reasons

    eventually_equal("the documents' differences and health reasons", findings, [])
    copy.contents = f"{len(expected)} published posts"


def run(copy: Copy) -> None:
    wordpress = partial(run_program, SERVICES, "wordpress-tool", copy.source_url)
    wordpress("install")
    wordpress("write")
    copy.settings += OPTIONS
    copy.start()
    check_documents(copy)
    reloads = ReloadWatch(copy.pipeline)
    for step in ("write", "publish", "rename", "withdraw", "upgrade", "publish", "rename"):
        wordpress(step)
        check_documents(copy)
        say(f"after `{step}`, {copy.contents} are equal")
        if step == "withdraw":
            expect("the reloads", reloads.take(), [])
    copy.verify()
    expect("the tasks' failures", copy.pipeline.past_failures(), [])
    by_author = "post_author IN (SELECT ID FROM wp_users WHERE display_name LIKE 'Zoë%')"
    copy.check_search("wp_posts", "author.display_name:zoë", f"{PUBLISHED} AND {by_author}")
    by_term = f"EXISTS (SELECT 1 FROM {TERMS} AND name = 'Waterways')"
    copy.check_search("wp_posts", "terms.name:waterways", f"{PUBLISHED} AND {by_term}")
