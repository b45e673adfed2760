"""Creates, changes and deletes connectors in rounds, each with new names, topics and slots."""

from collections.abc import Callable
from functools import partial

from tests.harness.engines import POSTGRES
from tests.harness.servers import Servers
from tests.harness.topics import Topics

from .group import NODES, Group
from .workload import file_sink, jdbc_sink, postgres_cdc

PREFIX = "churn_"
Action = Callable[[], object]


class Churn:
    def __init__(self, group: Group, servers: Servers, source: str) -> None:
        self._group, self._servers, self._source = group, servers, source
        self._topics = Topics(servers.addresses["KAFKA_BOOTSTRAP"])

    def steps(self, number: int) -> list[list[Action]]:
        """Returns the steps of one round. The last two also remove what an earlier round left."""
        name, output = f"{PREFIX}{number}", self._group.folder / "churn.txt"
        datagen = {"connector.class": "Datagen", "quickstart": "users", "max.interval": "1000"}
        working = {
            f"{name}_source": {**datagen, "kafka.topic": name, "tasks.max": "3"},
            f"{name}_sink": file_sink(output, name),
            f"{name}_cdc": postgres_cdc(self._source, name, "public.accounts"),
        }
        broken = [
            # One of the tables does not exist.
            postgres_cdc(self._source, f"{name}_broken", "public.accounts,public.absent"),
            # The task fails, because the directory does not exist.
            file_sink(self._group.folder / "absent" / "file.txt", name),
            # Every record is skipped, because its key is not JSON.
            {**jdbc_sink(self._source, name), "errors.tolerance": "all", "errors.log.enable": "true"},
            # No topic matches.
            {"connector.class": "FileStreamSink", "file": str(output), "topics.regex": f"{name}_absent.*"},
        ]
        everything = {**working, f"{name}_broken": broken[number % len(broken)]}
        request = partial(self._group.request, node=NODES[number % len(NODES)])

        def for_each(method: str, path: str) -> list[Action]:
            return [partial(request, method, f"/connectors/{each}/{path}") for each in working]

        def put(configs: dict[str, dict[str, str]], changes: dict[str, str]) -> list[Action]:
            return [
                partial(request, "PUT", f"/connectors/{each}/config", config | changes)
                for each, config in configs.items()
            ]

        return [
            [partial(self._topics.create, name, 1), *put(everything, {})],
            put(working, {"errors.retry.timeout": "1000"}),
            for_each("PUT", "pause"),
            for_each("PUT", "resume"),
            for_each("POST", "restart?includeTasks=true"),
            [self._delete_connectors],
            [partial(self._topics.delete_containing, PREFIX), self._drop_slots, partial(output.unlink, True)],
        ]

    def _delete_connectors(self) -> None:
        for name in self._group.request("GET", "/connectors"):
            if name.startswith(PREFIX):
                self._group.request("DELETE", f"/connectors/{name}")

    def _drop_slots(self) -> None:
        self._servers.execute(
            POSTGRES,
            self._source.rsplit("/", 1)[1],
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
            f" WHERE slot_name ~ '^{PREFIX}' AND NOT active",
            "DO $$ DECLARE p text; BEGIN"
            f" FOR p IN SELECT pubname FROM pg_publication WHERE pubname ~ '^{PREFIX}'"
            " LOOP EXECUTE format('DROP PUBLICATION %I', p); END LOOP; END $$",
        )
