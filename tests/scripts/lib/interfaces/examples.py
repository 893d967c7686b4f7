"""A small release of each interface. Renaming `before` to `after` in its files breaks exactly the listed items."""

from __future__ import annotations

from types import ModuleType
from typing import NamedTuple

from . import ecosystems, fields, manual, rust, typescript


class Example(NamedTuple):
    module: ModuleType
    files: dict[str, str]
    items: set[str]


CHART = '{"properties": {"kept": {"properties": {"before": {"properties": {"member": {}}}, "mode": {"enum": ["before"]}}}}}'
OPENAPI = """{"components": {
    "schemas": {"Lock": {"properties": {"kept": {}, "before": {}}}},
    "responses": {"Hold": {"content": {"application/json": {"schema": {"oneOf": [{"properties": {"before": {}}}]}}}}}
}}"""
OPTIONS = "| `--kept`, `--before <FILE>` | Text |\n"
GENERATED = "<!-- generated: x -->\n{}<!-- end -->"
PROTO = """syntax = "proto3";
message Lock { string kept = 1; string before = 2; Kind_before kind = 3; }
message Kind_before {}
enum Mode { KEPT = 0; MODE_before = 1; }
service Locks { rpc before(Lock) returns (Lock); }
"""
GO = """package leasehold
type Lock struct{ Xbefore int }
func (*Lock) Mbefore() {}
type Tbefore struct{ Member int }
"""
JAVA = """package leasehold.client;
public class Lock {
    public int Xbefore;
    public void kept(int before) {}
    public void before() {}
    public void throwing() throws Ebefore {}
    static class Ebefore extends Exception {}
    public static class Tbefore { public void member() {} }
}
"""
PYTHON = """class Lock:
    def __init__(self, before): ...
    def kept(self): ...
    def before(self): ...
"""
RUST = """pub type before = u8;
pub fn changed(_: before) {}
pub fn kept(before: u8) {}
pub struct Tbefore { pub member: u8 }
pub struct Lock { pub before: u8 }
"""

EXAMPLES = {
    "chart": Example(fields, {fields.CHART_SCHEMA: CHART}, {"kept.before", "kept.mode.before"}),
    "go": Example(
        ecosystems,
        {"clients/go/go.mod": "module leasehold\ngo 1.21\n", "clients/go/lock.go": GO},
        {"Lock.Xbefore", "Lock.Mbefore", "Tbefore"},
    ),
    "http": Example(fields, {fields.OPENAPI: OPENAPI}, {"Lock.before", "Hold.before"}),
    "java": Example(
        ecosystems,
        {
            "clients/java/client/src/main/java/leasehold/client/Lock.java": JAVA,
            "clients/java/client/src/main/java/leasehold/client/internal/Hidden.java": (
                "package leasehold.client.internal; public class Hidden { public void before() {} }"
            ),
        },
        {"Lock.Xbefore", "Lock.before", "Lock.Tbefore", "Lock.throwing"},
    ),
    "manual": Example(
        manual,
        {
            "docs/reference/cli.md": GENERATED.format(f"## leasehold lock\n{OPTIONS}## leasehold before\n{OPTIONS}"),
            **{
                f"docs/reference/{name}.md": GENERATED.format(f"| `{name}_before` | Text |\n") for name in ("settings", "metrics", "limits")
            },
        },
        {"leasehold lock --before", "leasehold before", "settings_before", "metrics_before", "limits_before"},
    ),
    "output": Example(
        fields,
        {
            "crates/json/src/plain.rs": "#[derive(Serialize)]\nstruct A {\n a: u8,\n pub a_before: u8,\n}",
            "crates/json/src/renamed.rs": '#[derive(Serialize)]\nstruct B {\n #[serde(rename = "b_before")]\n b: u8,\n}',
            "crates/json/src/kept.rs": '#[derive(Serialize)]\nstruct C {\n #[serde(rename = "kept")]\n before: u8,\n}',
            "crates/commands/src/lib.rs": 'json!({"d": 1, "d_before": 2})',
        },
        {"a_before", "b_before", "d_before"},
    ),
    "proto": Example(
        ecosystems,
        {"proto/lock.proto": PROTO, "proto/leasehold/peer/peer.proto": 'syntax = "proto3"; message Peer { string before = 1; }'},
        {"Lock.before", "Lock.kind", "Kind_before", "Mode.MODE_before", "Locks.before"},
    ),
    "python": Example(
        ecosystems,
        {
            "clients/python/src/leasehold_client/__init__.py": 'from ._lock import Lock\n__all__ = ["Lock"]\n',
            "clients/python/src/leasehold_client/_lock.py": PYTHON,
        },
        {"Lock", "Lock.before"},
    ),
    "rust": Example(
        rust,
        {"crates/client/src/lib.rs": RUST, "crates/proto/src/lib.rs": ""},
        # A literal of `Lock` now needs another field.
        {"before", "changed", "Tbefore", "Lock", "Lock::before"},
    ),
    "typescript": Example(
        typescript,
        {
            "clients/typescript/tsconfig.json": '{"compilerOptions": {"declaration": true, "types": []}}',
            "clients/typescript/index.ts": 'export { Lock, Tbefore } from "./lock";',
            "clients/typescript/lock.ts": (
                "export class Lock { kept(before: string): void {} before(): void {} } export class Tbefore { member(): void {} }"
            ),
        },
        {"Lock.before", "Tbefore"},
    ),
}
