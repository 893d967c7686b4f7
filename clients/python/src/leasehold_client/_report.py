"""Reports for the `on_lock` hook."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

Outcome = Literal["acquired", "busy", "cancelled", "failed", "released", "lost"]


@dataclass(frozen=True)
class LockReport:
    """The end of an acquire (`acquired`, `busy`, `cancelled`, `failed`) or of a held lock (`released`, `lost`)."""

    names: tuple[str, ...]
    outcome: Outcome
    wait_time: float
    """The duration of the acquire, in seconds."""
    hold_time: float | None = None
    """The seconds from the grant to the release or loss. None at the end of an acquire."""
    loss_reason: str | None = None
    """The `reason` of `LockLost`, if the outcome is `lost`."""

    @property
    def name(self) -> str:
        """The lock names, joined with commas."""
        return ",".join(self.names)


Hook = Callable[[LockReport], object]
