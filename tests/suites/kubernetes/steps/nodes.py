"""Faults and changes of the control plane's nodes."""

from tests.harness.checks import eventually, expect

from ..cluster import faults
from ..cluster.pods import Pod
from ..release import NAME
from ..scenario import Scenario
from .installing import other_image

# A node that exited at SIGTERM would have been replaced several times over.
HOLD_SECONDS = 25
# Several leases, so that the sources would stop if a worker had not found the new leader.
TAKEOVER_SECONDS = 8


def await_takeover(scenario: Scenario, old_leader: Pod) -> None:
    release = scenario.release
    eventually("another leader", lambda: release.leader().uid != old_leader.uid)
    scenario.hold(TAKEOVER_SECONDS)


def delete_leader(scenario: Scenario) -> None:
    """deletes the leader's pod"""
    release = scenario.release
    release.kubectl("delete", "pod", release.leader().name)
    scenario.check_planned("delete the leader's pod")


def cut_off_leader(scenario: Scenario) -> None:
    """cuts the leader off the network"""
    leader = scenario.release.leader()
    with faults.cut_off(leader):
        await_takeover(scenario, leader)
    scenario.check_planned("cut the leader off the network")


def delete_all_nodes(scenario: Scenario) -> None:
    """deletes all nodes' pods at once, which gives them new addresses"""
    release = scenario.release
    old = release.nodes()
    release.kubectl("delete", "pod", *(pod.name for pod in old))
    scenario.check_planned("delete all nodes' pods")

    kept = {pod.address for pod in old} & {pod.address for pod in release.nodes()}
    expect("the addresses that were kept", kept, set())


def lost_volume(scenario: Scenario) -> None:
    """replaces the first node's volume with an empty one"""
    release = scenario.release
    pod = f"{NAME}-node-0"
    get_volume = ["get", "pvc", f"data-{pod}", "--output=jsonpath={.spec.volumeName}"]
    old_volume = release.kubectl(*get_volume)

    release.kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
    release.kubectl("delete", "pod", pod)
    scenario.check_planned("lose the first node's volume")
    expect("whether the pod has a new volume", release.kubectl(*get_volume) != old_volume, True)


def scale_nodes(scenario: Scenario) -> None:
    """changes `nodes.replicas` from 1 to 3, 5, 3, 1 and 3"""
    scenario.install("install one node", {"nodes": {"replicas": 1}})
    for replicas in 3, 5, 3, 1, 3:
        label = f"scale the nodes from {len(scenario.release.nodes())} to {replicas}"
        scenario.upgrade(label, {"nodes": {"replicas": replicas}})


def rollout_with_node_down(scenario: Scenario) -> None:
    """starts a rollout while the first node is down, which must not cost the majority"""
    release = scenario.release
    down, *majority = release.nodes()

    def is_down() -> bool:
        return not any(pod.is_ready for pod in release.nodes() if pod.name == down.name)

    def check_majority() -> None:
        running = {pod.container for pod in release.nodes()}
        stopped = [pod.name for pod in majority if pod.container not in running]
        expect("the stopped nodes that the majority needs", stopped, [])
        release.leader()

    with faults.cut_off(down):
        eventually("the first node to be unready", is_down)
        release.helm("upgrade", {"image": other_image(release)})
        scenario.hold(HOLD_SECONDS, check_majority)

    scenario.check_planned("upgrade while one node is down")
