"""The steps, in the order in which they run. A step's docstring is its line in `--help`."""

from collections.abc import Callable

from ..scenario import Scenario
from . import installing, nodes, outages, security, state, strimzi, workers

type Step = Callable[[Scenario], None]

# These share one release with the default values. The last ones leave other values behind.
ON_DEFAULT_RELEASE: list[Step] = [
    nodes.delete_leader,
    nodes.cut_off_leader,
    nodes.delete_all_nodes,
    nodes.lost_volume,
    workers.delete_worker,
    workers.scale_workers,
    workers.kill_worker,
    workers.cut_off_worker,
    outages.slow_dns,
    outages.dns_outage,
    outages.kafka_outage,
    security.renewal,
    installing.new_image,
    nodes.rollout_with_node_down,
    security.rotate_secret,
    state.reinstall,
    state.restore,
]
# The other steps start in an empty namespace.
ALL: list[Step] = [
    installing.first_install,
    *ON_DEFAULT_RELEASE,
    nodes.scale_nodes,
    installing.template,
    installing.previous_release,
    strimzi.strimzi,
]
STEPS = {step.__name__.replace("_", "-"): step for step in ALL}
