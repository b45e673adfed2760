"""Turns a seed into an ordered case in which one source feeds a target of each family."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random

from tests.harness.engines import CLICKHOUSE, MARIADB, MYSQL, POSTGRES

from ..cases import Action, Case, Change, create_tables
from . import cases, foreign_keys, loads, log_disasters, mysql_changes, reused_names
from .cases import DISASTER_INTERVAL, PAUSES, Step, add_script, generate_disaster, generate_round, spread
from .changes import choose
from .foreign_keys import Graph
from .mysql_changes import MysqlModel
from .special_tables import MYSQL_SCRIPTS
from .values import (
    BOOLEAN_RULE,
    BOUNDS_RULE,
    FIRST_DATE32,
    LAST_DATE32,
    NULL_RULES,
    NUMBER_RULE,
    REPLACE_RULES,
)

SOURCES = (POSTGRES, MYSQL, MARIADB, MYSQL, MARIADB)
# Keeps these cases apart from those between PostgreSQL databases.
POSTGRES_SEEDS = DISASTER_INTERVAL * 10**10
MYSQL_DISASTERS = tuple(each for each in cases.DISASTERS if each is not Action.REPLACE_SOURCE)
# A graceful interruption is no reason for a reload.
INTERRUPTIONS = (
    [Action.PAUSE_SINK, Action.RESUME_SINK],
    [Action.STOP_SOURCE, Action.RESUME_SOURCE],
    [Action.RESTART_SINK],
)


def source_of(seed: int) -> str:
    return loads.source_of(seed) if seed in loads.SEEDS else SOURCES[seed % len(SOURCES)]


def generate(seed: int, targets: Sequence[str] = (), no_kafka: bool = False) -> Case:
    """Any 20 consecutive seeds cover every pair. Only ClickHouse, as a target, changes the statements."""
    if seed in loads.SEEDS:
        return loads.generate(seed, targets)
    if source_of(seed) == POSTGRES:
        case = replace(cases.generate(seed, POSTGRES_SEEDS, no_kafka), casts=(*NULL_RULES, BOUNDS_RULE))
    else:
        case = generate_mysql(seed, no_kafka)
    usual = [POSTGRES, (MYSQL, MARIADB)[seed % 2], ("elasticsearch", "opensearch")[seed // 2 % 2]]
    chosen = list(dict.fromkeys(targets or usual))
    # Faults strike the first target.
    Random(f"targets {seed}").shuffle(chosen)
    if case.disaster in (Action.RESTORE, Action.FAIL_OVER):
        chosen.sort(key=lambda engine: engine not in SOURCES)
    if CLICKHOUSE in chosen:
        case = fit_to_clickhouse(case)
    return replace(case, target=chosen[0], further_targets=tuple(chosen[1:]))


def fit_to_clickhouse(case: Case) -> Case:
    """Moves the two distant dates that keys use to the limits of `Date32`. The others become NULL."""

    def fit(statements: list[str]) -> list[str]:
        return [
            each.replace("'1000-01-01'", f"'{FIRST_DATE32}'").replace("'9999-12-31'", f"'{LAST_DATE32}'")
            for each in statements
        ]

    steps = [replace(s, statements=fit(s.statements)) if isinstance(s, Change) else s for s in case.steps]
    casts = tuple(dict.fromkeys([*case.casts, "date=null"]))
    return replace(case, setup=fit(case.setup), steps=steps, casts=casts)


def generate_mysql(seed: int, no_kafka: bool) -> Case:
    model = MysqlModel(Random(seed), source_of(seed))
    graph, during_load = Graph(model), model.chance(0.3)
    setup = [*create_tables(model, first_rows=100 if during_load else 12), *graph.create()]
    for table in model.tables:
        setup += mysql_changes.duplicate_rows(model, table) if table.is_keyless else []
    concurrent = [each for table in graph.tables * 10 for each in graph.write(table)]
    generator = partial(generate_changes, model, graph, model.random.choice((0.3, 0.6)))
    steps = generate_round(model, generator, has_copy=not during_load)
    add_script(model, steps, MYSQL_SCRIPTS)
    if model.chance(0.06):
        spread(model, steps, [model.random.choice((Action.KILL_SOURCE, Action.KILL_SINK))], range(len(steps)))
    if not during_load:
        steps = [Action.AWAIT_EQUAL, *[Action.ADD_TARGET] * model.chance(0.2), *steps]
    steps += [Action.AWAIT_EQUAL, *reused_names.generate(model, seed), *generate_plain_round(model, graph)]
    cascades_reload = not graph.is_traceable()
    number, remainder = divmod(seed, DISASTER_INTERVAL)
    disaster: Action | None = None if remainder else MYSQL_DISASTERS[number % len(MYSQL_DISASTERS)]
    if no_kafka:
        disaster = log_disasters.choose(seed, disaster)
    if disaster:
        steps += generate_disaster(model, generator, disaster)
    elif model.chance(0.15):
        steps += [Action.STOP_SINK, Action.RESYNC, *generator(4), Action.AWAIT_OTHERS, Action.RESUME_SINK]
    flags = BOOLEAN_RULE if model.chance(0.2) else NUMBER_RULE
    casts = (*REPLACE_RULES, flags, *["blob=text"] * model.chance(0.2))
    return Case(
        seed,
        model.source,
        model.target,
        setup,
        steps,
        is_ordered=True,
        disaster=disaster,
        casts=casts,
        concurrent_statements=tuple(concurrent),
        cascades_reload=cascades_reload,
    )


def generate_changes(model: MysqlModel, graph: Graph, schema_share: float, count: int) -> list[Step]:
    steps: list[Step] = []
    while len(steps) < count:
        is_ddl = model.chance(schema_share)
        if model.chance(0.35 if is_ddl else 0.65):
            choices = foreign_keys.SCHEMA_CHANGES if is_ddl else foreign_keys.ROW_CHANGES
            kind = model.random.choice(list(choices))
            # Parents are preferred, because their changes cascade.
            statements = choices[kind](graph, model.random.choice(graph.tables + graph.tables[:-1]))
        else:
            kind, statements = choose(
                model, mysql_changes.SCHEMA_CHANGES if is_ddl else mysql_changes.ROW_CHANGES
            )
        if statements:
            steps.append(Change(kind, statements, model.random.choice(PAUSES)))
    return steps


def generate_plain_round(model: MysqlModel, graph: Graph) -> list[Step]:
    """Changes only rows. A reload would make the copy equal, even if the sink had applied them wrongly."""
    steps = generate_changes(model, graph, 0, model.random.randint(8, 16))
    if model.chance(0.4):
        spread(model, steps, model.random.choice(INTERRUPTIONS), range(len(steps)))
    return [*steps, Action.AWAIT_FOLLOWED]
