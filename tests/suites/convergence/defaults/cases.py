"""Turns a seed into a pipeline with default settings, and into the history of its source.

The copy must become equal after each ordinary event. Only a case's last event, its hazard, may end in a stop.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from random import Random

from tests.harness.engines import POSTGRES, family

from ..cases import Action, Case, Change, engines_of
from . import connectors
from .application import ID_BLOCK, Application
from .columns import AMOUNT, Column
from .connectors import CLOCK_COLUMN, HIDDEN_COLUMN, Capture, Connectors

Steps = list[Change | Action]

# A change of this kind runs in a second session, and is committed by `Action.COMMIT_LATE`.
UNCOMMITTED = "write in an open transaction"
SLOW_CLOCK_SECONDS = 20
TRUNCATED = "truncat"


class Hazard(Enum):
    NONE = auto()
    RECREATED_TOPICS = auto()
    TRUNCATION = auto()
    CASCADE = auto()
    EXTREME_VALUE = auto()
    RENAME = auto()
    REUSED_UNIQUE_VALUE = auto()


@dataclass(frozen=True, kw_only=True)
class DefaultsCase(Case):
    connectors: Connectors
    partitions: int
    # Creates the target's tables with the source's constraints. If it is empty, the sink creates them.
    target_setup: list[str]
    # The source's columns that the copy need not have.
    uncompared: frozenset[str]
    # A stop after the last step passes if its reason has one of these words.
    causes: tuple[str, ...]

    def script(self) -> str:
        lines = [f"-- seed {self.seed}: {self.source} to {self.target}", f"-- {self.connectors}"]
        lines.append(f"-- topics with {self.partitions} partition(s)")
        lines += [f"-- in the target: {statement};" for statement in self.target_setup]
        lines += [f"{statement};" for statement in self.setup]
        return "\n".join([*lines, "-- create the connectors", *self.script_of_steps()])


class History:
    def __init__(self, random: Random, application: Application, chosen: Connectors) -> None:
        self._random = random
        self._application = application
        self._connectors = chosen
        self.uncompared = {CLOCK_COLUMN, HIDDEN_COLUMN}

    def _writes(self, kind: str, before: list[str] | None = None) -> Change:
        """Ends with an insert into each table, so an equal copy has seen all that came before."""
        return Change(kind, (before or []) + self._application.writes(self._random.randint(4, 12)), 0)

    def ordinary_events(self) -> Steps:
        events: list[Callable[[], Steps]] = [
            self._backlog,
            self._restarts,
            self._late_commit,
            self._pooled_ids,
        ]
        events += [self._aborted_transaction, self._added_column, self._added_partitions]
        if self._connectors.hiding_key:
            events.append(self._renamed_secret)
        if self._connectors.capture.is_polled:
            events.append(self._slow_clock)
        else:
            events.append(self._rewrite)

        steps: Steps = [Action.AWAIT_EQUAL, self._writes("write"), Action.AWAIT_EQUAL]
        for event in self._random.sample(events, 3):
            steps += [*event(), Action.AWAIT_EQUAL]
        return steps

    def _backlog(self) -> Steps:
        """The sink then reads one topic far ahead of the other."""
        backlog = self._writes("write a backlog", self._application.sign_ups(30))
        return [Action.PAUSE_SINK, backlog, Action.AWAIT_TOPICS, Action.RESUME_SINK]

    def _restarts(self) -> Steps:
        return [Action.RESTART_SOURCE, Action.RESTART_SINK, self._writes("write after restarts")]

    def _late_commit(self) -> Steps:
        early = Change(UNCOMMITTED, self._application.sign_up(), 0)
        later = Change("overtake an open transaction", self._application.sign_ups(2), 0)
        return [early, later, Action.AWAIT_TOPICS, Action.COMMIT_LATE]

    def _pooled_ids(self) -> Steps:
        lower = self._application.take_ids(ID_BLOCK)
        higher = Change("use a higher block of IDs", self._application.sign_ups(2), 0)
        statements = [statement for key in lower[:3] for statement in self._application.sign_up(key)]
        return [higher, Action.AWAIT_EQUAL, Change("use a lower block of IDs", statements, 0)]

    def _slow_clock(self) -> Steps:
        statements = self._application.sign_up(seconds_slow=SLOW_CLOCK_SECONDS)
        return [self._writes("write"), Action.AWAIT_EQUAL, Change("write with a slow clock", statements, 0)]

    def _aborted_transaction(self) -> Steps:
        return [Action.ABORT_REPLAY, Change("write after an abort", self._application.sign_ups(4), 0)]

    def _added_partitions(self) -> Steps:
        # Without the restarts, the clients would notice the partitions only after minutes.
        restarts = [Action.RESTART_SOURCE, Action.RESTART_SINK]
        return [Action.ADD_PARTITIONS, *restarts, self._writes("write to added partitions")]

    def _added_column(self) -> Steps:
        return [self._writes("add a column", self._application.add_column())]

    def _rewrite(self) -> Steps:
        return [self._writes("rewrite a column", self._application.rewrite())]

    def _renamed_secret(self) -> Steps:
        statements, name = self._application.rename(HIDDEN_COLUMN)
        self.uncompared.add(name)
        return [self._writes("rename a hidden column", statements)]

    def last_event(self, hazard: Hazard, extreme: Column | None) -> tuple[Steps, tuple[str, ...]]:
        """Also returns the words that name its cause."""
        application = self._application
        if extreme:
            statements = application.set_extreme(extreme) + application.sign_up()
            return [Change("write an extreme value", statements, 0)], (extreme.name,)
        if hazard is Hazard.RECREATED_TOPICS:
            causes = ("recreated", "topic was deleted")
            return [Action.RECREATE_TOPICS, self._writes("write to recreated topics")], causes
        if hazard is Hazard.TRUNCATION:
            return [self._writes("truncate", application.truncate())], (TRUNCATED,)
        if hazard is Hazard.CASCADE:
            is_logged = self._connectors.source == POSTGRES
            return [self._writes("cascade", application.leave())], () if is_logged else ("cascad",)
        if hazard is Hazard.RENAME:
            statements, name = application.rename(AMOUNT.name)
            return [self._writes("rename a column", statements)], (name,)
        if hazard is Hazard.REUSED_UNIQUE_VALUE:
            statements = [statement for _ in range(8) for statement in application.leave_and_return()]
            change = self._writes("reuse unique values", statements)
            return [Action.PAUSE_SINK, change, Action.AWAIT_TOPICS, Action.RESUME_SINK], ("email",)
        return [], ()


def choose_hazard(random: Random, capture: Capture) -> Hazard:
    """Polling sees none of the changes that the other hazards make."""
    of_topics = (Hazard.NONE, Hazard.RECREATED_TOPICS)
    return random.choice(of_topics if capture.is_polled else list(Hazard))


def generate(seed: int) -> DefaultsCase:
    random = Random(f"defaults {seed}")
    source, target = engines_of(seed)
    chosen = connectors.choose(random, source, target)
    hazard = choose_hazard(random, chosen.capture)

    application = Application(random, chosen, cascades=hazard is Hazard.CASCADE)
    extreme = application.add_extreme_column() if hazard is Hazard.EXTREME_VALUE else None
    has_own_tables = family(source) == family(target) and random.random() < 0.6
    target_setup = application.create_tables() if has_own_tables else []
    is_partitioned = source == POSTGRES and not chosen.capture.is_polled and random.random() < 0.2
    setup = application.create_tables(is_partitioned) + application.sign_ups(8)
    if source != POSTGRES and not has_own_tables and random.random() < 0.3:
        setup += application.add_generated_column()

    history = History(random, application, chosen)
    steps = history.ordinary_events()
    last_steps, causes = history.last_event(hazard, extreme)
    return DefaultsCase(
        seed,
        source,
        target,
        setup,
        steps + last_steps,
        connectors=chosen,
        partitions=random.choice((1, 3)),
        target_setup=target_setup,
        uncompared=frozenset(history.uncompared),
        causes=causes,
    )
