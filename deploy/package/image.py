"""A container image that podman, skopeo and docker load: the binary and its licenses."""

from __future__ import annotations

import hashlib
import json
from typing import Any

from binary import Binary
from files import File, gzipped, tar
from machines import ARCHITECTURES

USER = 10001
DATA = "var/lib/leasehold"


def build(binary: Binary) -> tuple[str, bytes]:
    """Name and content of an archive that has the image in both layouts: that of the OCI, and that of `docker save`."""
    root = [
        File("usr/bin/leasehold", binary.path.read_bytes(), 0o755),
        *binary.licenses("usr/share/doc/leasehold"),
        File("etc/passwd", f"root:x:0:0::/:/\nleasehold:x:{USER}:{USER}::/{DATA}:/\n".encode()),
        File("etc/group", f"root:x:0:\nleasehold:x:{USER}:\n".encode()),
        # Names that the container runtime writes down count before those of a name server.
        File("etc/nsswitch.conf", b"hosts: files dns\n"),
        # Platforms that assign user ids, such as OpenShift, run the process in group 0.
        File(DATA, None, 0o770, USER),
        # For `leasehold dev` and `leasehold demo`, which keep their data there.
        File("tmp", None, 0o1777),
    ]
    layer = tar(root)
    packed = gzipped(layer)
    architecture = ARCHITECTURES[binary.machine]
    config = document(
        {
            "architecture": architecture,
            "os": "linux",
            "config": {
                # A number: Kubernetes does not see of a name that it is not root.
                "User": str(USER),
                "Entrypoint": ["/usr/bin/leasehold"],
                "Cmd": ["--help"],
                "Env": ["PATH=/usr/bin", f"LEASEHOLD_DATA_DIR=/{DATA}"],
                "ExposedPorts": {"7400/tcp": {}, "7401/tcp": {}, "7402/tcp": {}, "7403/tcp": {}},
                "Volumes": {f"/{DATA}": {}},
                "WorkingDir": "/",
                "StopSignal": "SIGTERM",
                "Labels": {
                    "org.opencontainers.image.title": "leasehold",
                    "org.opencontainers.image.version": binary.version,
                    "org.opencontainers.image.licenses": "Apache-2.0",
                },
            },
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest(layer)}"]},
        }
    )
    manifest = document(
        {
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": described("application/vnd.oci.image.config.v1+json", config),
            "layers": [described("application/vnd.oci.image.layer.v1.tar+gzip", packed)],
        }
    )
    name = f"leasehold:{binary.version}"
    described_manifest = described("application/vnd.oci.image.manifest.v1+json", manifest)
    described_manifest["annotations"] = {
        "org.opencontainers.image.ref.name": binary.version,
        "io.containerd.image.name": f"docker.io/library/{name}",
    }
    files = [
        File("oci-layout", document({"imageLayoutVersion": "1.0.0"})),
        File("index.json", document({"schemaVersion": 2, "manifests": [described_manifest]})),
        *(File(f"blobs/sha256/{digest(blob)}", blob) for blob in (config, manifest, packed)),
        File(
            "manifest.json",
            document(
                [
                    {
                        "Config": f"blobs/sha256/{digest(config)}",
                        "RepoTags": [name],
                        "Layers": [f"blobs/sha256/{digest(packed)}"],
                    }
                ]
            ),
        ),
    ]
    return f"leasehold-{binary.version}-{architecture}-image.tar", tar(files)


def digest(content: bytes) -> str:
    """As the layout names what it holds."""
    return hashlib.sha256(content).hexdigest()


def document(value: Any) -> bytes:
    """JSON."""
    return json.dumps(value, separators=(",", ":"), sort_keys=True).encode()


def described(kind: str, content: bytes) -> dict[str, Any]:
    """How one blob refers to another."""
    return {"mediaType": kind, "digest": f"sha256:{digest(content)}", "size": len(content)}
