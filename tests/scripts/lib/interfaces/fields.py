"""Compares the names of chart values, and of the JSON fields of the HTTP API and the commands."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

from .tools import ROOT, missing

CHART_SCHEMA = "deploy/kubernetes/leasehold/values.schema.json"
OPENAPI = "crates/frontend/src/http/v1/openapi.json"
# The crates that define the output of `-o json`. In 0.4.0, `cli-support` was named `cli`.
OUTPUT_CRATES = ("json", "commands", "cli", "cli-support", "bench", "chaos", "redis-copy")
# rustfmt indents the closing brace like the attribute.
SERIALIZED_TYPE = re.compile(r"^( *)#\[derive\([^)]*\bSerialize\b[^{;]*\{\n(.*?)^\1\}", re.MULTILINE | re.DOTALL)
FIELD = re.compile(r"((?:#\[[^\]]*\]\s*)*)(?:pub\S* )?(?:r#)?(\w+): ")


def schema_names(value: object, path: str = "") -> Iterator[str]:
    """Yields the path of each property and enum value. The order of alternatives does not matter."""
    if isinstance(value, list):
        for element in value:
            yield from schema_names(element, path)
    elif isinstance(value, dict):
        yield from (f"{path}/{name}" for name in [*value.get("properties", []), *value.get("enum", [])])
        for key, element in value.items():
            yield from schema_names(element, path if key == "properties" else f"{path}/{key}")


def compare_schema(file: str, released: Path) -> list[str]:
    old, new = (set(schema_names(json.loads((checkout / file).read_text()))) for checkout in (released, ROOT))
    return missing(old, new)


def serialized_names(body: str) -> Iterator[str]:
    for attributes, name in FIELD.findall(re.sub(r"//.*", "", body)):
        if not re.search(r"\b(skip|skip_serializing|flatten)\b", attributes):
            yield from re.findall(r'rename = "(.*?)"', attributes) or [name]


def output_objects(checkout: Path) -> Iterator[set[str]]:
    """Yields the field names of each type that derives `Serialize`, and of each `json!` object."""
    for crate in OUTPUT_CRATES:
        for file in checkout.glob(f"crates/{crate}/src/**/*.rs"):
            code = "" if file.stem == "tests" else file.read_text().partition("#[cfg(test)]\nmod tests {")[0]
            yield from (set(serialized_names(body)) for _, body in SERIALIZED_TYPE.findall(code))
            yield from (set(re.findall(r'"(\w+)":', body)) for body in re.findall(r"json!\(\{(.*?)\}\)", code, re.DOTALL))


def compare_output(released: Path) -> list[str]:
    """The types are private, and may be renamed or moved. An object therefore counts as kept if any has all its fields."""
    old = {f"the object with {', '.join(sorted(names))}": names for names in output_objects(released)}
    new = list(output_objects(ROOT))
    return missing(set(old), {title for title, names in old.items() if any(names <= current for current in new)})
