"""Shows on a small example that each of our own comparisons can fail. Those by other tools have a canary instead."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

from . import fields, manual, rust, typescript

SCHEMA = '{"properties": {"kept": {"properties": {"before": {}}}}}'
PAGE = "<!-- generated: x -->\n| `--kept`, `--before` | Text |\n<!-- end -->"
# The module, the files of a release, and the number of changes to report when `before` is renamed in them.
EXAMPLES = {
    "chart": (fields, {fields.CHART_SCHEMA: SCHEMA}, 1),
    "http": (fields, {fields.OPENAPI: SCHEMA}, 1),
    "output": (
        fields,
        {
            "crates/json/src/plain.rs": "#[derive(Serialize)]\nstruct A {\n a: u8,\n pub before: u8,\n}",
            "crates/json/src/renamed.rs": '#[derive(Serialize)]\nstruct B {\n #[serde(rename = "before")]\n b: u8,\n}',
            "crates/json/src/kept.rs": '#[derive(Serialize)]\nstruct C {\n #[serde(rename = "kept")]\n before: u8,\n}',
            "crates/commands/src/lib.rs": 'json!({"d": 1, "before": 2})',
        },
        3,
    ),
    "manual": (manual, {f"docs/reference/{name}.md": PAGE for name in ("cli", "settings", "metrics", "limits")}, 4),
    "rust": (
        rust,
        {
            # The type is removed, and the signature of `changed` differs.
            "crates/client/src/lib.rs": "pub type before = u8; pub fn changed(_: before) {} pub fn kept(before: u8) {}",
            "crates/proto/src/lib.rs": "",
        },
        2,
    ),
    "typescript": (
        typescript,
        {
            "clients/typescript/tsconfig.json": '{"compilerOptions": {"declaration": true, "types": []}}',
            "clients/typescript/index.ts": 'export { Lock } from "./lock";',
            "clients/typescript/lock.ts": "export class Lock { kept(before: string): void {} before(): void {} }",
        },
        1,
    ),
}


def require_detection(name: str, compare: Callable[[Path], list[str]]) -> None:
    module, files, expected = EXAMPLES[name]
    with tempfile.TemporaryDirectory() as directory:
        for version in "before", "after":
            for file, text in files.items():
                path = Path(directory, version, file)
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text.replace("before", version))
        no_dependencies = patch.object(rust, "dependency_flags", return_value=dict.fromkeys(rust.CRATES, []))
        with patch.object(module, "ROOT", Path(directory, "after")), no_dependencies:
            changes = compare(Path(directory, "before"))
    if len(changes) != expected:
        raise RuntimeError(f"the comparison {name!r} must report {expected} changes in its example, but reported {changes}")
