"""Turns a seed into a case: the engines, the settings, the SQL and the faults."""

from dataclasses import dataclass, field
from enum import Enum
from random import Random

from tests.harness.engines import POSTGRES, SEARCH, SOURCES, TARGETS, family

from . import column_changes, row_changes, table_changes
from .model import Model

SCHEMA_CHANGES = column_changes.CHANGES | table_changes.CHANGES
UNHOLDABLE = "insert a value that the target cannot hold"
# A kill interrupts every case that runs at the time, so few cases need one of their own.
KILL_SHARE = 0.05
# The seeds of every second block of this size have a disaster.
SEED_BLOCK = 1_000_000


class Action(Enum):
    KILL_SOURCE = "kill the source's worker"
    KILL_SINK = "kill the sink's worker"
    PAUSE_SOURCE = "pause the source"
    RESUME_SOURCE = "resume the source"
    PAUSE_SINK = "pause the sink"
    RESUME_SINK = "resume the sink"
    RESTART_SOURCE = "restart the source's task"
    RESTART_SINK = "restart the sink's tasks"
    AWAIT_SNAPSHOT = "wait for the initial snapshot"
    AWAIT_EQUAL = "wait until the copy is equal"
    AWAIT_TOPICS = "wait until the topics stop growing"
    STOP_SOURCE = "stop the source"
    STOP_SINK = "stop the sink"
    EDIT_SOURCE = "edit the source's batch size"
    EDIT_SINK = "edit the sink's batch size"
    BACK_UP = "back up the target"
    RESTORE = "restore the target"
    DETACH_REPLICA = "stop the target's replica"
    FAIL_OVER = "fail the target over to its replica"
    LOSE_LOG = "lose the slot or the binlog"
    RECREATE_TOPICS = "recreate the topics"
    EXPIRE_RECORDS = "expire the records"
    EXCLUDE_TABLES = "exclude the tables"
    INCLUDE_TABLES = "include the tables again"
    # Only ordered cases have the following actions.
    RESYNC = "resync all tables"
    RESYNC_TABLE = "resync one table"
    START_WRITERS = "start concurrent writers"
    STOP_WRITERS = "stop the concurrent writers"
    CREATE_VIEWS = "create views on the copy"
    DROP_VIEWS = "drop the views on the copy"
    BEGIN_READ = "begin a long read of the copy"
    END_READ = "end the long read of the copy"
    DISCONNECT = "end the connectors' database sessions"
    DROP_COPY = "drop a table of the copy"
    REPLACE_SOURCE = "recreate the source database from a dump"
    ADD_TARGET = "add the further targets"
    AWAIT_OTHERS = "wait until the further targets are equal"
    AWAIT_FOLLOWED = "wait until the copy is equal without a reload"
    # `--scans` adds the following actions. The cases of `ordered.loads` also use its waits.
    RESYNC_SCANNED = "resync the scanned table"
    AWAIT_PART = "write until a part of the table is loaded"
    AWAIT_LOADED = "write until the table is loaded"
    RESTART_SOURCE_SERVER = "restart the source's database server"
    RESTART_TARGET_SERVER = "restart the target's database server"
    LOCK_SCANNED = "lock the scanned table's copy"
    UNLOCK_SCANNED = "unlock the scanned table's copy"
    LOCK_TABLES = "lock random tables of the copy"
    UNLOCK_TABLES = "unlock the random tables"
    ENLARGE_SCANS = "restore the default size of scans"
    # Only the cases of `ordered.loads` have the following action.
    VERIFY_DURING_WRITES = "verify during writes"
    # Only cases without Kafka have the following actions.
    KILL_SERVER = "kill the server"
    START_SERVER = "start the server"
    WRITE_BULK = "write the bulk table"
    PAUSE_IN_LOAD = "pause the sink during a load"
    FLIP_LOG_BYTES = "flip bytes of the local log"
    TRUNCATE_LOG = "truncate the local log"
    DELETE_LOG = "delete the local log"
    CHECK_RELOADED = "check that the bulk table was reloaded"
    FILL_DISK = "fill the disk"
    START_ON_FULL_DISK = "restart the server on a full disk"
    KEEP_DISK_FULL = "fill the released space until a write fails"
    FREE_DISK = "free the disk"
    EXCEED_LIMIT = "commit a transaction above the log's limit"
    TAKE_TARGET_DOWN = "take the target down"
    OVERFLOW_LOG = "write several times the log's limit"
    BRING_TARGET_UP = "bring the target up"
    # Only the cases of `--defaults` have the following actions.
    COMMIT_LATE = "commit the open transaction"
    ADD_PARTITIONS = "add partitions to the topics"
    ABORT_REPLAY = "produce the oldest records again, and abort"


