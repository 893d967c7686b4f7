"""Compares the names of chart values, and of the JSON fields of the HTTP API and the commands."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

from .change import Change, missing
from .tools import ROOT

CHART_SCHEMA = "deploy/kubernetes/leasehold/values.schema.json"
OPENAPI = "crates/frontend/src/http/v1/openapi.json"
# The parts of a path in a schema that users do not write.
KEYWORDS = re.compile(r"^/components/\w+|/content/.*?/schema|/(?:oneOf|anyOf|allOf|not|items|additionalProperties)(?=/)")
# The crates that define the output of `-o json`, here or in the release.
OUTPUT_CRATES = ("json", "commands", "command-io", "command-connection", "connection", "bench", "chaos", "redis-copy")
# rustfmt indents the closing brace like the attribute.
SERIALIZED_TYPE = re.compile(
    r"^( *)#\[derive\([^)]*\bSerialize\b[^{;]*?(?:struct|enum) (\w+)[^{;]*\{\n(.*?)^\1\}", re.MULTILINE | re.DOTALL
)
FIELD = re.compile(r"((?:#\[[^\]]*\]\s*)*)(?:pub\S* )?(?:r#)?(\w+): (\w*)")


def schema_names(value: object, path: str = "") -> Iterator[str]:
    """Yields the path of each property and enum value. The order of alternatives does not matter."""
    if isinstance(value, list):
        for element in value:
            yield from schema_names(element, path)
    elif isinstance(value, dict):
        yield from (f"{path}/{name}" for name in [*value.get("properties", []), *value.get("enum", [])])
        for key, element in value.items():
            yield from schema_names(element, path if key == "properties" else f"{path}/{key}")


def compare_schema(file: str, released: Path) -> list[Change]:
    old, new = (set(schema_names(json.loads((checkout / file).read_text()))) for checkout in (released, ROOT))
    return missing(old, new, lambda path: KEYWORDS.sub("", path).strip("/").replace("/", "."))


def serialized_names(body: str, bodies: dict[str, str]) -> Iterator[str]:
    """A flattened field stands for the fields of its type, which `bodies` has by name."""
    for attributes, name, type_name in FIELD.findall(re.sub(r"//.*", "", body)):
        if re.search(r"\bflatten\b", attributes):
            yield from serialized_names(bodies.get(type_name, ""), bodies)
        elif not re.search(r"\b(skip|skip_serializing)\b", attributes):
            yield from re.findall(r'rename = "(.*?)"', attributes) or [name]


def output_objects(checkout: Path) -> Iterator[set[str]]:
    """Yields the field names of each type that derives `Serialize`, and of each `json!` object."""
    types = []
    for crate in OUTPUT_CRATES:
        for file in sorted(checkout.glob(f"crates/{crate}/src/**/*.rs")):
            code = "" if file.stem == "tests" else file.read_text().partition("#[cfg(test)]\nmod tests {")[0]
            types += [(name, body) for _, name, body in SERIALIZED_TYPE.findall(code)]
            yield from (set(re.findall(r'"(\w+)":', body)) for body in re.findall(r"json!\(\{(.*?)\}\)", code, re.DOTALL))
    yield from (set(serialized_names(body, dict(types))) for _, body in types)


def compare_output(released: Path) -> list[Change]:
    """The types are private, and may be renamed or moved. An object therefore counts as kept if any has all its fields."""
    old, new = ({frozenset(names) for names in output_objects(checkout)} for checkout in (released, ROOT))
    if not old:
        raise RuntimeError("the release has no JSON output, so nothing was compared")
    changes = []
    for names in old:
        # The object that is most like the released one shows which fields were lost.
        closest = min(new, key=lambda current: (len(names - current), len(current), sorted(current)))
        changes += [Change(name, f"removed: {name}, from the object with {', '.join(sorted(names))}") for name in names - closest]
    return sorted(changes)
