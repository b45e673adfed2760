"""Copies a database over gRPC: creates a pipeline, waits for the copy, and deletes the pipeline.

Usage: TOWPATH_TOKEN=... SOURCE_URL=... TARGET_URL=... python3 pipeline.py HOST:PORT CA_FILE NAME
"""

import os
import sys
import time

import grpc
from client import TIMEOUT_SECONDS, connect

from towpath.v1 import pipelines_pb2 as pb
from towpath.v1.pipelines_pb2_grpc import PipelinesStub


def explain(finding: pb.PipelineFinding) -> str:
    return f"{finding.severity}: {finding.message}" + (f"\nfix: {finding.fix}" if finding.fix else "")


def create(pipelines: PipelinesStub, name: str, source_url: str, target_url: str) -> None:
    request = pb.CreatePipelineRequest(
        name=name, source_url=source_url, target_urls=[target_url], ordered=True, return_findings=True
    )
    plan = pipelines.Create(request, timeout=TIMEOUT_SECONDS)
    for finding in plan.findings:
        print(explain(finding), file=sys.stderr)
    if not plan.is_valid:
        print(plan.script, end="")
        sys.exit(f"{name} was not created")


def wait_until_complete(pipelines: PipelinesStub, name: str) -> pb.PipelineTarget:
    """Has no deadline, because a load can take hours."""
    while True:
        pipeline = pipelines.Describe(pb.DescribePipelineRequest(name=name), timeout=TIMEOUT_SECONDS)
        if pipeline.is_complete:
            return pipeline.targets[0]
        is_parked = any(table.state == "PARKED" for target in pipeline.targets for table in target.tables)
        if is_parked or pipeline.verdict == "FAILING" or pipeline.state != "RUNNING":
            sys.exit("\n".join([*map(explain, pipeline.reasons), f"{name} is blocked, and was not deleted"]))
        time.sleep(0.5)


def main() -> None:
    # The URLs can contain passwords, which a command line would reveal to other users.
    token, source_url, target_url = map(os.environ.get, ["TOWPATH_TOKEN", "SOURCE_URL", "TARGET_URL"])
    if len(sys.argv) != 4 or not (token and source_url and target_url):
        sys.exit(__doc__)
    address, ca_file, name = sys.argv[1:]
    with connect(address, ca_file, token) as channel:
        pipelines = PipelinesStub(channel)
        create(pipelines, name, source_url, target_url)
        print(f"created {name}")
        for table in wait_until_complete(pipelines, name).tables:
            print(f"copied {table.loaded_rows} rows of {table.name}")
        pipelines.Delete(pb.DeletePipelineRequest(name=name), timeout=TIMEOUT_SECONDS)
        print(f"deleted {name}; the copy remains")


if __name__ == "__main__":
    try:
        main()
    except grpc.RpcError as error:
        sys.exit(f"{error.code().name}: {error.details()}")
