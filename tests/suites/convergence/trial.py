"""Runs one case: creates its databases and its pipeline, takes its steps, and waits for the verdict."""

import time
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass, field

from tests.harness import marker
from tests.harness.cluster import Cluster
from tests.harness.comparison import compare_tables, connect, connect_sql, read_all
from tests.harness.engines import POSTGRES, SEARCH, family, quote
from tests.harness.pipeline import SINK, SOURCE, Pipeline, UnitStatus
from tests.harness.servers import Servers
from tests.harness.tables import StatementError
from tests.harness.topics import Offsets, Topics, topic_name
from tests.harness.verification import (
    DIFFERENT,
    EQUAL,
    INCONCLUSIVE,
    Verification,
    verify_healthy,
    verify_once,
)
from tests.harness.waiting import wait_until

from . import self_check
from .cases import Action, Case, Change
from .observer.record import Record
from .verdicts import Outcome, Verdict, VerdictError, judge, judge_refusal

BACKFILL_INTERVAL_MS = 300
# An equal copy counts after the topics have not grown for several backfill intervals.
QUIET_SECONDS = 1.0
# An expected error counts after this time without progress, because a withheld table may be reloaded.
REPORT_SECONDS = 3.0
LOCK_ATTEMPTS = 12
PUBLISH_GENERATED = "publish_generated_columns = stored"
REQUESTS = {
    Action.PAUSE_SOURCE: ("PUT", SOURCE, "/pause"),
    Action.RESUME_SOURCE: ("PUT", SOURCE, "/resume"),
    Action.PAUSE_SINK: ("PUT", SINK, "/pause"),
    Action.RESUME_SINK: ("PUT", SINK, "/resume"),
    Action.RESTART_SOURCE: ("POST", SOURCE, "/restart?includeTasks=true"),
    Action.RESTART_SINK: ("POST", SINK, "/restart?includeTasks=true"),
}


@dataclass(frozen=True)
class Environment:
    """What the cases of one run share."""

    servers: Servers
    topics: Topics
    cluster: Cluster
    # Keeps the names of this run apart from those of others on the same servers.
    tag: str
    # The seconds without progress after which a pipeline is judged as it is.
    deadline: float
    # The targets in which the comparison has been shown to notice damage.
    self_checked: set[str] = field(default_factory=set)
    # The servers of the source databases, if they are not those of the targets.
    sources: Servers | None = None


@dataclass
class Result:
    case: Case
    name: str
    verdict: Verdict = field(default_factory=lambda: Verdict(Outcome.ERROR))
    steps: Counter[str] = field(default_factory=Counter)
    statements: int = 0
    rejections: list[str] = field(default_factory=list)
    # All kills during the case, including those of other cases.
    kills: int = 0
    seconds: float = 0
    # What `kcctl verify` said about a copy that the test's own comparison found equal.
    verification: Verification | None = None
    # The faults, health reasons and fixes of a case with a disaster.
    journal: list[str] = field(default_factory=list)
    # The longest time for which the copy differed after a disaster, while both connectors were healthy.
    silent_seconds: float = 0
    observed: Record | None = None
    # Whether a load continued after a fault. None if no fault was seen to interrupt one.
    has_resumed: bool | None = None

    @property
    def is_inconclusive(self) -> bool:
        return self.verification is not None and self.verification.state == INCONCLUSIVE


def run_case(
    environment: Environment, case: Case, trial: Callable[[Environment, Result, ExitStack], Trial]
) -> Result:
    result = Result(case, f"c{case.seed}_{environment.tag}")
    started, kills = time.monotonic(), environment.cluster.kills
    try:
        with ExitStack() as cleanup:
            result.verdict = trial(environment, result, cleanup).run()
    except VerdictError as error:
        result.verdict = error.verdict
    except Exception:  # noqa: BLE001 (the other cases continue, and the run fails)
        result.verdict = Verdict(Outcome.ERROR, [*result.verdict.details, traceback.format_exc()])
    result.seconds, result.kills = time.monotonic() - started, environment.cluster.kills - kills
    return result


def disputed(truth: str, found: Verification) -> Verdict:
    return Verdict(Outcome.DISPUTED, [f"kcctl verify is {found.state}, but the copy {truth}", *found.details])


