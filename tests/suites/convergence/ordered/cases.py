"""Turns a seed into an ordered case from PostgreSQL. Cases from MySQL share its faults and disasters.

Each round of changes ends with a comparison, before a later reload can hide a difference.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random

from .. import row_changes
from ..cases import DISTRACTIONS, Action, Case, Change, create_tables, disaster_actions
from ..model import Model
from . import changes, log_disasters, reused_names, writers
from .model import OrderedModel
from .special_tables import POSTGRES_SCRIPTS

Step = Change | Action
# Generates this many changes.
Generator = Callable[[int], list[Step]]
PAUSES = (0, 0, 0, 0.02, 0.1, 0.5)
DISASTER_INTERVAL = 3
DISASTERS = (
    *(Action.RESTORE, Action.FAIL_OVER, Action.LOSE_LOG, Action.RECREATE_TOPICS),
    *(Action.EXPIRE_RECORDS, Action.EXCLUDE_TABLES, Action.DROP_COPY, Action.REPLACE_SOURCE),
)
# The share of rounds that have each fault. A kill interrupts the concurrent cases too.
FAULTS = (
    (0.15, [Action.PAUSE_SINK, Action.RESUME_SINK]),
    (0.1, [Action.PAUSE_SOURCE, Action.RESUME_SOURCE]),
    (0.2, [Action.STOP_SOURCE, Action.RESUME_SOURCE]),
    (0.1, [Action.RESTART_SOURCE]),
    (0.1, [Action.RESTART_SINK]),
    (0.015, [Action.KILL_SOURCE]),
    (0.015, [Action.KILL_SINK]),
    (0.1, [Action.DISCONNECT]),
)
# These need a copy that exists.
LATER_FAULTS = (
    (0.1, [Action.RESYNC]),
    (0.1, [Action.RESYNC_TABLE]),
    (0.1, [Action.CREATE_VIEWS, Action.DROP_VIEWS]),
    (0.1, [Action.BEGIN_READ, Action.END_READ]),
)


def generate(seed: int, seed_offset: int = 0, no_kafka: bool = False) -> Case:
    model = OrderedModel(Random(seed_offset + seed))
    generator = partial(generate_changes, model)
    during_load = model.chance(0.25)
    setup = [*writers.SETUP, *create_tables(model, first_rows=300 if during_load else 12)]
    for table in model.tables:
        setup += changes.create_index(model, table)
        setup += changes.duplicate_rows(model, table) if table.is_keyless else []
    steps: list[Step] = [] if during_load else [Action.AWAIT_EQUAL]
    steps += [*generate_round(model, generator, has_copy=not during_load), Action.AWAIT_EQUAL]
    steps += reused_names.generate(model, seed)
    number, remainder = divmod(seed_offset + seed, DISASTER_INTERVAL)
    disaster = None if remainder else DISASTERS[number % len(DISASTERS)]
    if no_kafka:
        disaster = log_disasters.choose(seed, disaster)
    steps += (
        generate_disaster(model, generator, disaster)
        if disaster
        else generate_round(model, generator, has_copy=True)
    )
    add_script(model, steps, POSTGRES_SCRIPTS)
    distractions = tuple(model.random.sample(DISTRACTIONS, disaster is Action.REPLACE_SOURCE))
    return Case(
        seed,
        model.source,
        model.target,
        setup,
        steps,
        is_ordered=True,
        disaster=disaster,
        distractions=distractions,
    )


def add_script(model: Model, steps: list[Step], scripts: Mapping[str, Sequence[str]]) -> None:
    if model.chance(0.4):
        kind = model.random.choice(list(scripts))
        places = [index for index, step in enumerate(steps) if isinstance(step, Change)]
        spread(model, steps, [Change(kind, [statement], 0.3) for statement in scripts[kind]], places)


def spread(model: Model, steps: list[Step], added: Sequence[Step], places: Sequence[int]) -> None:
    """Inserts the added steps in their order, at random places."""
    chosen = sorted(model.random.choices(places, k=len(added)))
    for place, step in reversed(list(zip(chosen, added, strict=True))):
        steps.insert(place, step)


def generate_changes(model: OrderedModel, count: int) -> list[Step]:
    schema_share = model.random.choice((0.15, 0.4, 0.6))
    steps: list[Step] = []
    for _ in range(count):
        if not model.chance(schema_share):
            kind, statements = changes.choose(model, changes.ROW_CHANGES)
        elif model.chance(0.2):
            kind, statements = "DDL inside a transaction", changes.migration(model)
        else:
            kind, statements = changes.choose(model, changes.SCHEMA_CHANGES)
        steps.append(Change(kind, statements, model.random.choice(PAUSES)))
    return steps


def generate_round(model: Model, generator: Generator, has_copy: bool) -> list[Step]:
    steps = generator(model.random.randint(5, 12))
    for share, actions in (*FAULTS, *(LATER_FAULTS if has_copy else ())):
        if model.chance(share):
            spread(model, steps, actions, range(len(steps) + 1))
    has_load = not has_copy or Action.RESYNC in steps
    return (
        [Action.START_WRITERS, *steps, Action.STOP_WRITERS]
        if model.chance(0.7 if has_load else 0.1)
        else steps
    )


def generate_disaster(model: Model, generator: Generator, disaster: Action) -> list[Step]:
    """Half of the cases write nothing after the disaster."""
    lost = [
        Change(kind, row_changes.CHANGES[kind](model, model.tables[0]), 0) for kind in ("delete", "insert")
    ]
    also_lost = generator(model.random.randint(0, 5))
    after = generator(model.random.choice((0, 0, 1, 4)))
    if disaster is Action.REPLACE_SOURCE:
        prepare, strike = [Action.STOP_SOURCE], [disaster, Action.RESUME_SOURCE]
    elif disaster in log_disasters.DISASTERS:
        prepare, strike = log_disasters.actions(model, disaster)
    else:
        prepare, strike = disaster_actions(model, disaster)
    strike += model.random.sample(DISTRACTIONS, model.chance(0.3))
    return [*prepare, *lost, *also_lost, *strike, *after]
