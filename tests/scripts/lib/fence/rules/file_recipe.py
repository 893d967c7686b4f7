"""The manual's fence for a file."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

from code_blocks import code_in, section
from zoo.chaos import ROOT

TOKEN = 1_886_099_344_976_000


def partial_write_rejects_no_later_holder() -> None:
    page = (ROOT / "docs/reference/fence.md").read_text()
    recipe: dict[str, Any] = {}
    exec(code_in(section(page, "A file"), "python")[0], recipe)
    with tempfile.TemporaryDirectory() as directory:
        record = Path(directory, "data.fence")

        def admits(token: int) -> bool:
            try:
                with recipe["fence"](Path(directory, "data"), token):
                    return True
            except RuntimeError:
                return False

        assert admits(TOKEN)
        before = record.read_bytes()
        assert admits(TOKEN + 1)
        after = record.read_bytes()
        # A full disk cuts a write short, and a power loss can leave zeros in place of the rest.
        for length in range(len(before), len(after)):
            for padding in (b"", bytes(len(after) - length)):
                record.write_bytes(after[:length] + padding)
                assert [admits(TOKEN + step) for step in (-1, 2, 3, 2)] == [False, True, True, False], record.read_bytes()
