"""Images of the Express service. They go to the registry's API uncompressed, which saves the CPU time of `docker build` and `push`."""

import hashlib
import json
import subprocess
import urllib.request
from typing import Any

from applications import express_release
from machines import PATH, run
from world import IMAGES, Machine

REPOSITORY = f"http://{IMAGES}/v2/api"
MEDIA = "application/vnd.oci.image"


def send(method: str, url: str, body: bytes = b"", content_type: str = "application/octet-stream") -> str:
    """Returns the response's `Location`."""
    with urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": content_type}, method=method), timeout=300) as response:
        return response.headers["Location"]


def upload(kind: str, blob: bytes) -> dict[str, Any]:
    """Returns the blob's descriptor."""
    digest = f"sha256:{hashlib.sha256(blob).hexdigest()}"
    location = send("POST", f"{REPOSITORY}/blobs/uploads/")
    send("PUT", f"{location}&digest={digest}", blob)
    return {"mediaType": f"{MEDIA}.{kind}", "digest": digest, "size": len(blob)}


class Images:
    def __init__(self, builder: Machine) -> None:
        self.builder = builder
        self.platform = {"os": "linux", "architecture": builder.run("dpkg --print-architecture")}
        self.base = [upload("layer.v1.tar", (builder.root / "opt/node.tar").read_bytes()), self.layer("opt/api/node_modules")]

    def layer(self, *tar_arguments: str) -> dict[str, Any]:
        return upload("layer.v1.tar", run("tar", "-cC", self.builder.root, *tar_arguments, stdout=subprocess.PIPE).stdout)

    def push(self, tag: str, version: str, code: str = "") -> None:
        express_release([self.builder], "image", version, code)
        release = f"srv/image/{version}"
        layers = [*self.base, self.layer(f"--transform=s,^{release},app,", release)]
        config = self.platform | {
            "config": {"WorkingDir": "/app", "Cmd": ["npm", "start"], "Env": [f"PATH={PATH}"]},
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]},
        }
        manifest = {"schemaVersion": 2, "config": upload("config.v1+json", json.dumps(config).encode()), "layers": layers}
        send("PUT", f"{REPOSITORY}/manifests/{tag}", json.dumps(manifest).encode(), f"{MEDIA}.manifest.v1+json")