# With seven entries, any 105 consecutive seeds give each disaster to each of the 15 pairs of engines.
DISASTERS = (
    *(Action.RESTORE, Action.FAIL_OVER, Action.LOSE_LOG, Action.RECREATE_TOPICS),
    *(Action.EXPIRE_RECORDS, Action.EXCLUDE_TABLES, Action.RECREATE_TOPICS),
)
DISTRACTIONS = (Action.EDIT_SOURCE, Action.EDIT_SINK, Action.RESTART_SOURCE, Action.RESTART_SINK)


@dataclass(frozen=True)
class Change:
    kind: str
    statements: list[str]
    # The seconds to wait after each statement, which decide whether the connectors see the state between two.
    pause: float


@dataclass(frozen=True)
class Case:
    seed: int
    source: str
    target: str
    setup: list[str]
    steps: list[Change | Action]
    is_ordered: bool = False
    tasks: int = 1
    chunk_size: int = 0
    # The tables whose topics are created with six partitions, before and after `kcctl replicate` runs.
    partitioned_before: list[str] = field(default_factory=list)
    partitioned_after: list[str] = field(default_factory=list)
    unholdable_tables: set[str] = field(default_factory=set)
    # The pairs of table and column names that have only ever had one type.
    untouched_columns: set[tuple[str, str]] = field(default_factory=set)
    disaster: Action | None = None
    # What happens between the report of a disaster and its fix, and must not clear the report.
    distractions: tuple[Action, ...] = ()
    # Only ordered cases have the following fields. Actions on "the sink" concern that of `target`.
    further_targets: tuple[str, ...] = ()
    casts: tuple[str, ...] = ()
    concurrent_statements: tuple[str, ...] = ()
    cascades_reload: bool = False
    has_scans: bool = False

    @property
    def targets(self) -> tuple[str, ...]:
        return self.target, *self.further_targets

    def script(self) -> str:
        lines = [f"-- seed {self.seed}: {self.source} to {', '.join(self.targets)}"]
        lines += [f"{statement};" for statement in self.setup]
        lines += [f"-- create a topic with six partitions for {name}" for name in self.partitioned_before]
        settings = f", with {self.tasks} tasks and chunks of {self.chunk_size} rows"
        ordered = " --cast ".join([" --ordered", *self.casts])
        lines.append(f"-- kcctl replicate{ordered if self.is_ordered else settings}")
        lines += [f"-- create a topic with six partitions for {name}" for name in self.partitioned_after]
        lines += self.script_of_steps()
        lines += [f"-- before following any advice, {action.value}" for action in self.distractions]
        if Action.START_WRITERS in self.steps:
            lines += [f"-- the concurrent writer repeats: {each}" for each in self.concurrent_statements]
        return "\n".join(lines)

    def script_of_steps(self) -> list[str]:
        lines = []
        for step in self.steps:
            if isinstance(step, Action):
                lines.append(f"-- {step.value}")
            else:
                lines.append(f"-- {step.kind}, with pauses of {step.pause} s")
                lines += [f"{statement};" for statement in step.statements]
        return lines


def engines_of(seed: int) -> tuple[str, str]:
    """Any 15 consecutive seeds cover every pair of source and target."""
    return SOURCES[seed % len(SOURCES)], TARGETS[seed % len(TARGETS)]


def disaster_of(seed: int) -> Action | None:
    if seed // SEED_BLOCK % 2 == 0:
        return None
    disaster = DISASTERS[seed % len(DISASTERS)]
    # A search engine's replicas are synchronous, so its failover loses nothing.
    is_harmless = disaster is Action.FAIL_OVER and family(engines_of(seed)[1]) == SEARCH
    return Action.EXPIRE_RECORDS if is_harmless else disaster


def generate(seed: int) -> Case:
    random = Random(seed)
    model = Model(random, *engines_of(seed))
    if disaster := disaster_of(seed):
        return generate_disaster(seed, model, disaster)
    during_snapshot = model.chance(0.2)
    setup = create_tables(model, first_rows=300 if during_snapshot else 12)
    initial_tables = [table.name for table in model.tables]
    changes = generate_changes(model, random.randint(10, 25), unholdable_share=0.06)
    later_tables = [table.name for table in model.tables if table.name not in initial_tables]
    has_six_partitions = model.chance(0.2)
    # The command cannot refuse a topic that is created after it, so the connectors have to.
    only_later = bool(later_tables) and model.chance(0.7)
    steps = add_faults(model, changes)
    return Case(
        seed,
        model.source,
        model.target,
        tasks=random.choice((1, 3)),
        chunk_size=64 if during_snapshot else random.choice((3, 7, 20)),
        setup=setup,
        steps=steps if during_snapshot else [Action.AWAIT_SNAPSHOT, *steps],
        partitioned_before=initial_tables if has_six_partitions and not only_later else [],
        partitioned_after=later_tables if has_six_partitions and only_later else [],
        unholdable_tables=model.unholdable_tables,
        untouched_columns=model.untouched_columns(),
    )


