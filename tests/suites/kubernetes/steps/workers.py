"""Faults and changes of the workers."""

from tests.harness.checks import eventually, expect

from ..cluster import faults
from ..scenario import Scenario


def delete_worker(scenario: Scenario) -> None:
    """deletes a worker's pod"""
    release = scenario.release
    release.kubectl("delete", "pod", release.busiest_worker().name)
    scenario.check_planned("delete a worker's pod")


def scale_workers(scenario: Scenario) -> None:
    """changes `workers.replicas` from 2 to 3, 2, 1 and 2"""
    release = scenario.release
    for replicas in 3, 2, 1, 2:
        label = f"scale the workers from {len(release.workers())} to {replicas}"
        scenario.upgrade(label, {"workers": {"replicas": replicas}})
        expect("the number of workers", len(release.workers()), replicas)


def kill_worker(scenario: Scenario) -> None:
    """ends a worker with SIGKILL"""
    release = scenario.release
    worker = release.busiest_worker()
    faults.kill(worker)

    def has_restarted() -> bool:
        return any(pod.uid == worker.uid and pod.restarts > worker.restarts for pod in release.workers())

    eventually("the worker to restart", has_restarted)
    scenario.check_crash("kill a worker")


def cut_off_worker(scenario: Scenario) -> None:
    """cuts a worker off the network, including Kafka"""
    with faults.cut_off(scenario.release.busiest_worker()):
        scenario.streams.await_progress("while a worker is cut off")
    scenario.check_crash("cut a worker off the network")
