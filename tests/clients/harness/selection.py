"""Decides in which languages a scenario runs, so that a run need not repeat every scenario for clients that have not changed."""

import hashlib
import json
import subprocess
from collections.abc import Collection, Sequence
from pathlib import Path

from .build import DRIVERS, ROOT
from .trial import Scenario

SUITE_SOURCES = ("tests/clients/harness", "tests/clients/scenarios")
RUST_SOURCES = ("crates/client/src", "crates/platform/src", "crates/proto/src", "Cargo.lock", "tests/system/src/bin")
# A scenario that no changed client supports runs in the first of these that does. Go is the model for the other clients.
PREFERRED_LANGUAGES = ("go", "rust", "python", "asyncio", "typescript", "java", "mixed")


def select_languages(scenario: Scenario, available: Collection[str], changed: Collection[str]) -> list[str]:
    """The contract runs in every language. Any other scenario runs in the changed ones, and always in at least one."""
    supported = [language for language in PREFERRED_LANGUAGES if language in scenario.languages and language in available]
    if scenario.is_contract:
        return supported
    return [language for language in supported if language in changed] or supported[:1]


class PassRecord:
    """For each language, a hash of the sources with which it last passed all its scenarios. A language without one has changed."""

    def __init__(self, file: Path, languages: Sequence[str], checkout: Path = ROOT) -> None:
        self._file = file
        self._passed: dict[str, str] = json.loads(file.read_text()) if file.exists() else {}
        # Hashed before the run, so that an edit during it does not count as tested.
        self._current = {language: _hash_sources(checkout, language) for language in languages}

    def changed_languages(self) -> list[str]:
        return [language for language, sources in self._current.items() if self._passed.get(language) != sources]

    def save(self, passed_languages: Sequence[str]) -> None:
        self._passed |= {language: self._current[language] for language in passed_languages}
        unfinished = self._file.with_suffix(".new")
        unfinished.write_text(json.dumps(self._passed))
        unfinished.replace(self._file)


def _hash_sources(checkout: Path, language: str) -> str:
    directory = "python" if language == "asyncio" else language
    sources = RUST_SOURCES if language == "rust" else (f"clients/{directory}", f"{DRIVERS}/{directory}")
    list_files = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *sources, *SUITE_SOURCES]
    digest = hashlib.sha256()
    for name in sorted(subprocess.check_output(list_files, cwd=checkout, text=True).split("\0")):
        # Git also lists a file whose deletion is not staged.
        if (checkout / name).is_file():
            digest.update(name.encode())
            digest.update(hashlib.sha256((checkout / name).read_bytes()).digest())
    return digest.hexdigest()
