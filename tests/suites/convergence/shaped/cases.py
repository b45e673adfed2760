"""Turns a seed into a shaped case.

A rebuild would hide a stale document, so each round ends with a comparison, and one round allows no reload.
"""

import shlex
from collections.abc import Container, Sequence
from contextlib import closing
from dataclasses import dataclass
from random import Random

from tests.harness.engines import MARIADB, MYSQL, POSTGRES, SEARCH, SOURCES, family

from ..cases import Action, Case, Change
from ..model import Model
from ..ordered import scans
from ..ordered.cases import Step, spread
from ..ordered.pairs import INTERRUPTIONS
from .joins import with_comparisons
from .rules import RuleGenerator, Rules
from .schema import Schema
from .writes import Writes

SOURCE_CYCLE = (POSTGRES, MYSQL, POSTGRES, MYSQL, MARIADB)
# From this seed on, joins also compare other columns and constants, and most cases have `copy.embed.only`.
FIRST_COMPOSITE_SEED = 10_000_000
PATCH = Change("patch the rules", [], 0)
# Makes the tables large enough for several scans.
SCANNED_SCALE = 8
# From this seed on, conditions have `OR` and ranges, and most filtered tables lack `REPLICA IDENTITY FULL`.
FIRST_RANGE_SEED = 10_000_000


@dataclass(frozen=True, kw_only=True)
class ShapedCase(Case):
    schema: Schema
    rules: Rules
    patched_rules: Rules
    settings: tuple[str, ...]
    # Whether only the tables that have had an embedded field are searchable.
    is_selective: bool

    def script(self) -> str:
        lines = [super().script(), f"-- the options: {shlex.join([*self.rules.options(), *self.settings])}"]
        if PATCH in self.steps:
            lines.append(f"-- the patch: {shlex.join(self.patched_rules.patch_options(self.rules))}")
        return "\n".join(lines)


def source_of(seed: int) -> str:
    return SOURCE_CYCLE[seed % len(SOURCE_CYCLE)]


def generate(seed: int, targets: Sequence[str] = (), no_kafka: bool = False) -> ShapedCase:
    """The statements do not depend on the targets."""
    random = Random(f"shaped {seed}")
    source = source_of(seed)
    usual = [("elasticsearch", "opensearch")[seed % 2], *random.sample(SOURCES, random.random() < 0.25)]
    first, *further = dict.fromkeys(targets or usual)
    model = Model(random, source, first)
    schema = Schema(random)
    has_ranges = seed >= FIRST_RANGE_SEED
    generator = RuleGenerator(random, schema, source, has_ranges)
    rules = generator.rules()
    patched = generator.edit(rules) if model.chance(0.4) else rules
    setup = schema.create(source)
    for table in schema.keys if source == POSTGRES else ():
        if (table in rules.conditions | patched.conditions and not has_ranges) or model.chance(0.1):
            setup.append(f"ALTER TABLE {table} REPLICA IDENTITY FULL")
    is_scanned = model.chance(0.15)
    with closing(Writes(random, schema, source, SCANNED_SCALE if is_scanned else 1)) as writes:
        setup += writes.fill()
        # On Kafka, a kill interrupts the concurrent cases too.
        rounds = Rounds(model, schema, writes, kill_share=0.5 if no_kafka else 0.08)
        steps = rounds.generate(rules, patched)
    is_selective = seed >= FIRST_COMPOSITE_SEED and seed % 3 != 0
    if seed >= FIRST_COMPOSITE_SEED:
        rules = with_comparisons(seed, rules)
        patched = with_comparisons(seed, patched)
    if SEARCH not in map(family, (first, *further)):
        rules = Rules(rules.conditions, [])
        patched = Rules(patched.conditions, [])
    return ShapedCase(
        seed,
        source,
        first,
        setup,
        [step for step in steps if step is not PATCH or patched != rules],
        is_ordered=True,
        further_targets=tuple(further),
        schema=schema,
        rules=rules,
        patched_rules=patched,
        settings=scans.OPTIONS * is_scanned,
        is_selective=is_selective,
    )


@dataclass(frozen=True)
class Rounds:
    model: Model
    schema: Schema
    writes: Writes
    kill_share: float

    def generate(self, rules: Rules, patched: Rules) -> list[Step]:
        steps: list[Step] = [Action.AWAIT_EQUAL] * self.model.chance(0.7)
        steps += [*self._faulty(has_copy=bool(steps)), Action.AWAIT_EQUAL]
        steps += [*self._plain(self._reloading_parents(rules)), Action.AWAIT_FOLLOWED]
        if patched is not rules:
            changes = self._faulty(has_copy=True)
            self._spread(changes, 1, [PATCH])
            steps += [*changes, Action.AWAIT_EQUAL, *self._plain()]
        return steps

    def _plain(self, kept: Container[str] = ()) -> list[Step]:
        steps: list[Step] = [Change("refill", self.writes.fill(), 0)]
        steps += [self.writes.change(kept) for _ in range(self.model.random.randint(8, 16))]
        self._spread(steps, 0.3, self.model.random.choice(INTERRUPTIONS))
        return steps

    def _faulty(self, has_copy: bool) -> list[Step]:
        random = self.model.random
        steps: list[Step] = [
            self.writes.truncate() if self.model.chance(0.025) else self.writes.change()
            for _ in range(random.randint(8, 16))
        ]
        alter = f"ALTER TABLE {random.choice(list(self.schema.keys))}"
        rewrites = [
            Change("add a column", [f"{alter} ADD extra integer DEFAULT 7"], 0),
            Change("drop a column", [f"{alter} DROP COLUMN extra"], 0),
        ]
        self._spread(steps, 0.15, rewrites)
        self._spread(steps, 0.3, random.choice(INTERRUPTIONS))
        self._spread(steps, 0.1 * has_copy, [Action.RESYNC])
        self._spread(steps, 0.35 * has_copy, [Action.RESYNC_TABLE])
        self._spread(steps, self.kill_share, [random.choice((*scans.KILLS, Action.KILL_SINK))])
        return steps

    def _spread(self, steps: list[Step], share: float, added: Sequence[Step]) -> None:
        if self.model.chance(share):
            spread(self.model, steps, added, range(len(steps) + 1))

    def _reloading_parents(self, rules: Rules) -> set[str]:
        """A MySQL cascade causes reloads if it passes through a filtered table or changes a tested column."""
        below = self.schema.with_descendants
        parents = {
            link.parent
            for link in (() if self.model.is_postgres else self.schema.foreign_keys)
            for test in rules.conditions.get(link.child, ())
            if link.column in (each.column for each in test.alternatives()) or len(below(link.child)) > 1
        }
        return {table for table in self.schema.keys if not parents.isdisjoint(below(table))}
