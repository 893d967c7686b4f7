"""Watches: iterators over the items that a coroutine on the engine thread publishes."""

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from ._common.async_wait import wait_until_set
from ._common.latch import Latch
from ._hold.engine import Engine, exit_error
from ._hold.job import Job
from .errors import LeaseholdError

type Publish[T] = Callable[[Sequence[T]], Awaitable[None]]

# With this many unread items, polling pauses until the application has read them.
UNREAD_MAX = 10_000


class Feed[T]:
    """The buffer between the polling coroutine and a watch. It has no reference to the watch, which can therefore close it in `__del__`."""

    def __init__(self, engine: Engine, produce: Callable[[Publish[T]], Awaitable[None]]) -> None:
        self.started = Latch()
        """Set once `produce` has first published or has failed, or the feed is closed."""
        self._engine, self._produce = engine, produce
        self._items: deque[T] = deque()
        self._changed, self._drained = Latch(), Latch()
        self._error: Exception | None = None
        self._is_closed = False
        self._job = Job(engine, self._run)
        engine.stopped.add_callback(self._wake)

    def take(self) -> tuple[T] | Latch | None:
        """Returns the next item, or a latch to wait for before the next call, or None once the feed is closed."""
        changed = self._changed  # Read first, so that it covers every change that the checks below miss.
        if self._is_closed:
            return None
        if self._engine.is_inherited:
            raise LeaseholdError("cannot read the watch: it belongs to the parent of this forked process; start a new one")
        with suppress(IndexError):
            return (self._items.popleft(),)
        self.raise_if_failed()
        self._drained.set()
        return changed

    def raise_if_failed(self) -> None:
        if self._error and not self._items:
            raise self._error
        if self._engine.stopped.is_set:
            raise exit_error()

    def close(self) -> None:
        self._is_closed = True
        self._job.cancel()
        self._engine.stopped.remove_callback(self._wake)
        if not self._engine.is_inherited:
            self._wake()

    def _wake(self, _cause: object = None) -> None:
        self.started.set()
        self._changed.set()

    async def _run(self) -> None:
        try:
            await self._produce(self._publish)
        except Exception as error:
            self._error = error
            self._wake()

    async def _publish(self, items: Sequence[T]) -> None:
        self._drained = Latch()
        self._items.extend(items)
        self.started.set()
        if items:
            changed, self._changed = self._changed, Latch()
            changed.set()
        if len(self._items) >= UNREAD_MAX:
            await wait_until_set(self._drained)


class BaseWatch[T]:
    def __init__(self, feed: Feed[T]) -> None:
        self._feed = feed

    def close(self) -> None:
        """Ends the iteration immediately. Any thread or task may call it."""
        self._feed.close()

    def __del__(self) -> None:
        self.close()


class Watch[T](BaseWatch[T]):
    """A blocking iterator over changes. It covers every change after its creation, and retries through outages until it is closed."""

    def __init__(self, feed: Feed[T]) -> None:
        super().__init__(feed)
        feed.started.wait()
        feed.raise_if_failed()

    def next(self, timeout: float | None = None) -> T:
        """Returns the next item. Raises TimeoutError after `timeout` seconds, and StopIteration once the watch is closed."""
        while isinstance(result := self._feed.take(), Latch):
            if not result.wait(timeout):
                raise TimeoutError(f"no change within {timeout} s")
        if result is None:
            raise StopIteration
        return result[0]

    def __next__(self) -> T:
        return self.next()

    def __iter__(self) -> Watch[T]:
        return self

    def __enter__(self) -> Watch[T]:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()


class AsyncWatch[T](BaseWatch[T]):
    """The asyncio form of `Watch`. It covers every change after `async with` has entered it."""

    async def next(self, timeout: float | None = None) -> T:
        """Returns the next item. Raises TimeoutError after `timeout` seconds, and StopAsyncIteration once the watch is closed."""
        while isinstance(result := self._feed.take(), Latch):
            await wait_until_set(result, timeout)
            if not result.is_set:
                raise TimeoutError(f"no change within {timeout} s")
        if result is None:
            raise StopAsyncIteration
        return result[0]

    async def __anext__(self) -> T:
        return await self.next()

    def __aiter__(self) -> AsyncWatch[T]:
        return self

    async def __aenter__(self) -> AsyncWatch[T]:
        await wait_until_set(self._feed.started)
        self._feed.raise_if_failed()
        return self

    async def __aexit__(self, *_error: object) -> None:
        self.close()
