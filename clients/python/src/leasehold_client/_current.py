"""Gives a decorated function the lock that its call runs under."""

from contextvars import ContextVar

from ._arguments import Name, normalize_name
from .errors import LeaseholdError

# These modules import this one. Only annotations use the names, but `inspect.signature` evaluates those.
lazy from ._async import AsyncLock
lazy from ._sync import Lock


class DecoratedCall:
    """One call of a decorated function. `lock` is cleared when it returns, because copies of its context can outlive it."""

    def __init__(self, lock: Lock | AsyncLock) -> None:
        self.lock: Lock | AsyncLock | None = lock

    def __enter__(self) -> None:
        context_calls.set((self, *(outer for outer in context_calls.get() if outer.lock)))

    def __exit__(self, *_: object) -> None:
        self.lock = None  # Resetting the variable would fail for a coroutine that is closed in another context.


# Innermost first.
context_calls: ContextVar[tuple[DecoratedCall, ...]] = ContextVar("leasehold_decorated_calls", default=())


def current_lock(name: Name) -> Lock | AsyncLock:
    """Returns the lock `name` that a decorator holds for the current call, as `with ... as lock` would.

    Use it for the fencing token, the slot and `check`. If the decorator names several locks, use `tokens[name]`. After a loss, the call
    still gets its own lock and token, never those of a later holder.

    It works in the decorated function, in the functions that it calls, and in tasks that inherit its `contextvars` context, until the
    decorated function returns. Elsewhere it raises LeaseholdError. Pass the lock to other threads as an argument.
    """
    name = normalize_name(name)
    for call in context_calls.get():
        if (lock := call.lock) and name in lock.tokens:
            return lock
    raise LeaseholdError(f"no decorator holds the lock {name!r} for this call: use `with ... as lock`, or pass the lock as an argument")
