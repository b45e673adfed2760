"""Runs the observed cases of one block. They meet for their round, and must then converge like any other."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial

from tests.harness import marker
from tests.harness.comparison import connect_sql
from tests.harness.pipeline import UnitStatus

from ..cases import Change
from ..ordered.trial import OrderedTrial
from ..trial import Environment, Result, Trial, run_case
from ..verdicts import Outcome, Verdict, VerdictError, judge_refusal
from .application import Activity, Observer
from .cases import ObservedCase
from .rounds import Fault, Participant, Round
from .sources import Sources

# A block has six verifications, and a worker runs two at a time.
WORKERS = 3
LATE_WRITES = "still had records in flight"


class ObservedTrial(Trial):
    case: ObservedCase

    def __init__(
        self,
        environment: Environment,
        result: Result,
        cleanup: ExitStack,
        join: Callable[[Participant], None],
    ) -> None:
        super().__init__(environment, result, cleanup)
        self._cleanup = cleanup
        self._join = join
        self._observer = Observer(self.source_url, self.pipeline, self.case.workload)
        result.observed = self._observer.record

    def run(self) -> Verdict:
        self._observer.execute([*marker.SETUP, *self.case.setup])
        if self.case.activity is not Activity.LOAD:
            self._create({})
            if (verdict := self.await_copy(writes_marker=False)).outcome is not Outcome.EQUAL:
                return verdict
        migrations = [step for step in self.case.steps if isinstance(step, Change)]
        start_load = partial(self._create, self._observer.slow_load_settings())
        self._join(Participant(self._observer, self.case.activity, migrations, start_load))
        self.result.steps.update(each.kind for each in migrations)
        self.source = self._cleanup.enter_context(closing(connect_sql(self.source_url)))
        verdict = self.await_verdict()
        return (self.dispute_equal() if verdict.outcome is Outcome.EQUAL else None) or verdict

    def follow_advice(self, status: list[UnitStatus]) -> None:
        """In the default format, nothing fences a worker that wakes after its task has moved."""
        if self.case.fault is not Fault.FREEZE or not any(LATE_WRITES in unit.trace for unit in status):
            return
        for reason in self.pipeline.reasons():
            for command in reason.alternatives()[0] if LATE_WRITES in reason.message else ():
                self.result.journal += [str(reason), self.environment.cluster.kcctl(*command).stdout]
                self.result.steps[f"advised: kcctl {command[0]}"] += 1

    def _create(self, settings: dict[str, str]) -> None:
        assert isinstance(self.environment.sources, Sources)
        url = self.environment.sources.towpath_url(self.case.source, self.result.name)
        options = [*self.options(), *(f"--source-config={key}={value}" for key, value in settings.items())]
        self._observer.install_identity_trigger(
            self.source_url, f"--from={url}", f"--to={self.target_url}", *options
        )
        if refusal := self.pipeline.create(url, self.target_url, *options):
            raise VerdictError(judge_refusal(self.case, refusal))


class OrderedObservedTrial(ObservedTrial, OrderedTrial):
    def options(self) -> list[str]:
        return ["--ordered"]


def run_block(environment: Environment, cases: Sequence[ObservedCase]) -> list[Result]:
    sources = environment.sources
    assert isinstance(sources, Sources)
    shared = Round(
        environment.servers, sources, environment.cluster, cases[0].fault, cases[0].has_wildcard, []
    )
    barrier = threading.Barrier(len(cases), shared.run)

    def run(case: ObservedCase) -> Result:
        has_joined = False

        def join(participant: Participant) -> None:
            nonlocal has_joined
            has_joined = True
            shared.participants.append(participant)
            barrier.wait()
            if participant.observer.record.failures:
                raise VerdictError(Verdict(Outcome.HARMFUL, [str(participant.error or "")]))
            if participant.error:
                raise participant.error

        trial = OrderedObservedTrial if case.is_ordered else ObservedTrial
        result = run_case(environment, case, partial(trial, join=join))
        if not has_joined:
            barrier.wait()
        return result

    pool = ThreadPoolExecutor(len(cases))
    try:
        return list(pool.map(run, cases))
    finally:
        pool.shutdown(wait=False)
