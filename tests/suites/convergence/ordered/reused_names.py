"""Gives an added column the name of another while indexes change. As one statement, that damages MySQL."""

from ..cases import Action, Change
from ..column_changes import add, alter, alterable, rename_to
from ..model import Column, Model
from ..row_changes import insert_rows

# Lower seeds keep their steps, because some are fixed cases.
FIRST_SEED = 10_000_000
SHARE = 0.6


def generate(model: Model, seed: int) -> list[Change | Action]:
    """The copy must exist, and must catch up between the steps, or the sink would merge them."""
    if seed < FIRST_SEED or not model.chance(SHARE):
        return []
    table = model.random.choice(model.tables)
    others = alterable(model, table)[: model.random.randint(1, 2)]
    added, indexed = (
        Column(f"c{model.serial()}", declaration, model.catalog.named(declaration), nullable=True)
        for declaration in (model.random.choice(("integer", "text")), "integer")
    )
    index = f"index_{model.serial()}"
    definition = f"ON {model.quote(table)} ({indexed.name})"
    addition = [
        *add(model, table, indexed),
        f"CREATE INDEX {index} {definition}",
        *add(model, table, added),
        insert_rows(model, table, 3),
    ]
    free = f"c{model.serial()}"
    reuse = []
    # If the first column is renamed again, the names rotate.
    for column in (*others, added, *others[: model.chance(0.6)]):
        released = column.name
        reuse.append(rename_to(model, table, column, free))
        free = released
    reuse.append(f"DROP INDEX {index}" if model.is_postgres else alter(model, table, f"DROP INDEX {index}"))
    if model.chance(0.3):
        reuse.append(f"CREATE INDEX {index}_b {definition}")
    # The damage shows only after a later rename.
    later = [rename_to(model, table, indexed, f"c{model.serial()}"), insert_rows(model, table, 1)]
    return [
        Change("add columns and an index", addition, 0),
        Action.AWAIT_EQUAL,
        Change("reuse names and change indexes", ["; ".join(reuse)], 0),
        Action.AWAIT_EQUAL,
        Change("rename column", later, 0),
        Action.AWAIT_EQUAL,
    ]