def generate_disaster(seed: int, model: Model, disaster: Action) -> Case:
    """Every such case can be copied. Half of them write nothing after the disaster."""
    random = model.random
    setup = create_tables(model, first_rows=12)
    before = generate_changes(model, random.randint(0, 3))
    # A backfill alone would not repair a lost delete.
    lost = [
        Change(kind, row_changes.CHANGES[kind](model, model.tables[0]), 0) for kind in ("delete", "insert")
    ]
    lost += generate_changes(model, random.randint(0, 5))
    after = generate_changes(model, random.choice((0, 0, 1, 4)))
    prepare, strike = disaster_actions(model, disaster)
    strike += random.sample(DISTRACTIONS, model.chance(0.3))
    return Case(
        seed,
        model.source,
        model.target,
        tasks=random.choice((1, 3)),
        chunk_size=random.choice((7, 20)),
        setup=setup,
        steps=[Action.AWAIT_SNAPSHOT, *before, Action.AWAIT_EQUAL, *prepare, *lost, *strike, *after],
        untouched_columns=model.untouched_columns(),
        disaster=disaster,
        distractions=tuple(random.sample(DISTRACTIONS, model.chance(0.6))),
    )


def disaster_actions(model: Model, disaster: Action) -> tuple[list[Action], list[Action]]:
    """Returns the actions before and after the changes that the disaster destroys."""
    if disaster is Action.EXCLUDE_TABLES:
        return [disaster, Action.AWAIT_TOPICS], [Action.AWAIT_TOPICS, Action.INCLUDE_TABLES]
    if disaster is Action.LOSE_LOG:
        # A server does not purge the binlog that a connected source reads.
        holds = [Action.STOP_SOURCE, *([Action.PAUSE_SOURCE] if model.source == POSTGRES else [])]
        return [model.random.choice(holds)], [disaster, Action.RESUME_SOURCE]
    is_running = disaster is not Action.EXPIRE_RECORDS and model.chance(0.5)
    hold = [] if is_running else [model.random.choice((Action.PAUSE_SINK, Action.STOP_SINK))]
    resume = [] if is_running else [Action.RESUME_SINK]
    if save := {Action.RESTORE: Action.BACK_UP, Action.FAIL_OVER: Action.DETACH_REPLICA}.get(disaster):
        return [save], [Action.AWAIT_EQUAL, *hold, disaster, *resume]
    return hold, [*([] if is_running else [Action.AWAIT_TOPICS]), disaster, *resume]


def create_tables(model: Model, first_rows: int) -> list[str]:
    statements = list(model.catalog.preamble)
    for index in range(model.random.choice((1, 1, 2, 2, 3))):
        table = model.new_table(model.table_name(), partitioned=model.chance(0.2))
        rows = model.random.choice((0, 5, 20)) if index else first_rows
        statements += table_changes.create_filled(model, table, rows)
    model.record_history()
    return statements


def generate_changes(model: Model, count: int, unholdable_share: float = 0) -> list[Change]:
    unholdable_at = model.random.randrange(count) if model.chance(unholdable_share) else None
    # Few schema changes leave differences in place that a later backfill would repair.
    schema_share = model.random.choice((0.1, 0.3, 0.5))
    changes: list[Change] = []
    while len(changes) < count:
        is_last = len(changes) == count - 1
        choices = SCHEMA_CHANGES if model.chance(0.5 if is_last else schema_share) else row_changes.CHANGES
        if len(changes) == unholdable_at:
            choices, unholdable_at = {UNHOLDABLE: row_changes.insert_unholdable}, None
        kind = model.random.choice(list(choices))
        table = model.random.choice(model.tables)
        if choices is SCHEMA_CHANGES and table.partitions and model.chance(0.3):
            kind = model.random.choice([each for each in choices if each.endswith("partition")])
        if statements := choices[kind](model, table):
            changes.append(Change(kind, statements, model.random.choice((0, 0, 0, 0.02, 0.1, 0.5))))
            model.record_history()
    return changes


def add_faults(model: Model, changes: list[Change]) -> list[Change | Action]:
    steps: list[Change | Action] = list(changes)
    faults = (
        (0.3, [Action.PAUSE_SINK, Action.RESUME_SINK]),
        (0.3, [Action.PAUSE_SOURCE, Action.RESUME_SOURCE]),
        (0.2, [Action.RESTART_SOURCE]),
        (0.2, [Action.RESTART_SINK]),
        (KILL_SHARE, [model.random.choice((Action.KILL_SOURCE, Action.KILL_SINK))]),
    )
    for share, actions in faults:
        if model.chance(share):
            positions = sorted(model.random.sample(range(len(steps) + 1), len(actions)))
            for position, action in reversed(list(zip(positions, actions, strict=True))):
                steps.insert(position, action)
    return steps
