"""Calls the `on_lock` hook."""

from collections.abc import Sequence

from .._report import Hook, LockReport, Outcome
from .engine import Engine
from .state_machine import HELD, LOST, REFUSED, RELEASED, WAITING, StateMachine

_OUTCOMES_WITHOUT_GRANT: dict[str, Outcome] = {REFUSED: "busy", RELEASED: "cancelled"}


class Reporter:
    """Derives the reports of one hold from its state."""

    def __init__(self, engine: Engine, hook: Hook, names: Sequence[str], started_at: float) -> None:
        self._callbacks, self._hook, self._names = engine.callbacks, hook, tuple(names)
        self._started_at = started_at
        self._settled_at: float | None = None
        self._hold_time: float | None = None
        self._is_finished = False

    def update(self, machine: StateMachine, now: float) -> None:
        state = machine.state
        if state == WAITING or self._is_finished:
            return
        if self._settled_at is None:
            self._settled_at, self._is_finished = now, not machine.tokens
            self._submit("acquired" if machine.tokens else _OUTCOMES_WITHOUT_GRANT.get(state, "failed"))
        if machine.tokens and state != HELD:
            if self._hold_time is None:
                self._hold_time = (now - self._settled_at) / 1000
            # The response to a release may still reveal a loss.
            self._is_finished = state == LOST or machine.is_done
            if state == LOST:
                self._submit("lost", machine.reason)
            elif machine.is_done:
                self._submit("released")

    def _submit(self, outcome: Outcome, loss_reason: str | None = None) -> None:
        assert self._settled_at is not None
        report = LockReport(self._names, outcome, (self._settled_at - self._started_at) / 1000, self._hold_time, loss_reason)
        self._callbacks.submit(self._hook, report)
