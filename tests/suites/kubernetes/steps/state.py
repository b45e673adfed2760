"""The control plane's state outlives a release: on kept volumes, and in a backup."""

from tests.harness.checks import expect

from ..cluster.api import apply
from ..cluster.node import volume_folder
from ..release import NAME
from ..scenario import Scenario
from .security import expect_login_required

CLAIM = "towpath-backups"


def reinstall(scenario: Scenario) -> None:
    """uninstalls, and installs on the kept volumes, with and without TLS"""
    release = scenario.release
    before = "TLS"
    for after in "TLS", "plain text", "plain text", "TLS":
        release.uninstall()
        release.helm("install", {"security": {"enabled": after == "TLS"}})
        scenario.check_planned(f"reinstall on the kept volumes, {before} to {after}")
        before = after
    expect_login_required(release)


def restore(scenario: Scenario) -> None:
    """takes a backup with the CronJob's job, and restores it into new volumes"""
    release = scenario.release
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}, "spec": spec}
    apply(claim, namespace=release.namespace)

    # The 30th of February never comes, so only the test starts a job.
    release.helm("upgrade", {"backups": {"schedule": "0 0 30 2 *", "claim": CLAIM}})
    release.kubectl("create", "job", "backup-now", f"--from=cronjob/{NAME}-backup")
    release.kubectl("wait", "job/backup-now", "--for=condition=Complete", "--timeout=120s")
    scenario.check_planned("take a backup")

    volume = release.kubectl("get", "pvc", CLAIM, "--output=jsonpath={.spec.volumeName}")
    backups = [path.name for path in volume_folder(volume).glob("*.backup")]
    expect(f"the number of backups in {backups}", len(backups), 1)

    claims = [f"data-{pod.name}" for pod in release.nodes()]
    release.uninstall()
    release.kubectl("delete", "pvc", *claims)

    source = {"file": backups[0], "volume": {"persistentVolumeClaim": {"claimName": CLAIM}}}
    release.helm("install", {"restore": source})
    scenario.check_planned("restore the backup into new volumes")
