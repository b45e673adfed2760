"""Checks that a cluster rejects new settings until every program is new, and then refuses old workers."""

import re
import secrets
from collections.abc import Callable

from tests.harness.checks import CheckError, eventually, eventually_equal, expect
from tests.harness.json_http import HttpError

from .definitions import added_settings
from .group import NODES, Group
from .releases import Releases
from .workload import distinct_lines, file_sink, file_source, jdbc_source

# A setting of the JDBC source that the old release lacks.
NEW_KEY = "look.back.ms"
# A connector that has had that setting since before the upgrade, when it was an unknown key.
STORED = "polling"
PROBE = "gate-probe"
REMEDY = "upgrade this worker"


class Gate:
    def __init__(self, group: Group, releases: Releases, database: str) -> None:
        self._group = group
        self._releases = releases
        prefix = f"gate_{secrets.token_hex(4)}."
        self._config = jdbc_source(database, "events", "incrementing", prefix) | {NEW_KEY: "1000"}

    def prepare(self) -> None:
        """Call it while all programs are old."""
        self._group.put(STORED, self._config)

    def _check_rejection(self, name: str, config: dict[str, str], key: str) -> list[str]:
        """Sends a request that must be rejected for `key`. Returns the programs that the response names."""
        try:
            self._group.put(name, config)
        except HttpError as error:
            response = str(error)
            expect(f"the status of {response}", error.status, 400)
        else:
            raise CheckError(f"`{key}` of {config['connector.class']} is accepted during the upgrade")

        expect(f"whether `{key}` is named in {response}", key in response, True)
        return [each for each in self._group.programs if re.search(name_pattern(each), response)]

    def _expect_rejection(self, name: str, config: dict[str, str], key: str) -> None:
        named = self._check_rejection(name, config, key)
        old = self._group.running(self._releases.old)
        expect(f"the programs that the rejection of `{key}` names", named, old)

    def check_closed(self) -> None:
        """Call it while the leader is new, and some program is old."""
        group = self._group
        self._check_rejection(PROBE, self._config, NEW_KEY)
        # The leader polls the nodes, so it still names one that has only just been upgraded.
        eventually_equal(
            "the programs that a rejection names",
            lambda: self._check_rejection(PROBE, self._config, NEW_KEY),
            group.running(self._releases.old),
        )
        self._expect_rejection(STORED, self._config | {NEW_KEY: "2000"}, NEW_KEY)

        # The stored setting does not prevent other changes.
        group.put(STORED, self._config | {"poll.interval.ms": "300"})
        group.put(STORED, self._config)

    def check_every_new_setting(self) -> None:
        """Finds the settings that the control plane does not know to be new. Call it like `check_closed`."""
        group = self._group
        settings = added_settings(self._releases.old, self._releases.new, group.folder)
        expect(f"whether `{NEW_KEY}` is new", any(each.key == NEW_KEY for each in settings), True)

        host = file_source(group.folder / "empty.txt", PROBE)
        failures = []
        for setting in settings:
            try:
                self._expect_rejection(PROBE, setting.config(host), setting.connector_key)
            except CheckError as error:
                failures.append(f"{setting.plugin} {setting.key}: {error}")
        if failures:
            listed = "\n".join(failures)
            raise CheckError(f"add these to proto/shared/types/src/previous_release.rs:\n{listed}")
        print(f"ok: {len(settings)} new settings are rejected", flush=True)

    def check_open(self) -> None:
        """Call it after the cluster has raised its protocol."""
        group = self._group
        group.put(PROBE, self._config | {"topic.prefix": f"{PROBE}_{secrets.token_hex(4)}."})
        group.request("DELETE", f"/connectors/{PROBE}")

        group.put(STORED, self._config | {NEW_KEY: "2000"})
        group.put(STORED, self._config)
        print("ok: a new setting is accepted", flush=True)

    def check_old_worker_is_refused(
        self, worker: str, topic: str, await_placement: Callable[[], None]
    ) -> None:
        """`topic` has records. `await_placement` returns when the leader has placed a task since its call."""
        group = self._group
        output = group.folder / f"{PROBE}.txt"
        config = file_sink(output, topic) | {"worker.selector": f"name={worker}"}
        group.request("POST", "/connectors", {"name": PROBE, "config": config, "initial_state": "STOPPED"})
        group.stop(worker)
        group.request("PUT", f"/connectors/{PROBE}/resume")

        log = group.log(worker)
        logged_bytes = log.stat().st_size
        group.launch(self._releases.old, worker)
        eventually(f"{worker} to log the remedy", lambda: REMEDY.encode() in log.read_bytes()[logged_bytes:])
        await_placement()
        expect("whether the refused worker has started a task", output.exists(), False)

        # The sink can run only on this worker, so this shows that it was waiting for one.
        group.kill(worker)
        group.start(self._releases.new, worker)
        eventually(f"{worker} to run the task after its upgrade", lambda: distinct_lines(output))
        group.request("DELETE", f"/connectors/{PROBE}")
        print("ok: an old worker is refused", flush=True)


def name_pattern(program: str) -> str:
    """Matches a program's name in a message. The cluster knows a node by its number."""
    return rf"\bnode {NODES.index(program) + 1}\b" if program in NODES else re.escape(program)
