"""Makes the joins of random rules composite or polymorphic."""

from dataclasses import replace
from random import Random

from .rules import Embedding, Join, Rules
from .schema import TESTED

# The columns that every table has, and whose values all sources compare exactly.
COMPARED = ("kind", "is_listed", "score")


def with_comparisons(seed: int, rules: Rules) -> Rules:
    """An embedding that a patch keeps gets the same comparisons again."""
    return replace(rules, embeddings=[_extend(Random(f"{seed} {each}"), each) for each in rules.embeddings])


def _extend(random: Random, embedding: Embedding) -> Embedding:
    previous = (embedding.root, *(join.table for join in embedding.joins))
    joins = (_extend_join(random, *pair) for pair in zip(embedding.joins, previous, strict=False))
    return replace(embedding, joins=tuple(joins))


def _extend_join(random: Random, join: Join, previous: str) -> Join:
    """The constants are the columns' usual values, so that joins find rows."""
    shared, own, outer = random.sample(COMPARED, 3)
    if random.random() < 0.4:
        join = replace(join, shared=(shared,), omits_on=False)
    if random.random() < 0.4:
        join = replace(join, constants=((own, TESTED[own][1][0]),))
    # In a self-join, the table's name means the joined table.
    if random.random() < 0.2 and previous != join.table:
        join = replace(join, outer_constants=((outer, TESTED[outer][1][0]),))
    return join
