"""Tells what a release was made from, and by which run: an unsigned in-toto statement with SLSA provenance v1."""

import os
from collections.abc import Mapping

from material import ROOT, run


def statement(tag: str, repository: str, subjects: Mapping[str, str], binaries: Mapping[str, str]) -> dict[str, object]:
    """`subjects` and `binaries` map names to SHA-256 sums. `binaries` are those that were given, and not compiled from the commit."""
    source = {"name": "source", "digest": {"gitCommit": run("git", "rev-parse", "HEAD", cwd=ROOT).strip()}}
    details = {"builder": {"id": "urn:ringkeeper:builder:local"}}
    if workflow := os.environ.get("GITHUB_WORKFLOW_REF"):
        server = os.environ["GITHUB_SERVER_URL"]
        home = f"{server}/{os.environ['GITHUB_REPOSITORY']}"
        source["uri"] = f"git+{home}@refs/tags/{tag}"
        invocation = f"{home}/actions/runs/{os.environ['GITHUB_RUN_ID']}/attempts/{os.environ['GITHUB_RUN_ATTEMPT']}"
        details = {"builder": {"id": f"{server}/{workflow}"}, "metadata": {"invocationId": invocation}}
    given = [{"name": f"binary for {machine}", "digest": {"sha256": checksum}} for machine, checksum in binaries.items()]
    return {
        "_type": "https://in-toto.io/Statement/v1",
        "subject": [{"name": name, "digest": {"sha256": checksum}} for name, checksum in subjects.items()],
        "predicateType": "https://slsa.dev/provenance/v1",
        "predicate": {
            "buildDefinition": {
                "buildType": "urn:ringkeeper:publish:v1",
                "externalParameters": {"repository": repository, "tag": tag},
                "resolvedDependencies": [source, *given],
            },
            "runDetails": details,
        },
    }
