"""A round: a fault begins during Towpath's activity, and lasts through migrations and a source restart.

Several observers can share one round, because most of it is waiting.
"""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from enum import Enum

from tests.harness.cluster import Cluster
from tests.harness.engines import POSTGRES
from tests.harness.pipeline import SOURCE
from tests.harness.servers import Servers

from ..cases import Change
from .application import Activity, Observer, require
from .sources import Sources
from .workload import BULK_WRITE


class Fault(Enum):
    NONE = "no fault"
    PAUSE = "paused source"
    OUTAGE = "Kafka outage"
    FREEZE = "frozen workers"


@dataclass
class Participant:
    observer: Observer
    activity: Activity
    migrations: Sequence[Change]
    start_slow_load: Callable[[], None]
    # Ends this participant's round, but not that of the others.
    error: BaseException | None = None
    sessions: ExitStack = field(default_factory=ExitStack)
    is_struck_midway: bool = False

    def connect(self) -> None:
        self.sessions.enter_context(self.observer.serving())

    def begin_activity(self) -> None:
        if self.activity is Activity.LOAD:
            self.start_slow_load()
        elif self.activity is Activity.VERIFICATION:
            self.observer.start_slow_verification()
        require(f"the {self.activity.value} to begin", lambda: self.observer.is_in(self.activity))

    def confirm_activity(self) -> None:
        self.is_struck_midway = self.observer.is_in(self.activity)

    def pause(self) -> None:
        pipeline = self.observer.pipeline
        pipeline.request("PUT", SOURCE, "/pause")
        require("the pause", lambda: all(unit.state == "PAUSED" for unit in pipeline.status((SOURCE,))))

    def migrate(self, fault: Fault) -> None:
        when = f"{'during' if self.is_struck_midway else 'outside'} a {self.activity.value}"
        lock = ", with the table locked" * self.observer.is_locked()
        self.observer.count(f"{fault.value}: migrations {when}{lock}")
        for migration in self.migrations:
            self.observer.execute(migration.statements)
        self.observer.execute([BULK_WRITE])


@dataclass(frozen=True)
class Round:
    servers: Servers
    sources: Sources
    cluster: Cluster
    fault: Fault
    has_wildcard: bool
    participants: list[Participant]

    def run(self) -> None:
        postgres = self._observers(POSTGRES)
        with ExitStack() as cleanup:
            for participant in self.participants:
                cleanup.enter_context(participant.sessions)
            self._each(Participant.connect)
            self._each(Participant.begin_activity)
            if self.has_wildcard and postgres:
                cleanup.enter_context(self.sources.wildcard_standby())
                for observer in postgres:
                    observer.count(f"{self.fault.value}: commits under a wildcard")
            self._each(Participant.confirm_activity)
            with self._fault():
                self._each(lambda each: each.migrate(self.fault))
                self._each(lambda each: each.sessions.close())
                with ThreadPoolExecutor() as pool:
                    list(pool.map(self._restart, filter(self._observers, self.sources.names)))
                self._each(Participant.connect)
            self._each(lambda each: each.observer.end(each.activity))
            self._each(lambda each: each.observer.execute(each.observer.workload.traffic()))
            self._each(lambda each: each.sessions.close())

    def _observers(self, engine: str) -> list[Observer]:
        return [each.observer for each in self.participants if each.observer.workload.engine == engine]

    def _each(self, step: Callable[[Participant], None]) -> None:
        def take(participant: Participant) -> None:
            try:
                step(participant)
            except Exception as error:  # noqa: BLE001 (the participant's owner raises it)
                participant.error = error
                participant.sessions.close()

        with ThreadPoolExecutor(len(self.participants) or 1) as pool:
            list(pool.map(take, (each for each in self.participants if not each.error)))

    @contextmanager
    def _fault(self) -> Iterator[None]:
        with ExitStack() as cleanup:
            if self.fault is Fault.PAUSE:
                cleanup.callback(
                    self._each, lambda each: each.observer.pipeline.request("PUT", SOURCE, "/resume")
                )
                self._each(Participant.pause)
            elif self.fault is Fault.OUTAGE:
                brokers = (name for name in self.servers.names if name.startswith("kafka"))
                cleanup.enter_context(self.servers.stopped(*brokers))
            elif self.fault is Fault.FREEZE:
                cleanup.enter_context(self.cluster.frozen_workers())
            yield

    def _restart(self, engine: str) -> None:
        shutdown = self.sources.restart_timed(engine)
        for observer in self._observers(engine):
            observer.count(f"{self.fault.value}: source restart")
            observer.record.longest_shutdown = max(observer.record.longest_shutdown, shutdown.seconds)
            if shutdown.failure:
                observer.fail(shutdown.failure)
