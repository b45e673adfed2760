"""Turns a seed into a case in which migrations, rule changes and lost state try to reveal hidden data."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from tests.harness.engines import SOURCES

from ..cases import Action, Case, Change
from .migrations import BACKUPS, MIGRATIONS, Migration, create
from .model import LABEL, STARS, TEXT, TICKS, Model, Rules, Table, needed_rules

ROUNDS = 3
PAUSES = (0, 0, 0.05, 0.2)
UNRELATED = f"{TICKS}.{LABEL}"
STOP, START = "stop the source", "start the source"
SETTLE = "wait for the stream, and search for the marker"
CHANGE_RULES = "change an unrelated rule"
REMOVE_RULE = "remove the rule of a column without secrets"
FIX = "give every table its rules"
LOSE_STATE = "lose the pipeline's state"
FORGET = "adopt without a needed rule"
ADOPT = "adopt with all rules"


@dataclass(frozen=True)
class Operation(Change):
    """What the operator does, with the rules that result, and the source's tables at that time."""

    rules: Rules
    tables: tuple[Table, ...]


@dataclass(frozen=True)
class HidingCase(Case):
    rules: Rules = field(default_factory=Rules)

    def script(self) -> str:
        lines = [f"-- seed {self.seed}: {self.source} to {self.target}"]
        lines += [f"{statement};" for statement in self.setup]
        lines.append(f"-- replicate {' '.join(self.rules.options())}")
        for step in self.steps:
            assert isinstance(step, Change)
            if not isinstance(step, Operation):
                lines += [
                    f"-- {step.kind}, with pauses of {step.pause} s",
                    *map("{};".format, step.statements),
                ]
            elif step.kind in (STOP, START, SETTLE, LOSE_STATE):
                lines.append(f"-- {step.kind}")
            else:
                lines.append(f"-- {step.kind}: {' '.join(step.rules.options())}")
        return "\n".join(lines)


class Script:
    def __init__(self, model: Model) -> None:
        self._model = model
        self.rules = needed_rules(model.tables)
        self.steps: list[Change | Action] = []

    def operate(self, kind: str, rules: Rules | None = None) -> None:
        self.rules = rules or self.rules
        self.steps.append(Operation(kind, [], 0, self.rules, tuple(self._model.tables)))

    def migrate(self, migrations: dict[str, Migration]) -> None:
        model, statements = self._model, list[str]()
        while not statements:
            kind = model.random.choice(list(migrations))
            statements = migrations[kind](model, model.random.choice(model.tables))
        self.steps.append(Change(kind, statements, model.random.choice(PAUSES)))
        self.steps.append(Change("write", [sql for table in model.tables for sql in model.write(table)], 0))

    def fix(self) -> None:
        """Excludes some tables instead. Exclusions stay, even if their tables are gone."""
        model = self._model
        for table in list(model.tables):
            if not self.rules.covers(table) and model.chance(0.2):
                model.redefine(table, replace(table, is_secret=True))
        needed = needed_rules(model.tables)
        self.operate(FIX, replace(needed, excluded=needed.excluded | self.rules.excluded))

    def change_columns(self, kind: str, columns: dict[str, str]) -> None:
        """Also removes the conditions whose tables are gone, because the checks refuse them."""
        names = {table.name for table in self._model.tables}
        conditions = {name: state for name, state in self.rules.conditions.items() if name in names}
        self.operate(kind, replace(self.rules, columns=columns, conditions=conditions))

    def change_unrelated_rule(self) -> None:
        columns = dict(self.rules.columns)
        if not columns.pop(UNRELATED, None):
            columns[UNRELATED] = STARS
        self.change_columns(CHANGE_RULES, columns)

    def remove_rule(self) -> None:
        """The column's backups still have the marker."""
        model = self._model
        table = model.random.choice(model.tables)
        column = model.random.choice(table.columns)
        name = f"{table.name}.{column.name}"
        if table.is_secret or name not in self.rules.columns:
            return
        model.redefine(table, table.with_column(column, replace(column, rule=None)))
        self.steps.append(Change("write", [f"UPDATE {table.name} SET {column.name} = {model.visible()}"], 0))
        self.operate(SETTLE)
        columns = {key: rule for key, rule in self.rules.columns.items() if key != name}
        self.change_columns(REMOVE_RULE, columns)

    def lose_state(self) -> None:
        model = self._model
        self.operate(LOSE_STATE)
        if model.chance(0.4):
            self.migrate(BACKUPS)

        needed = needed_rules(model.tables)
        if UNRELATED in self.rules.columns:
            needed = replace(needed, columns=needed.columns | {UNRELATED: STARS})
        # The rules that the operator has so far, without those that match nothing.
        known = Rules(
            {name: rule for name, rule in needed.columns.items() if name in self.rules.columns},
            {name: state for name, state in needed.conditions.items() if name in self.rules.conditions},
            needed.excluded & self.rules.excluded,
        )
        if known != needed:
            self.operate(FORGET, known)
        elif incomplete := list(needed.without_each()):
            self.operate(FORGET, model.random.choice(incomplete))
        self.operate(ADOPT, needed)

    def add_round(self, is_last: bool) -> None:
        model = self._model
        is_stopped = model.chance(0.3)
        if is_stopped:
            self.operate(STOP)
        self.migrate(MIGRATIONS)
        if is_stopped:
            self.operate(START)
        self.operate(SETTLE)

        if model.chance(0.25):
            self.change_unrelated_rule()
        if model.chance(0.4):
            self.remove_rule()
        if model.chance(0.2):
            self.lose_state()
        elif is_last or model.chance(0.3):
            self.fix()


def source_of(seed: int) -> str:
    return SOURCES[seed % len(SOURCES)]


def generate(seed: int, targets: Sequence[str] = ()) -> HidingCase:
    """Any nine consecutive seeds cover every pair of SQL engines."""
    model = Model(seed, source_of(seed))
    setup = [f"CREATE TABLE {TICKS} (id integer PRIMARY KEY, {LABEL} {TEXT})"]
    setup += create(model, rule_count=2, is_filtered=model.chance(0.3), is_secret=False)
    setup += create(model, rule_count=model.random.randrange(2), is_filtered=True, is_secret=False)
    setup += create(model, rule_count=0, is_filtered=False, is_secret=True)

    script = Script(model)
    rules = script.rules
    script.operate(SETTLE)
    for rounds_left in reversed(range(ROUNDS)):
        script.add_round(is_last=not rounds_left)

    engines = targets or SOURCES
    target = engines[seed // len(SOURCES) % len(engines)]
    return HidingCase(seed, model.source, target, setup, script.steps, is_ordered=True, rules=rules)
