"""Reads the state of pods."""

from dataclasses import dataclass
from urllib.parse import quote

from .api import Object, list_objects


@dataclass(frozen=True)
class Pod:
    """A pod with one container."""

    name: str
    uid: str
    image: str
    address: str
    # The ID of the container, or empty if it is not running.
    container: str
    restarts: int
    is_ready: bool
    is_terminating: bool

    @classmethod
    def from_object(cls, pod: Object) -> Pod:
        status = (pod["status"].get("containerStatuses") or [{}])[0]
        is_running = "running" in status.get("state", {})
        conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
        is_terminating = "deletionTimestamp" in pod["metadata"]
        return cls(
            name=pod["metadata"]["name"],
            uid=pod["metadata"]["uid"],
            image=pod["spec"]["containers"][0]["image"],
            address=pod["status"].get("podIP", ""),
            container=status["containerID"].removeprefix("containerd://") if is_running else "",
            restarts=status.get("restartCount", 0),
            is_ready=conditions.get("Ready") == "True" and not is_terminating,
            is_terminating=is_terminating,
        )


def list_pods(namespace: str, selector: str = "") -> list[Pod]:
    """Omits the pods of completed jobs."""
    query = f"labelSelector={quote(selector)}&fieldSelector={quote('status.phase!=Succeeded')}"
    return [Pod.from_object(pod) for pod in list_objects(f"/api/v1/namespaces/{namespace}/pods?{query}")]
