"""Turns a seed into an observed case. Each block of seeds has all variants, and shares one round."""

import itertools
from dataclasses import dataclass
from random import Random

from tests.harness.engines import POSTGRES, SOURCES

from ..cases import Case
from .application import Activity
from .rounds import Fault
from .workload import Workload

VARIANTS = list(itertools.product(Activity, (False, True), SOURCES))
# The larger table does not fit the socket's buffers, so the server blocks while it sends the rows.
ROW_BYTES = (2000, 2000, 8000)


@dataclass(frozen=True, kw_only=True)
class ObservedCase(Case):
    workload: Workload
    activity: Activity
    block: int

    @property
    def fault(self) -> Fault:
        return list(Fault)[self.block % len(Fault)]

    @property
    def has_wildcard(self) -> bool:
        return self.block % 3 > 0

    def script(self) -> str:
        wildcard = ", synchronous_standby_names = '*'" * (self.has_wildcard and self.source == POSTGRES)
        return "\n".join(
            [
                super().script(),
                f"-- the migrations run during a {self.activity.value}: {self.fault.value}{wildcard}",
                "-- restart the source before the fault ends",
                *(f"-- the observer repeats: {each}" for each in self.workload.traffic()),
            ]
        )


def generate(seed: int) -> ObservedCase:
    random = Random(seed)
    block, variant = divmod(seed - 1, len(VARIANTS))
    activity, is_ordered, source = VARIANTS[variant]
    workload = Workload(source, is_ordered, 10 if activity is Activity.STREAM else random.choice(ROW_BYTES))
    return ObservedCase(
        seed,
        source,
        POSTGRES,
        [*workload.setup(), *workload.fill()],
        list(workload.migrations(random, 1)),
        is_ordered=is_ordered,
        chunk_size=500,
        workload=workload,
        activity=activity,
        block=block,
    )
