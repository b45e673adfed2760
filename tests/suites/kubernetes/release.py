"""One Helm release in a namespace of its own, and the clients that an operator uses on it."""

import base64
import json
from pathlib import Path

from tests.harness.checks import CheckError, eventually, expect

from .cluster.api import Object, list_objects, run
from .cluster.pods import Pod, list_pods
from .images import IMAGE
from .servers import KAFKA

CHART = "deploy/helm/towpath"
NAME = "towpath"
SELECTOR = f"app.kubernetes.io/instance={NAME}"
# A rollout waits about 20 seconds for each node.
ROLLOUT_DEADLINE = 240


def merged(values: Object, changes: Object) -> Object:
    result = dict(values)
    for key, change in changes.items():
        result[key] = merged(values.get(key, {}), change) if isinstance(change, dict) else change
    return result


class Release:
    def __init__(self, namespace: str, chart: Path, folder: Path) -> None:
        self.namespace = namespace
        self.chart = chart
        self.values: Object = {"image": IMAGE, "bootstrapServers": KAFKA}
        self.worker_selector = f"{SELECTOR},app.kubernetes.io/component=worker"
        self.host = f"{NAME}.{namespace}.svc"
        self.authority = folder / "ca.pem"
        self._folder = folder

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", f"--namespace={self.namespace}", *arguments, stdin=stdin)

    def helm(self, command: str, changes: Object | None = None) -> str:
        """Runs `install`, `upgrade` or `template`. If that succeeds, later commands keep the changes."""
        values = merged(self.values, changes or {})
        arguments = [command, NAME, str(self.chart), f"--namespace={self.namespace}", "--values=-"]
        output = run("helm", *arguments, stdin=json.dumps(values))
        self.values = values
        return output

    def change(self, changes: Object) -> None:
        """Upgrades with the guide's options, which keep the installed values and wait for the rollout."""
        arguments = [NAME, str(self.chart), f"--namespace={self.namespace}", "--values=-"]
        run("helm", "upgrade", *arguments, "--reuse-values", "--wait", stdin=json.dumps(changes))
        self.values = merged(self.values, changes)

    def uninstall(self) -> None:
        run("helm", "uninstall", NAME, f"--namespace={self.namespace}")
        eventually("the pods to end", lambda: not self.pods())

    def kcctl(self, *arguments: str, stdin: str = "") -> str:
        return run("kcctl", f"--config={self._folder}/kcctl", "--timeout=10s", *arguments, stdin=stdin)

    def secret(self, name: str) -> dict[str, str]:
        data = json.loads(self.kubectl("get", "secret", name, "--output=json")).get("data") or {}
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def pods(self) -> list[Pod]:
        return list_pods(self.namespace)

    def nodes(self) -> list[Pod]:
        return list_pods(self.namespace, f"{SELECTOR},app.kubernetes.io/component=node")

    def workers(self) -> list[Pod]:
        return list_pods(self.namespace, self.worker_selector)

    def members(self) -> list[Object]:
        return list(json.loads(self.kcctl("cluster", "members", "--output=json")))

    def leader(self) -> Pod:
        names = [member["api_address"].split(".")[0] for member in self.members() if member["leader"]]
        for pod in self.nodes():
            if pod.name in names:
                return pod
        raise CheckError("no pod is the leader")

    def busiest_worker(self) -> Pod:
        worker = max(self._live_workers(), key=lambda worker: worker["units"])
        for pod in self.workers():
            if worker["name"].startswith((pod.name, f"{pod.address}:")):
                return pod
        raise CheckError(f"no pod runs the worker {worker['name']}")

    def await_settled(self) -> None:
        """Waits until every rollout is complete, every pod is ready, and the control plane agrees."""
        eventually("every pod to be ready", self._check_pods, ROLLOUT_DEADLINE)
        self._connect()
        eventually("the control plane to list every pod", self._check_registrations)

    def _check_pods(self) -> bool:
        for kind in "statefulsets", "deployments":
            for each in list_objects(f"/apis/apps/v1/namespaces/{self.namespace}/{kind}"):
                name = each["metadata"]["name"]
                status = each["status"]
                expect(
                    f"the generation of {name}",
                    status.get("observedGeneration"),
                    each["metadata"]["generation"],
                )
                for count in "replicas", "updatedReplicas", "readyReplicas":
                    expect(f"`{count}` of {name}", status.get(count, 0), each["spec"]["replicas"])

        expect("the pods that are not ready", [pod.name for pod in self.pods() if not pod.is_ready], [])
        return True

    def _check_registrations(self) -> bool:
        members = self.members()
        voters = [member["node"] for member in members if member["votes"] and not member["silent"]]
        replicas = self.values.get("nodes", {}).get("replicas", 3)
        expect(f"the responding voters among {members}", sorted(voters), list(range(1, replicas + 1)))
        expect("the number of members", len(members), replicas)

        expect("the number of live workers", len(self._live_workers()), len(self.workers()))
        return self._check_pods()

    def _live_workers(self) -> list[Object]:
        workers = json.loads(self.kcctl("get", "workers", "--output=json"))
        return [worker for worker in workers if worker["state"] == "LIVE"]

    def _connect(self) -> None:
        """Points kcctl at the Service. Unlike a forwarded port, that outlives each pod."""
        set_context = ["config", "set-context", NAME]
        has_keeper = self.kubectl("get", "deployment", f"{NAME}-certificates", "--ignore-not-found")
        if not has_keeper:
            self.kcctl(*set_context, f"--cluster=http://{self.host}:8083")
            return

        admin = self.secret(f"{NAME}-admin")
        self.authority.write_text(admin["ca.pem"])
        (self._folder / "token").write_text(admin["token"])
        login = [f"--ca-cert={self.authority}", f"--token-file={self._folder}/token"]
        self.kcctl(*set_context, f"--cluster=https://{self.host}:8083", *login)
