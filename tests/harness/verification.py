"""Runs `kcctl verify`, whose verdict must agree with the test's own comparison."""

import json
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

from .pipeline import SINK, SOURCE, Pipeline

EQUAL, DIFFERENT, INCONCLUSIVE = "EQUAL", "DIFFERENT", "INCONCLUSIVE"
# Another case can kill the worker that runs a verification.
ATTEMPTS = 4


@dataclass(frozen=True)
class Verification:
    state: str
    differences: list[dict[str, Any]]
    # The reason, the gaps and the first differences.
    details: list[str]


def verify_once(pipeline: Pipeline, *options: str, sink: str = SINK) -> Verification:
    source, sink = (f"{pipeline.name}-{side}" for side in (SOURCE, sink))
    pipeline.cluster.await_worker()
    output = pipeline.cluster.kcctl("verify", source, "--sink", sink, "-q", "-o", "json", *options).stdout
    if not output.startswith("{"):
        return Verification("REFUSED", [], [output])
    # An error message can follow the document.
    result = json.JSONDecoder().raw_decode(output)[0]["result"]
    gaps = [f"{table['table']}: {gap}" for table in result["tables"] for gap in table["gaps"]]
    details = [*filter(None, [result["reason"]]), *gaps, *map(str, result["differences"][:8])]
    return Verification(result["state"], result["differences"], details)


def verify_healthy(pipeline: Pipeline, *tables: str, sink: str = SINK) -> Verification:
    """Repeats a verification without a verdict, or an unfinished repair, if a worker was killed meanwhile."""
    kills = pipeline.cluster.kills
    for attempt in range(ATTEMPTS):
        with pipeline.cluster.without_kills() if attempt else nullcontext():
            verification = verify_once(pipeline, "--lag-timeout=40s", *tables, sink=sink)
        is_final = verification.differences and "--repair" not in tables
        if verification.state == EQUAL or is_final or pipeline.cluster.kills == kills:
            break
    return verification
