"""Watches an application's statements, and then takes its copy through the observer's rounds."""

from collections.abc import Callable
from random import Random

from tests.harness.checks import expect
from tests.harness.pipeline import SOURCE
from tests.suites.convergence.observer.application import Activity, Observer
from tests.suites.convergence.observer.record import summarize
from tests.suites.convergence.observer.rounds import Fault, Participant, Round
from tests.suites.convergence.observer.sources import Sources
from tests.suites.convergence.observer.workload import Workload

from .copies import Copy, say
from .faults import await_current

ROW_BYTES = 2000
ROUNDS = (
    (Fault.PAUSE, Activity.LOAD),
    (Fault.OUTAGE, Activity.VERIFICATION),
    (Fault.FREEZE, Activity.LOAD),
)


def observe(copy: Copy, sources: Sources, scenario: Callable[[Copy], None]) -> None:
    workload = Workload(copy.source.engine, is_ordered=True, row_bytes=ROW_BYTES)
    observer = Observer(copy.source_url, copy.pipeline, workload)
    try:
        with observer.watching():
            scenario(copy)
        run_rounds(copy, sources, observer)
    finally:
        for line in summarize([observer.record]):
            say(line)
        # This also explains a scenario that has failed because its statement was cancelled.
        expect("the observer's failures", observer.record.failures, [])


def run_rounds(copy: Copy, sources: Sources, observer: Observer) -> None:
    def start_slow_load() -> None:
        # The short scans of `--scans` would release their lock before the fault.
        settings = {**observer.slow_load_settings(), "copy.scan.max.ms": None}
        copy.pipeline.request("PATCH", SOURCE, "/config", settings)
        await_current(copy)
        copy.pipeline.request("POST", SOURCE, "/resync", {"tables": observer.tables})

    observer.install_identity_trigger(sources.url(copy.source.engine, copy.pipeline.name), *copy.options())
    observer.execute(observer.workload.setup())
    random = Random(copy.folder.name)
    for number, (fault, activity) in enumerate(ROUNDS, 1):
        say(f"{fault.value} during a {activity.value}")
        with observer.watching():
            observer.execute(observer.workload.fill())
        await_current(copy)
        participant = Participant(
            observer, activity, observer.workload.migrations(random, number), start_slow_load
        )
        Round(
            copy.servers, sources, copy.pipeline.cluster, fault, has_wildcard=True, participants=[participant]
        ).run()
        if participant.error:
            raise participant.error
        if observer.record.failures:
            return
        copy.reconnect()
        copy.check_equal()
