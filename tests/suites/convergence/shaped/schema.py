"""A blog's tables, with random keys and foreign keys."""

from dataclasses import dataclass
from random import Random

from tests.harness.engines import MYSQL, POSTGRES

from ..column_types import UUIDS, quoted

# The generator's own database.
SQLITE = "sqlite"
TEXT_ID = "varchar(8)"
LABELS = quoted("news", "review", "it's")
# MySQL's default collations equate the first few. The others look like a rule's syntax.
STATUSES = quoted("published", "Published", "publishéd", "published ", "it's; a: b", "back\\slash", "")
# The types and values of the columns that every table has, for conditions to test.
TESTED = {
    "status": ("varchar(20)", STATUSES),
    "score": ("bigint", ("0", "-1", "7", "9007199254740993", "9007199254740992")),
    "is_listed": ("boolean", ("true", "false")),
    "kind": ("label", LABELS),
    "tenant": ("uuid", UUIDS),
    "deleted_on": ("date", ("NULL", "'2024-02-29'")),
}
CONTENT = {"name": "varchar(40)", "body": "text"}


@dataclass(frozen=True)
class Reference:
    """A column that holds the `id` of a parent."""

    child: str
    column: str
    parent: str
    # None if no foreign key is declared, so that the parent can be missing or arrive last.
    actions: str | None


class Schema:
    def __init__(self, random: Random) -> None:
        # Parents come first.
        self.keys: dict[str, tuple[str, ...]] = {"authors": ("id",), "articles": ("id",)}
        links = [("articles", "author_id", "authors")]
        if random.random() < 0.4:
            links.append(("articles", "editor_id", "authors"))
        if random.random() < 0.2:
            links.append(("articles", "original_id", "articles"))
        if random.random() < 0.65:
            self.keys["tags"] = ("id",)
            self.keys["article_tags"] = ("id",) if random.random() < 0.3 else ("article_id", "tag_id")
            links += [("article_tags", "article_id", "articles"), ("article_tags", "tag_id", "tags")]
        if "tags" not in self.keys or random.random() < 0.3:
            self.keys["comments"] = random.choice((("id",), ("article_id", "id")))
            links += [("comments", "article_id", "articles"), ("comments", "author_id", "authors")]
        self.id_types = {table: random.choice(("integer", "bigint", TEXT_ID)) for table in self.keys}
        self.references = [Reference(*link, self._choose_actions(random, *link)) for link in links]
        self.foreign_keys = [each for each in self.references if each.actions]

    def _choose_actions(self, random: Random, child: str, column: str, parent: str) -> str | None:
        # MySQL does not cascade an update within one table.
        if child == parent or random.random() < 0.25:
            return None
        actions = ["CASCADE", "CASCADE", *["SET NULL"] * (column not in self.keys[child])]
        return f"ON DELETE {random.choice(actions)} ON UPDATE {random.choice(actions)}"

    def id_columns(self, table: str) -> dict[str, str]:
        """Returns the columns that hold an `id`, each with the table that it identifies."""
        own = {"id": table} if "id" in self.keys[table] else {}
        return own | {each.column: each.parent for each in self.references if each.child == table}

    def columns(self, table: str) -> dict[str, str]:
        ids = {column: self.id_types[owner] for column, owner in self.id_columns(table).items()}
        return ids | CONTENT | {column: declaration for column, (declaration, _) in TESTED.items()}

    def id_literal(self, table: str, number: int) -> str:
        return f"'k{number}'" if self.id_types[table] == TEXT_ID else str(number)

    def with_descendants(self, table: str) -> list[str]:
        found = [table]
        for child in self.keys:
            if any(each.child == child and each.parent in found for each in self.foreign_keys):
                found.append(child)
        return found

    def create(self, engine: str) -> list[str]:
        enum = f"enum({', '.join(LABELS)})"
        # Under MariaDB's default collation, cascades are documented to cause reloads.
        mysql_types = {"label": enum, TEXT_ID: f"{TEXT_ID} COLLATE utf8mb4_general_ci"}
        types = {} if engine in (POSTGRES, SQLITE) else mysql_types
        if engine == MYSQL:
            types["uuid"] = "char(36)"
        statements = [f"CREATE TYPE label AS {enum}"] * (engine == POSTGRES)
        for table, key in self.keys.items():
            parts = [f"{column} {types.get(kind, kind)}" for column, kind in self.columns(table).items()]
            parts.append(f"PRIMARY KEY ({', '.join(key)})")
            parts += [
                f"FOREIGN KEY ({each.column}) REFERENCES {each.parent} (id) {each.actions}"
                for each in self.foreign_keys
                if each.child == table
            ]
            statements.append(f"CREATE TABLE {table} ({', '.join(parts)})")
            if engine == POSTGRES:
                statements.append(f"ALTER TABLE {table} ALTER body SET STORAGE EXTERNAL")
        return statements


def in_dialect(engine: str, sql: str) -> str:
    return sql if engine == POSTGRES else sql.replace("\\", "\\\\")
