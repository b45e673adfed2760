"""The names of the engines, and how SQL names are quoted in each."""

POSTGRES = "postgres"
MYSQL = "mysql"
MARIADB = "mariadb"
SEARCH = "search"
CLICKHOUSE = "clickhouse"

SOURCES = (POSTGRES, MYSQL, MARIADB)
TARGETS = (*SOURCES, "elasticsearch", "opensearch")
# Seeds choose among `TARGETS`, so ClickHouse needs `--target`.
ORDERED_TARGETS = (*TARGETS, CLICKHOUSE)


def family(engine: str) -> str:
    """Groups the engines that hold the same values: POSTGRES, MYSQL, CLICKHOUSE or SEARCH."""
    return {POSTGRES: POSTGRES, MYSQL: MYSQL, MARIADB: MYSQL, CLICKHOUSE: CLICKHOUSE}.get(engine, SEARCH)


def quote(engine: str, name: str) -> str:
    mark = '"' if engine == POSTGRES else "`"
    return mark + name.replace(mark, mark * 2) + mark
