"""One image for all machines, and the OCI registry that takes it and the chart."""

import base64
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import image
from material import VERSION, put, run

INDEX = "application/vnd.oci.image.index.v1+json"


def join_images(archives: Sequence[Path], layout: Path) -> str:
    """Writes an OCI layout with an index of these images, and returns the digest of the index."""
    manifests = []
    for archive in archives:
        shutil.unpack_archive(archive, layout)
        [manifest] = json.loads((layout / "index.json").read_text())["manifests"]
        del manifest["annotations"]  # Its name for `docker load`.
        manifests.append(manifest)
    index = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}).encode()
    digest: str = image.digest(index)
    put(layout / "blobs" / digest.replace(":", "/"), index)
    put(layout / "index.json", json.dumps({"schemaVersion": 2, "manifests": [{"mediaType": INDEX, "digest": digest, "size": len(index)}]}))
    return digest


@dataclass(frozen=True)
class Registry:
    host: str
    repository: str
    is_plain_http: bool
    user: str
    password: str = field(repr=False)

    @property
    def image(self) -> str:
        return f"{self.host}/{self.repository}"

    @property
    def charts(self) -> str:
        return f"oci://{self.image}/charts"

    def push(self, layout: Path, digest: str, chart: Path) -> None:
        """The image goes first, so that no chart names one that is missing."""
        skopeo = ["skopeo", "copy", "--all", "--preserve-digests", "--retry-times=3"]
        inspect = ["skopeo", "inspect", "--raw"]
        helm = ["helm", "push"]
        if self.is_plain_http:
            skopeo.append("--dest-tls-verify=false")
            inspect.append("--tls-verify=false")
            helm.append("--plain-http")
        with tempfile.TemporaryDirectory() as private:
            if self.user:
                logins = Path(private, "logins.json")
                login = base64.b64encode(f"{self.user}:{self.password}".encode()).decode()
                put(logins, json.dumps({"auths": {self.host: {"auth": login}}}), 0o600)
                skopeo.append(f"--authfile={logins}")
                inspect.append(f"--authfile={logins}")
                helm.append(f"--registry-config={logins}")
            target = f"docker://{self.image}:{VERSION}"
            # Registries report a missing repository in many ways, even as a refused login. The push names a real fault.
            present = subprocess.run([*inspect, target], capture_output=True, check=False)
            if present.returncode == 0 and image.digest(present.stdout) != digest:
                sys.exit(f"{self.image}:{VERSION} is already published with other contents; publish a new version")
            run(*skopeo, f"oci:{layout}", target)
            run(*helm, chart, self.charts)