class Trial:
    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        self.environment, self.result, self.case = environment, result, result.case
        servers, name = environment.servers, result.name
        self.schema = "public" if self.case.source == POSTGRES else name
        cleanup.callback(environment.topics.delete_containing, name)
        self.topic_prefix = f"{name}.{self.schema}."
        # All databases of a server share its binlog.
        purges_binlog = self.case.disaster is Action.LOSE_LOG and self.case.source != POSTGRES
        sources = environment.sources or servers
        if purges_binlog or Action.RESTART_SOURCE_SERVER in self.case.steps:
            sources = cleanup.enter_context(servers.exclusive(self.case.source))
        if Action.RESTART_TARGET_SERVER in self.case.steps:
            servers = cleanup.enter_context(servers.exclusive(self.case.target))
        self.source_servers = sources
        self.target_servers = servers
        self.source_url = cleanup.enter_context(sources.database(self.case.source, name))
        self.target_url = cleanup.enter_context(servers.database(self.case.target, f"{name}_copy"))
        self.source = cleanup.enter_context(closing(connect_sql(self.source_url)))
        self.target = cleanup.enter_context(closing(connect(self.target_url)))
        self.pipeline = Pipeline(environment.cluster, name)
        cleanup.callback(self.pipeline.delete)

    def run(self) -> Verdict:
        for statement in (*marker.SETUP, *self.case.setup):
            self.execute(statement)
        self.create_topics(self.case.partitioned_before)
        refusal = self.pipeline.create(*self.pipeline_urls(), *self.options())
        if refusal is not None:
            return judge_refusal(self.case, refusal)
        self.create_topics(self.case.partitioned_after)
        for step in self.case.steps:
            self.take(step)
        verdict = self.await_verdict()
        if verdict.outcome is Outcome.EQUAL:
            return self.dispute_equal() or self.dispute_damage() or verdict
        if verdict.outcome is Outcome.REPORTED:
            return self.dispute_reported() or verdict
        return verdict

    def pipeline_urls(self) -> tuple[str, str]:
        """Returns the URLs with which the pipeline reaches the source and the target."""
        return self.source_url, self.target_url

    def options(self) -> list[str]:
        return [
            *self.environment.cluster.topic_per_table,
            *("--tables", f"{self.schema}.*", "--tasks", str(self.case.tasks)),
            *("--source-config", f"auto.backfill.interval.ms={BACKFILL_INTERVAL_MS}"),
            *("--source-config", f"incremental.snapshot.chunk.size={self.case.chunk_size}"),
        ]

    def dispute_equal(self) -> Verdict | None:
        """An inconclusive verification passes, because not every random column can be compared."""
        found = self.result.verification = verify_healthy(self.pipeline)
        is_agreed = found.state in (EQUAL, INCONCLUSIVE) and not found.differences
        return None if is_agreed else disputed("is equal", found)

    def dispute_damage(self) -> Verdict | None:
        """Damages one equal copy for each target. Both comparisons must notice."""
        if self.case.target in self.environment.self_checked:
            return None
        self.environment.self_checked.add(self.case.target)
        self_check.check_damage(self.source, self.target, self.schema)
        found = verify_healthy(self.pipeline, f"{self.schema}.{marker.NAME}")
        # The changed document also has another ID.
        changed = ["EXTRA", "MISSING"] if family(self.case.target) == SEARCH else ["CHANGED"]
        expected = sorted((kind, "SINK") for kind in ("EXTRA", "MISSING", *changed))
        reported = sorted((each["kind"], each["stage"]) for each in found.differences)
        is_agreed = found.state == DIFFERENT and reported == expected
        return None if is_agreed else disputed(f"has the differences {expected}", found)

    def dispute_reported(self) -> Verdict | None:
        """A connector may have failed, so the verification is not given long to wait for it."""
        found = verify_once(self.pipeline, "--lag-timeout=3s")
        differences = compare_tables(read_all(self.source), self.target) if found.state == EQUAL else []
        return disputed(f"differs: {differences[0]}", found) if differences else None

    def create_topics(self, tables: list[str]) -> None:
        for table in tables:
            self.environment.topics.create(topic_name(self.pipeline.name, self.schema, table), 6)

    def execute(self, statement: str) -> None:
        self.result.statements += 1
        for attempts_left in reversed(range(LOCK_ATTEMPTS)):
            try:
                self.source.execute(statement)
                return
            except StatementError as error:
                if not (error.is_lock_conflict and attempts_left):
                    self.result.rejections.append(f"{error}: {statement[:200]}")
                    return
            # A snapshot keeps its locks while it is paused.
            if self.result.steps[Action.PAUSE_SOURCE.value]:
                self.pipeline.request(*REQUESTS[Action.RESUME_SOURCE])

    def take(self, step: Change | Action) -> None:
        if isinstance(step, Change):
            rejections = len(self.result.rejections)
            for statement in step.statements:
                self.execute(statement)
                time.sleep(step.pause)
            self.result.steps[step.kind] += len(self.result.rejections) == rejections
            return
        if step is Action.AWAIT_SNAPSHOT:
            wait_until(self.has_started, self.environment.deadline)
        elif step in REQUESTS:
            self.pipeline.request(*REQUESTS[step])
        else:
            self.pipeline.kill_worker(SOURCE if step is Action.KILL_SOURCE else SINK)
        self.result.steps[step.value] += 1

    def has_started(self) -> bool:
        if marker.copied_rows(self.target, self.schema) == marker.INITIAL_ROWS:
            return True
        return any(unit.has_error for unit in self.pipeline.status())

    def await_verdict(self) -> Verdict:
        return self.await_copy(writes_marker=True)

    def await_copy(self, writes_marker: bool) -> Verdict:
        """Writes the marker only once the copy is equal, so the last step must arrive on its own."""
        originals = read_all(self.source)
        same_type = self.case.untouched_columns if self.case.source == self.case.target else set()
        has_last_write = not writes_marker
        progress: tuple[Offsets, int] = {}, -1
        started = progressed = time.monotonic()
        while True:
            status = self.pipeline.status()
            self.follow_advice(status)
            ends = self.environment.topics.end_offsets(self.topic_prefix)
            now = time.monotonic()
            if progress != (ends, self.environment.cluster.kills):
                progress, progressed = (ends, self.environment.cluster.kills), now
            # This is checked before the copy is read, so that the copy has every record that was counted.
            is_quiet = has_last_write and now - progressed >= QUIET_SECONDS
            activity = self.activity(status, ends) if is_quiet else "the topics have just grown"
            is_stable = activity is None
            is_late = (
                now - progressed > self.environment.deadline or now - started > 4 * self.environment.deadline
            )
            has_error = any(unit.has_error for unit in status)
            if is_stable or is_late or has_error or not has_last_write:
                differences = compare_tables(originals, self.target, same_type)
                if not differences and is_stable:
                    return Verdict(Outcome.EQUAL, self.pipeline.past_failures())
                verdict = judge(self.case, status, differences)
                if is_late or (verdict.outcome is Outcome.REPORTED and now - progressed >= REPORT_SECONDS):
                    return Verdict(verdict.outcome, [*verdict.details, activity or "the pipeline is idle"])
                if not differences and not has_last_write:
                    self.execute(marker.LAST_WRITE)
                    originals, has_last_write, progressed = read_all(self.source), True, time.monotonic()
            time.sleep(min(2.0, 0.5 + (now - started) / 10))

    def follow_advice(self, status: list[UnitStatus]) -> None:
        self.publish_generated_columns(status)

    def publish_generated_columns(self, status: list[UnitStatus]) -> None:
        """Follows the source's advice: PostgreSQL 18 needs every column of a replica identity published."""
        if any(PUBLISH_GENERATED in unit.trace for unit in status):
            for (name,) in self.source.query("SELECT pubname FROM pg_publication WHERE pubgencols = 'n'"):
                self.source.execute(f"ALTER PUBLICATION {quote(POSTGRES, name)} SET ({PUBLISH_GENERATED})")
                self.result.steps["advised: ALTER PUBLICATION"] += 1

    def activity(self, status: list[UnitStatus], ends: Offsets) -> str | None:
        """Returns why the pipeline is not idle."""
        if any(unit.state != "RUNNING" or unit.trace for unit in status):
            return "a connector or task is not running cleanly"
        committed = self.pipeline.committed_offsets()
        if not ends.items() <= committed.items():
            return f"the sink has committed {committed}, but the topics end at {ends}"
        return self.pipeline.table_read()
