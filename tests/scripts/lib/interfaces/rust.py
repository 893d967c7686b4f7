"""Lists the Rust client's public items from rustdoc's JSON.

The listing includes the protobuf messages that the client re-exports. Both listings come from the same rustdoc, so
types can be compared in its own notation.
"""

from __future__ import annotations

import hashlib
import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .change import Change, missing
from .tools import ROOT, run

Json = Any
CRATES = {"leasehold_client": "crates/client", "leasehold_proto": "crates/proto"}


def without_ids(value: Json) -> Json:
    """Leaves what a caller depends on: no ids, and no module paths or names of parameters."""
    if isinstance(value, list):
        return [without_ids(element) for element in value]
    if not isinstance(value, dict):
        return value
    kept = {key: element for key, element in value.items() if key not in ("id", "has_body", "const", "value")}
    if isinstance(kept.get("path"), str):
        kept["path"] = kept["path"].rsplit("::", 1)[-1]
    if "is_c_variadic" in kept:
        kept["inputs"] = [parameter_type for _, parameter_type in kept["inputs"]]
    return {key: without_ids(element) for key, element in kept.items()}


def fingerprint(value: Json) -> str:
    return hashlib.sha256(json.dumps(without_ids(value), sort_keys=True).encode()).hexdigest()[:8]


def dependency_flags() -> dict[str, list[str]]:
    """Returns rustdoc's flags for each of the crates. `cargo doc` would check all dependencies again, which takes minutes."""
    messages = [json.loads(line) for line in run("cargo", "build", "--locked", "--message-format=json").splitlines()]
    artifacts = [message for message in messages if message["reason"] == "compiler-artifact"]
    libraries = {artifact["package_id"]: artifact for artifact in artifacts if artifact["target"]["kind"] in (["lib"], ["proc-macro"])}
    host = run("rustc", "--print", "host-tuple").strip()
    graph = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))["resolve"]["nodes"]
    # The last file of a library is its metadata. Each library has its own directory.
    directories = {f"-Ldependency={Path(library['filenames'][-1]).parent}" for library in libraries.values()}
    flags = {}
    for node in graph:
        if node["id"] in libraries and (name := libraries[node["id"]]["target"]["name"]) in CRATES:
            files = {dep["name"]: libraries[dep["pkg"]]["filenames"][-1] for dep in node["deps"] if dep["pkg"] in libraries}
            flags[name] = [*directories, *(f"--extern={dependency}={file}" for dependency, file in files.items())]
    return flags


class Crates:
    def __init__(self, checkout: Path, flags: dict[str, list[str]]) -> None:
        self.by_name = {}
        for name, directory in CRATES.items():
            # JSON output is unstable.
            rustdoc = ["env", "RUSTC_BOOTSTRAP=1", "CARGO_PKG_VERSION=0", "rustdoc", "-Zunstable-options", "--output-format=json"]
            options = ["--output=-", "--edition=2024", "--cap-lints=allow", f"--crate-name={name}", *flags[name]]
            self.by_name[name] = json.loads(run(*rustdoc, *options, checkout / directory / "src/lib.rs"))

    def resolve(self, crate: Json, item_id: int) -> tuple[Json, Json] | None:
        """Returns the crate and the item, or None if it belongs to a third party."""
        if str(item_id) in crate["index"]:
            return crate, crate["index"][str(item_id)]
        wanted = crate["paths"][str(item_id)]
        other = self.by_name.get(wanted["path"][0])
        if other is None:
            return None
        (found,) = (key for key, known in other["paths"].items() if (known["path"], known["kind"]) == (wanted["path"], wanted["kind"]))
        return other, other["index"][found]

    def describe(self, crate: Json, item: Json, parent: str, name: str | None = None) -> Iterator[str]:
        ((kind, inner),) = item["inner"].items()
        if kind == "use":
            target = self.resolve(crate, inner["id"])
            yield from self.describe(*target, parent, inner["name"]) if target else [f"{parent}::{inner['name']}"]
            return
        if kind == "impl" and inner["trait"]:
            if not inner["blanket_impl"] and not inner["is_negative"] and inner["trait"]["path"] not in ("Freeze", "UnsafeUnpin"):
                yield f"{parent} implements {without_ids(inner['trait'])['path']} {fingerprint([inner['trait'], inner['for']])}"
            return
        path = parent if kind == "impl" else f"{parent}::{name or item['name']}"
        if kind not in ("module", "impl", "struct", "enum", "variant", "trait"):
            yield f"{path}: {kind} of type {fingerprint(inner)}"
            return
        shape = next(iter(inner["kind"].values())) if isinstance(inner.get("kind"), dict) else inner
        fields = shape if isinstance(shape, list) else [*shape.get("fields", []), *shape.get("variants", [])]
        parts = [crate["index"][str(part)] for part in fields if part is not None]
        items = [crate["index"][str(part)] for part in [*inner.get("items", []), *inner.get("impls", [])]]
        yield path
        is_open = None in fields or isinstance(shape, dict) and shape.get("has_stripped_fields") or "non_exhaustive" in str(item["attrs"])
        if kind in ("struct", "enum", "variant") and not is_open:
            # A literal or a pattern names them all, so none can be added.
            yield f"{path} consists of exactly {', '.join(sorted(part['name'] for part in parts))}"
        if kind == "trait":
            required = (part["name"] for part in items if not part["inner"].get("function", {}).get("has_body"))
            yield f"{path} requires exactly {', '.join(sorted(required))}"
        for part in parts + items:
            yield from self.describe(crate, part, path)


def listing(crates: Crates) -> set[str]:
    client = crates.by_name["leasehold_client"]
    return {line.removeprefix("::") for line in crates.describe(client, client["index"][str(client["root"])], "")}


def item_of(line: str) -> str:
    return line.split()[0].rstrip(":").removeprefix("leasehold_client::")


def with_own_messages(checkout: Path, flags: dict[str, list[str]], directory: Path) -> dict[str, list[str]]:
    """Returns the flags with which a client uses the messages of its own checkout, because one may have been renamed since."""
    messages, extern = directory / "libleasehold_proto.rmeta", "--extern=leasehold_proto="
    options = ["--crate-type=lib", "--crate-name=leasehold_proto", "--edition=2024", "--cap-lints=allow", f"--emit=metadata={messages}"]
    run("rustc", *options, *flags["leasehold_proto"], checkout / CRATES["leasehold_proto"] / "src/lib.rs")
    others = [flag for flag in flags["leasehold_client"] if not flag.startswith(extern)]
    return {**flags, "leasehold_client": [*others, f"{extern}{messages}"]}


def compare(released: Path) -> list[Change]:
    flags = dependency_flags()
    with tempfile.TemporaryDirectory() as directory:
        before = listing(Crates(released, with_own_messages(released, flags, Path(directory))))
    return missing(before, listing(Crates(ROOT, flags)), item_of)
