"""The columns that a table can have. Each type means the same in every target that it is chosen for."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random

from tests.harness.engines import MYSQL, POSTGRES, family

Literal = Callable[[Random], str]


@dataclass(frozen=True)
class Column:
    name: str
    type: str
    literal: Literal
    default: str | None = None
    is_nullable: bool = True

    def definition(self) -> str:
        default = f" DEFAULT {self.default}" if self.default else ""
        return f"{self.name} {self.type} {'NULL' if self.is_nullable else 'NOT NULL'}{default}"

    def value(self, random: Random) -> str:
        return "NULL" if self.is_nullable and random.random() < 0.25 else self.literal(random)


def one_of(*literals: str) -> Literal:
    return lambda random: random.choice(literals)


def series(aggregate: str, length: int) -> Literal:
    """Makes a value that PostgreSQL cannot compress, and so stores outside its row."""

    def literal(random: Random) -> str:
        first = random.randrange(1, 1000)
        return f"(SELECT {aggregate} FROM generate_series({first}, {first + length}) n)"

    return literal


AMOUNT = Column("amount", "decimal(12,2)", lambda random: f"{random.randrange(10**6) / 100:.2f}")
INSTANTS = one_of("'1970-01-02 00:00:00'", "'2026-03-29 01:30:00.123456'", "'2037-12-31 23:59:59.999999'")
COMMON = (
    Column("consent", "boolean", one_of("true", "false"), "true"),
    Column("credit", "integer", one_of("0", "7", "-2147483648", "2147483647"), "500"),
    Column("total", "bigint", one_of("0", "9007199254740993", "-9223372036854775807"), "1"),
    Column("rate", "double precision", one_of("0", "0.1", "1e300", "-2.5e-300"), "1.5"),
    Column("label", "varchar(40)", one_of("''", "'NULL'", "'it''s'", "'Grüße 🚤'", "'2026-01-05'"), "'new'"),
    Column("price", "decimal(30,10)", one_of("0", "-0.0000000001", "12345678901234567890.0123456789"), "9.5"),
)
OF_FAMILY = {
    POSTGRES: (Column("article", "text", series("string_agg(md5(n::text), '')", 400)),),
    MYSQL: (Column("article", "text", lambda random: f"repeat('{random.random()}', 600)"),),
}
# The JDBC source sends a time in milliseconds, which a search engine shows as a number.
CAPTURED_TIMES = {
    POSTGRES: Column("seen", "timestamptz", INSTANTS, "CURRENT_TIMESTAMP"),
    MYSQL: Column("seen", "timestamp(6)", INSTANTS, "CURRENT_TIMESTAMP(6)"),
}
ARRAYS = (
    Column("tags", "text[]", one_of("'{a}'", "'{a,\"b,c\"}'")),
    Column("readers", "integer[]", series("array_agg(hashint4(n))", 3000)),
    Column("embedding", "double precision[]", series("array_agg(sin(n))", 1536)),
)
# Columns whose one value a record's schema may be unable to hold.
EXTREMES = {
    POSTGRES: (
        Column("ratio", "decimal(12,2)", one_of("'NaN'")),
        Column("quotient", "decimal(12,2)", one_of("'NaN'"), "0", is_nullable=False),
    ),
    MYSQL: (Column("checksum", "bigint unsigned", one_of("18446744073709551615")),),
}


def choose(random: Random, source: str, target: str, is_polled: bool) -> list[Column]:
    possible = [*COMMON, *OF_FAMILY[family(source)]]
    if not is_polled:
        possible.append(CAPTURED_TIMES[family(source)])
    if source == POSTGRES and family(target) != MYSQL:
        possible += ARRAYS

    chosen = random.sample(possible, random.randint(3, 6))
    return [AMOUNT, *(replace(column, is_nullable=random.random() < 0.8) for column in chosen)]
