"""Combines the images of several architectures into one archive with an OCI image index.

python3 deploy/package/image_index.py OUTPUT IMAGE…
"""

from __future__ import annotations

import json
import sys
import tarfile
from pathlib import Path

from files import File, tar
from image import described, digest, document

INDEX = "application/vnd.oci.image.index.v1+json"


def read_archive(path: Path) -> dict[str, bytes]:
    with tarfile.open(path) as archive:
        return {entry.name: content.read() for entry in archive if (content := archive.extractfile(entry))}


def combine(images: list[Path]) -> bytes:
    """The archive. The index takes the name and the tag that the images share."""
    files: dict[str, bytes] = {}
    manifests = []
    for image in map(read_archive, images):
        (manifest,) = json.loads(image.pop("index.json"))["manifests"]
        # The layout of `docker save` cannot describe several architectures.
        (docker_manifest,) = json.loads(image.pop("manifest.json"))
        config = json.loads(image[docker_manifest["Config"]])
        names = manifest.pop("annotations")
        manifests.append({**manifest, "platform": {"architecture": config["architecture"], "os": config["os"]}})
        files.update(image)
    index = document({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests})
    files[f"blobs/sha256/{digest(index)}"] = index
    named_index = {**described(INDEX, index), "annotations": names}
    files["index.json"] = document({"schemaVersion": 2, "manifests": [named_index]})
    return tar([File(path, content) for path, content in files.items()])


if __name__ == "__main__":
    Path(sys.argv[1]).write_bytes(combine([Path(name) for name in sys.argv[2:]]))
