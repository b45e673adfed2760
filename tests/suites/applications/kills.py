"""Kills `towpath replicate` while it copies pgbench's tables. It needs no server but PostgreSQL."""

import random
import time
from contextlib import ExitStack, closing
from pathlib import Path

from tests.harness.checks import eventually, expect
from tests.harness.comparison import connect_sql
from tests.harness.engines import POSTGRES
from tests.harness.local_server import LocalProcess
from tests.harness.servers import Servers

from . import faults, pgbench
from .copies import Copy, Ends, say

# Every load creates a staging table. A sequence also counts those that are rolled back.
COUNT_NEW_TABLES = """
    CREATE SEQUENCE new_tables;
    GRANT ALL ON new_tables TO PUBLIC;
    CREATE FUNCTION count_new_tables() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM nextval('public.new_tables') FROM pg_event_trigger_ddl_commands()
        WHERE command_tag ~ '^CREATE TABLE' AND schema_name <> 'pg_temp';
    END $$;
    CREATE EVENT TRIGGER new_tables ON ddl_command_end EXECUTE FUNCTION count_new_tables();
    ALTER EVENT TRIGGER new_tables ENABLE ALWAYS"""


def count_reloads(copy: Copy) -> int:
    with closing(connect_sql(copy.target_url)) as target:
        return int(target.query("SELECT last_value * is_called::int FROM new_tables")[0][0])


def kill_repeatedly(copy: Copy, process: LocalProcess, kills: int) -> None:
    """Every third kill interrupts the recovery from the previous one."""
    for number in range(1, kills + 1):
        if number % 3:
            process.await_worker()
            faults.await_current(copy)
        # This varies what the kill interrupts.
        time.sleep(random.uniform(0, 1.5))
        process.kill()
        say(f"kill {number} of {kills}")
        process.spawn()


def run(programs: Path, folder: Path, kills: int) -> str:
    folder.mkdir()
    with LocalProcess(programs, folder) as process, ExitStack() as cleanup:
        copy = Copy(Servers([POSTGRES]), process, folder, cleanup, Ends())
        process.arguments = [
            *("replicate", copy.pipeline.name, f"--from={copy.source_url}", f"--to={copy.target_url}"),
            f"--rest-port={process.rest_port}",
        ]
        with pgbench.workload(copy):
            copy.source.execute("ALTER TABLE pgbench_history REPLICA IDENTITY FULL")
            process.start()
            faults.await_current(copy)
            copy.servers.execute(POSTGRES, copy.target_database, COUNT_NEW_TABLES)
            faults.read_through(copy, f"{kills} kills", lambda: kill_repeatedly(copy, process, kills))
        copy.check_equal()
        expect("the number of reloads", count_reloads(copy), 0)
        faults.check_reader(copy)
        faults.resync(copy)
        eventually("the test to notice each reload", lambda: count_reloads(copy) >= len(copy.source.tables()))
        return f"equal after {process.kills} kills, without a reload"
