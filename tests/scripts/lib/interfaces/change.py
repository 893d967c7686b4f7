"""What every comparison reports."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple


class Change(NamedTuple):
    """An incompatible change."""

    # As a user writes it, after whatever contains it: `LockRequest.acquireAsync`, `leasehold lock --ttl`.
    item: str
    description: str


def words(item: str) -> tuple[str, ...]:
    """Splits an item into its names, whichever punctuation its language puts between them."""
    return tuple(re.findall(r"[\w-]+", item))


def missing(released: set[str], current: set[str], item_of: Callable[[str], str]) -> list[Change]:
    """Compares two listings. The members of a removed item are left out, so that one row of the changelog covers it."""
    if not released:
        raise RuntimeError("the listing of the release is empty, so nothing was compared")
    changes = [Change(item_of(line), f"removed or changed: {line}") for line in sorted(released - current)]
    removed = {words(change.item) for change in changes} - {words(item_of(line)) for line in current}

    def is_member_of_removed(names: tuple[str, ...]) -> bool:
        return any(names[:length] in removed for length in range(1, len(names)))

    return [change for change in changes if not is_member_of_removed(words(change.item))]


def without_canary(changes: list[Change]) -> list[Change]:
    """Each comparison by a tool adds an item named "canary" to the release, so that an empty report proves something."""
    others = [change for change in changes if "canary" not in change.item.lower()]
    if others == changes:
        raise RuntimeError(f"the tool missed the removal of the canary, so its report is not trusted: {changes}")
    return others
