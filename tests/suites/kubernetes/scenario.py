"""A release with its streams, and the checks that follow each operation on it."""

import json
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.harness.checks import CheckError
from tests.harness.servers import Servers

from .cluster.api import Object, run
from .options import Options
from .release import Release
from .report import Report, Row
from .streams import Streams


class Scenario(ExitStack):
    """Creates a namespace, and deletes it on exit."""

    def __init__(self, namespace: str, options: Options, kafka: Servers, report: Report) -> None:
        super().__init__()
        self.options = options
        self.kafka = kafka
        self.folder = Path("/var/lib/scenarios", namespace)
        self.folder.mkdir(parents=True)
        # Whether steps that need the default release can continue with this one.
        self.has_default_release = False

        self._report = report
        self._began = time.monotonic()
        self._restarts: dict[str, int] = {}

        run("kubectl", "create", "namespace", namespace)
        self.callback(run, "kubectl", "delete", "namespace", namespace, "--wait=false")
        run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")

        self.release = Release(namespace, options.chart, self.folder)
        self.streams = self.enter_context(Streams(namespace))

    def install(self, label: str, changes: Object | None = None) -> None:
        self.release.helm("install", changes)
        self.start_streams(label)

    def start_streams(self, label: str) -> None:
        self.release.await_settled()
        for connector in self.streams.connectors():
            self.apply_connector(connector)
        self.check_planned(label)

    def apply_connector(self, connector: Object) -> None:
        self.release.kcctl("apply", "-f", "-", stdin=json.dumps(connector))

    def upgrade(self, label: str, changes: Object) -> None:
        self.release.helm("upgrade", changes)
        self.check_planned(label)

    def check_planned(self, label: str) -> None:
        """After an orderly operation, no record is lost or repeated, and no container has crashed."""
        self._check(label, is_planned=True)

    def check_crash(self, label: str) -> None:
        """After a crash, the records since the last commit may repeat."""
        self._check(label, is_planned=False)

    def hold(self, seconds: int, check: Callable[[], object] = lambda: None) -> None:
        """Lets a fault last for this long, while records must flow and the check must pass."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            check()
            self.streams.await_progress("during the fault")

    def describe(self) -> Path:
        """Writes the state of the namespace into the logs."""
        release = self.release
        name = f"{release.namespace}.txt"
        with Path("/var/log", name).open("w") as file:
            print(release.kubectl("get", "all,pvc", "--output=wide"), file=file)
            print(release.kubectl("get", "events", "--sort-by=.lastTimestamp"), file=file)
            for arguments in ("cluster", "members"), ("get", "workers"), ("get", "connectors"):
                with suppress(CheckError):
                    print(release.kcctl(*arguments), file=file)
        return self.options.logs / name

    def _check(self, label: str, *, is_planned: bool) -> None:
        self.release.await_settled()
        measurement = self.streams.measure()

        pods = self.release.pods()
        restarted = [pod.name for pod in pods if pod.restarts > self._restarts.get(pod.uid, 0)]
        self._restarts = {pod.uid: pod.restarts for pod in pods}

        problems = []
        if measurement.gaps:
            problems.append("records were lost")
        if is_planned and (measurement.duplicates_in_topic or measurement.duplicates_at_sink):
            problems.append("records were repeated")
        if is_planned and restarted:
            problems.append(f"a container restarted in {', '.join(restarted)}")

        now = time.monotonic()
        self._report.add(Row(label, measurement, now - self._began, problems))
        self._began = now
