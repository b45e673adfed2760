"""The cases of a round. They use the tables, recordings and comparisons of the other Python tests."""

from contextlib import ExitStack
from pathlib import Path

from tests.harness.checks import CheckError, expect
from tests.harness.cluster import Cluster
from tests.harness.engines import MARIADB, MYSQL, POSTGRES, TARGETS, family
from tests.harness.ordered.targets import PostgresTarget
from tests.harness.servers import Servers
from tests.suites.applications.copies import Copy, Ends
from tests.suites.behavior.case_files import load
from tests.suites.behavior.recordings import Recordings, difference, read_recordings
from tests.suites.behavior.trial import INPUTS, Trial

# Cases of tests/suites/behavior. For a database: the JDBC source, the JDBC sink and CDC.
CONNECTORS = {
    POSTGRES: ("poll_postgres", "poll_timestamps", "insert_postgres", "postgres", "postgres_exact"),
    MYSQL: ("poll_mysql", "insert_mysql", "mysql", "mysql_exact"),
    MARIADB: ("poll_mariadb", "upsert_mariadb", "mariadb"),
    "elasticsearch": ("elasticsearch", "elasticsearch_upsert", "elasticsearch_copy"),
    "opensearch": ("opensearch",),
}
# How an old server prints a value of the first row. MySQL 5.7's SELECT drops the fraction of a JSON number,
# and OpenSearch 2 escapes emoji in a filtered response.
SPELLINGS = (
    (MYSQL, "5.7.", "[1.0, null]", "[1, null]"),
    ("opensearch", "2.", "🙂", r"\uD83D\uDE42"),
)
# Elasticsearch 7 cannot parse the date -1, the last millisecond of 1969. The sink must report that.
REJECTED_DATE = "mapper_parsing_exception: failed to parse field [stamp] of type [date]"
REFUSED_TARGETS = {MYSQL: "5.7.", MARIADB: "10.5."}
REFUSAL = "an ordered copy needs MySQL 8.0.23, MariaDB 10.6.9 or later"
# The changes of `items` cascade to this table. MySQL logs cascades from 9.6 on.
CHILD_TABLE = (
    (
        "CREATE TABLE parts (id int PRIMARY KEY, item int, note varchar(10),"
        " FOREIGN KEY (item) REFERENCES items (id) ON DELETE CASCADE ON UPDATE CASCADE)"
    ),
    "INSERT INTO parts VALUES (1, 1, 'deleted'), (2, 2, 'moved'), (3, 3, 'kept')",
)
MIGRATION = (
    "ALTER TABLE parts ADD amount decimal(8,2) NOT NULL DEFAULT 1.5",
    "ALTER TABLE items DROP COLUMN small",
    "CREATE INDEX by_note ON parts (note)",
    "ALTER TABLE parts RENAME TO pieces",
    "INSERT INTO pieces VALUES (4, 4, 'new', 2.25)",
    "CREATE TABLE later (id int PRIMARY KEY, body text)",
    "INSERT INTO later VALUES (1, 'truncated')",
    "TRUNCATE TABLE later",
    "INSERT INTO later VALUES (2, 'kept')",
)


def one_worker(servers: Servers, programs: Path, folder: Path) -> Cluster:
    folder.mkdir(parents=True)
    return Cluster(programs, servers.addresses["KAFKA_BOOTSTRAP"], folder, workers=1)


def has_version(servers: Servers, engine: str, prefix: str) -> bool:
    return engine in servers.names and servers.version(engine).startswith(prefix)


def expected_outputs(servers: Servers) -> Recordings:
    recordings = read_recordings()
    for engine, version, recorded, printed in SPELLINGS:
        if has_version(servers, engine, version):
            for name in CONNECTORS[engine]:
                release, output = recordings[name]
                recordings[name] = release, output.replace(recorded, printed, 1)
    return recordings


def check_connectors(servers: Servers, programs: Path, folder: Path) -> None:
    """Each connector must write its recorded output, whatever the server's version."""
    known, recordings = {case.name: case for case in load()}, expected_outputs(servers)
    cases = [known[name] for server in servers.names for name in CONNECTORS.get(server, ())]
    if POSTGRES not in servers.names:
        cases = [case for case in cases if case.keys.get("test.input") not in CONNECTORS[POSTGRES]]
    with ExitStack() as cleanup, one_worker(servers, programs, folder) as cluster:
        trial = Trial(servers, cluster, folder, cleanup)
        outputs = trial.run(cases)
    if has_version(servers, "elasticsearch", "7."):
        error = trial.errors.pop("elasticsearch", "no error")
        expect(f"whether the sink reports the rejected date ({error})", REJECTED_DATE in error, True)
    findings = {name: difference(recordings[name], output) for name, output in outputs.items()}
    failures = {name: found for name, found in findings.items() if found} | trial.errors
    if failures:
        raise CheckError("".join(f"\n{name}: {failure}" for name, failure in failures.items()))
    print(f"  these wrote their recorded output: {', '.join(outputs)}", flush=True)


def check_copy(source: str, servers: Servers, cluster: Cluster, folder: Path) -> None:
    """Copies a database to every server of the round, through changes of rows and of tables."""
    refused = [engine for engine, version in REFUSED_TARGETS.items() if has_version(servers, engine, version)]
    targets = tuple(engine for engine in TARGETS if engine in servers.names and engine not in refused)
    if not targets:
        raise CheckError(f"no server of this round can be the target of a copy from {source}")
    # MySQL's changes write a zero date, which parks its table in another engine unless a rule handles it.
    casts = () if source == POSTGRES else ("date=null",)
    folder.mkdir()
    with ExitStack() as cleanup:
        copy = Copy(servers, cluster, folder, cleanup, Ends(source, targets, casts=casts))
        if source == POSTGRES and isinstance(copy.targets[0], PostgresTarget):
            copy.targets[0].execute("CREATE EXTENSION hstore")
        execute(copy, *script(source, "tables"), *CHILD_TABLE)
        for engine in refused:
            check_refusal(copy, engine)
        copy.start()
        copy.check_equal()
        with copy.followed():
            execute(copy, *script(source, "changes"))
        execute(copy, *MIGRATION)
        copy.check_equal()
        cluster.check_running()


def script(engine: str, name: str) -> list[str]:
    return (INPUTS / f"{family(engine)}-{name}.sql").read_text(encoding="utf-8").split(";\n")[:-1]


def execute(copy: Copy, *statements: str) -> None:
    for statement in statements:
        copy.source.execute(statement)


def check_refusal(copy: Copy, engine: str) -> None:
    with copy.servers.database(engine, copy.target_database) as url:
        output = copy.pipeline.create(copy.source_url, url, "--ordered") or "no error"
    if REFUSAL not in output:
        raise CheckError(f"kcctl replicate must refuse this version of {engine}, but printed: {output}")
    connectors = copy.pipeline.cluster.request("GET", "/connectors")
    expect("the connectors after a refusal", [each for each in connectors if copy.pipeline.name in each], [])
    print(f"  {engine} is refused as a target", flush=True)
