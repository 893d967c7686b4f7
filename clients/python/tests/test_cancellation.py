"""In asyncio, a loss cancels the block, and `to_thread` keeps the lock under any cancellation."""

import asyncio
import contextlib
import contextvars
import gc
import sys
import threading
import unittest
from collections.abc import AsyncGenerator, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import dev_node
from leasehold_client import AsyncLock, AsyncLocks, LeaseholdError, LockLost, Locks, current_lock
from leasehold_client.testing import AsyncFakeLocks
from support import TIMEOUT_S, run_program, wait_until

ONLY_THREAD_PROGRAM = """
import asyncio, sys
from leasehold_client import AsyncLocks, LockLost

async def main():
    locks = AsyncLocks(sys.argv[1], ttl=600)
    try:
        async with locks.lock(sys.argv[2], max_hold=0.05):
            await asyncio.Event().wait()
    except LockLost:
        print(await locks.lock(sys.argv[2], timeout=30).acquire())

asyncio.run(main())
"""


async def hang() -> None:
    """Waits for a cancellation."""
    await asyncio.sleep(TIMEOUT_S)
    raise AssertionError("the task was not cancelled")


async def run_pending_callbacks() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


def this_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    assert task
    return task


class FakeTest(unittest.IsolatedAsyncioTestCase):
    """The program has a second thread."""

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)  # Debug mode would warn about a blocked loop.
        self.locks = AsyncFakeLocks(ttl=600)
        await asyncio.to_thread(int)

    async def asyncTearDown(self) -> None:
        await run_pending_callbacks()  # Raises if a cancellation has outlived its block.

    async def is_free(self, name: str = "a") -> bool:
        """A release that is on its way takes effect before the try-lock."""
        lock = self.locks.lock(name, timeout=0)
        is_acquired = await lock.acquire()
        await lock.release()
        return is_acquired

    async def lose_and_hang(self, name: str = "a") -> None:
        self.locks.lose(name)
        await hang()


class LossTest(FakeTest):
    async def test_force_release_cancels_the_block_at_its_first_await(self) -> None:
        with self.assertRaises(LockLost) as caught:
            async with self.locks.lock("a"):
                self.locks.lose("a", note="stuck")
                await asyncio.sleep(0)
                self.fail("the block went on")
        self.assertEqual((caught.exception.reason, caught.exception.note, this_task().cancelling()), ("forced", "stuck", 0))
        self.assertIsInstance(caught.exception.__cause__, asyncio.CancelledError)

    async def test_loss_cancels_a_decorated_coroutine(self) -> None:
        with self.assertRaises(LockLost):
            await self.locks.lock("a")(self.lose_and_hang)()

    async def test_loss_before_the_block_begins_cancels_it(self) -> None:
        async def block() -> None:
            async with lock:
                await hang()

        self.locks.make_busy("a")
        lock = self.locks.lock("a")
        task = asyncio.create_task(block())
        await run_pending_callbacks()
        self.locks.make_free("a")
        wait_until(lambda: lock.left)  # Blocks the event loop, so the task has not resumed yet.
        self.locks.lose("a")
        with self.assertRaises(LockLost):
            await task

    async def test_cancelled_block_keeps_its_lock_until_it_is_released(self) -> None:
        with self.assertRaisesRegex(LockLost, "maximum hold"):
            async with self.locks.lock("a", max_hold=0.05) as lock:
                await hang()
        self.assertFalse(await self.is_free())
        with self.assertRaisesRegex(LockLost, "maximum hold"):
            await lock.release()
        self.assertTrue(await self.is_free())

    async def test_block_that_swallows_the_cancellation_is_cancelled_once_and_releases(self) -> None:
        with self.assertRaisesRegex(LockLost, "maximum hold"):
            async with self.locks.lock("a", max_hold=0.05):
                with contextlib.suppress(asyncio.CancelledError):
                    await hang()
                await run_pending_callbacks()
        self.assertEqual(this_task().cancelling(), 0)
        self.assertTrue(await self.is_free())

    async def test_failed_cleanup_keeps_its_error_and_the_locks(self) -> None:
        with self.assertRaises(ValueError) as caught:
            async with self.locks.lock("outer"), self.locks.lock("a", max_hold=0.05):
                try:
                    await hang()
                finally:
                    raise ValueError
        self.assertIsInstance(caught.exception.__context__, LockLost)
        self.assertEqual((await self.is_free("outer"), await self.is_free()), (False, False))

    async def test_loss_as_the_block_ends_cancels_nothing(self) -> None:
        with self.assertRaises(LockLost):
            async with self.locks.lock("a"):
                self.locks.lose("a")

    async def test_block_that_has_released_its_lock_is_not_cancelled(self) -> None:
        async with self.locks.lock("a", at_least=600) as lock:
            lock.release_in_background()
            self.locks.lose("a")
            await run_pending_callbacks()

    async def test_lock_from_acquire_cancels_nothing(self) -> None:
        lock = self.locks.lock("a")
        await lock.acquire()
        self.locks.lose("a")
        await run_pending_callbacks()
        self.assertRaises(LockLost, lock.check)

    async def test_setting_lost_neither_cancels_nor_hides_a_loss(self) -> None:
        with self.assertRaisesRegex(LockLost, "force-released"):
            async with self.locks.lock("a") as lock:
                lock.lost.set()
                await run_pending_callbacks()
                await self.lose_and_hang()

    async def test_simultaneous_cancellation_from_outside_takes_precedence(self) -> None:
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(None) as timeout, self.locks.lock("a"):
                timeout.reschedule(0)
                await self.lose_and_hang()
        self.assertEqual(this_task().cancelling(), 0)

    async def test_loss_passes_through_an_inner_timeout(self) -> None:
        with self.assertRaises(LockLost):
            async with self.locks.lock("a"), asyncio.timeout(0):
                await self.lose_and_hang()

    async def test_block_in_the_cleanup_of_a_cancelled_task_raises_lock_lost(self) -> None:
        this_task().cancel()
        try:
            await hang()
        except asyncio.CancelledError:
            with self.assertRaises(LockLost):
                await self.locks.lock("a")(self.lose_and_hang)()
        self.assertEqual(this_task().uncancel(), 0)

    async def test_loss_of_one_nested_lock_keeps_the_other(self) -> None:
        for lost, kept in ("outer", "inner"), ("inner", "outer"):
            self.locks = AsyncFakeLocks()
            with self.assertRaisesRegex(LockLost, f"lost {lost}"):
                async with self.locks.lock("outer"), self.locks.lock("inner"):
                    await self.lose_and_hang(lost)
            self.assertFalse(await self.is_free(kept))

    async def test_loss_of_both_nested_locks_raises_that_of_the_outer_one(self) -> None:
        with self.assertRaisesRegex(LockLost, "lost outer"):
            async with self.locks.lock("outer"), self.locks.lock("inner"):
                self.locks.lose("inner")
                await self.lose_and_hang("outer")

    async def test_outer_block_that_catches_the_loss_goes_on_and_releases(self) -> None:
        async with self.locks.lock("outer"):
            with self.assertRaises(LockLost):
                await self.locks.lock("a")(self.lose_and_hang)()
            await run_pending_callbacks()
        self.assertTrue(await self.is_free("outer"))

    async def test_reentrant_blocks_share_one_cancellation(self) -> None:
        for is_same_object in False, True:
            outer = self.locks.lock("a", reentrant=True)
            with self.assertRaises(LockLost):
                async with outer, outer if is_same_object else self.locks.lock("a", reentrant=True):
                    try:
                        await self.lose_and_hang()
                    finally:
                        count = this_task().cancelling()
            self.assertEqual((count, this_task().cancelling()), (1, 0))

    async def test_loss_cancels_a_task_group_whose_tasks_keep_their_locks(self) -> None:
        with self.assertRaisesRegex(LockLost, "lost a"):
            async with self.locks.lock("a"), asyncio.TaskGroup() as group:
                child = group.create_task(self.locks.lock("child")(self.lose_and_hang)())
        self.assertTrue(child.cancelled())
        self.assertFalse(await self.is_free("child"))

    async def test_loss_in_a_task_fails_its_group(self) -> None:
        with self.assertRaises(ExceptionGroup) as caught:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.locks.lock("a")(self.lose_and_hang)())
        self.assertEqual(list(map(type, caught.exception.exceptions)), [LockLost])

    async def test_failed_checks_in_a_task_group_end_the_block_with_lock_lost(self) -> None:
        async def check(lock: AsyncLock) -> None:
            self.locks.lose("a")
            lock.check()

        with self.assertRaisesRegex(LockLost, "lost a: force-released"):
            async with self.locks.lock("outer"), self.locks.lock("a") as lock, asyncio.TaskGroup(), asyncio.TaskGroup() as group:
                group.create_task(check(lock))
        self.assertEqual((this_task().cancelling(), await self.is_free("outer")), (0, False))

    async def test_group_with_another_error_or_the_loss_of_another_lock_stays_a_group(self) -> None:
        async def fail(error: Exception) -> None:
            raise error

        other = self.locks.lock("a")
        await other.acquire()
        self.locks.lose("a")
        with self.assertRaises(LockLost) as other_loss:
            other.check()
        for error in ValueError(), other_loss.exception:
            with self.assertRaises(ExceptionGroup) as caught:
                async with self.locks.lock("a") as lock, asyncio.TaskGroup() as group:
                    group.create_task(fail(error), eager_start=True)
                    self.locks.lose("a")
                    lock.check()
            self.assertEqual(len(caught.exception.exceptions), 2)

    async def test_lock_objects_can_be_entered_again_after_a_loss(self) -> None:
        for reentrant in False, True:
            outer, lock = (self.locks.lock(f"{name}/{reentrant}", ttl=3, reentrant=reentrant) for name in ("outer", "a"))
            with self.assertRaises(LockLost):
                async with outer, lock:
                    await self.lose_and_hang(str(lock))
            self.assertFalse(await self.is_free(str(outer)))
            async with outer, lock:
                outer.check()
                lock.check()

    async def test_task_of_a_cancelled_block_can_acquire_the_object_itself(self) -> None:
        async def campaign() -> None:
            await has_ended.wait()
            await lock.acquire()
            lock.check()

        has_ended = asyncio.Event()
        with self.assertRaises(LockLost):
            async with self.locks.lock("a") as lock:
                task = asyncio.create_task(campaign())
                await self.lose_and_hang()
        has_ended.set()
        await task
        lock.check()

    async def test_exit_stack_is_cancelled_like_a_block(self) -> None:
        with self.assertRaises(LockLost):
            async with contextlib.AsyncExitStack() as stack:
                await stack.enter_async_context(self.locks.lock("a"))
                await self.lose_and_hang()

    async def test_block_that_a_finished_task_has_entered_reports_the_loss_at_its_end(self) -> None:
        with self.assertRaises(LockLost):
            async with contextlib.AsyncExitStack() as stack:
                entering = asyncio.create_task(stack.enter_async_context(self.locks.lock("a")))
                await entering
                self.locks.lose("a")
                await run_pending_callbacks()

    async def test_exit_in_another_task_keeps_the_cancellation_of_that_task(self) -> None:
        async def leave(stack: contextlib.AsyncExitStack) -> None:
            async with stack:
                this_task().cancel()
                await hang()

        stack = contextlib.AsyncExitStack()
        await stack.enter_async_context(self.locks.lock("a"))
        with self.assertRaises(asyncio.CancelledError):
            await self.lose_and_hang()
        leaving = asyncio.create_task(leave(stack))
        await asyncio.wait([leaving])
        self.assertEqual((leaving.cancelled(), this_task().cancelling()), (True, 0))

    async def test_loss_in_a_generator_stops_its_consumer(self) -> None:
        async def rows() -> AsyncGenerator[None]:
            async with self.locks.lock("a", max_hold=0.05):
                yield

        with self.assertRaisesRegex(LockLost, "maximum hold"):
            async with contextlib.aclosing(rows()) as generator:
                async for _ in generator:
                    await hang()
        self.assertEqual(this_task().cancelling(), 0)
        self.assertFalse(await self.is_free())

    async def test_wait_for_lost_returns_before_the_block_is_cancelled(self) -> None:
        """The block may still have to stop its other tasks."""

        async def first_completed(wait: Coroutine[Any, Any, bool]) -> None:
            await asyncio.wait([asyncio.create_task(wait)])

        loop = asyncio.get_running_loop()
        for form in lambda wait: wait, lambda wait: asyncio.wait_for(wait, TIMEOUT_S), asyncio.gather, first_completed:
            has_resumed = False
            with self.subTest(form), self.assertRaises(LockLost):
                async with self.locks.lock("a") as lock:
                    loop.call_soon(lambda: loop.call_soon(self.locks.lose, "a"))  # After the waiting task has started.
                    await form(lock.lost.wait())
                    has_resumed = True
                    await hang()
            self.assertTrue(has_resumed, form)

    async def test_wait_for_lost_after_the_loss_returns_at_once(self) -> None:
        with self.assertRaises(ValueError):
            async with self.locks.lock("a") as lock:
                self.locks.lose("a")
                await lock.lost.wait()
                raise ValueError

    async def test_abandoned_task_is_collected_and_releases_its_lock(self) -> None:
        async def work() -> None:
            async with self.locks.lock("a") as lock:
                entered.set()
                try:
                    await asyncio.Event().wait()
                finally:
                    lock.release_in_background()

        entered = asyncio.Event()
        task = asyncio.create_task(work())
        await entered.wait()
        await run_pending_callbacks()
        with self.assertLogs("asyncio"):
            del task  # Not earlier, or an automatic collection could log before this block.
            gc.collect()
        self.assertTrue(await self.is_free())


class ToThreadTest(FakeTest):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.has_started, self.may_return = threading.Event(), threading.Event()
        self.addCleanup(self.may_return.set)

    def work(self) -> None:
        self.has_started.set()
        self.may_return.wait(TIMEOUT_S)

    async def start(self, block: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(block)
        await asyncio.to_thread(self.has_started.wait, TIMEOUT_S)
        return task

    async def cancel_repeatedly(self, task: asyncio.Task[None]) -> None:
        for _ in range(3):
            task.cancel()
            await run_pending_callbacks()

    async def test_passes_arguments_context_result_and_exception(self) -> None:
        variable: contextvars.ContextVar[int] = contextvars.ContextVar("variable")
        variable.set(1)
        async with self.locks.lock("a") as lock:
            self.assertEqual(await lock.to_thread(lambda first, function: (variable.get(), first, function), 2, function=3), (1, 2, 3))
            self.assertNotEqual(await lock.to_thread(threading.get_ident), threading.get_ident())
            with self.assertRaises(ValueError):
                await lock.to_thread(int, "one")

    async def test_function_does_not_start_without_the_lock(self) -> None:
        lock = self.locks.lock("a")
        with self.assertRaisesRegex(LeaseholdError, "has not been acquired"):
            await lock.to_thread(self.work)
        async with lock:
            pass
        with self.assertRaisesRegex(LockLost, "already released"):
            await lock.to_thread(self.work)
        self.assertFalse(self.has_started.is_set())

    async def test_repeated_cancellation_keeps_all_locks_until_the_function_returns(self) -> None:
        @self.locks.lock("outer")
        @self.locks.lock("a")
        async def block() -> None:
            lock = current_lock("a")
            assert isinstance(lock, AsyncLock)
            await lock.to_thread(self.work)

        task = await self.start(block())
        await self.cancel_repeatedly(task)
        self.assertEqual((task.done(), await self.is_free("outer"), await self.is_free()), (False, False, False))
        self.may_return.set()
        await asyncio.wait([task])
        self.assertEqual((task.cancelled(), await self.is_free("outer"), await self.is_free()), (True, True, True))

    async def test_timeout_is_raised_after_the_function_and_has_its_error(self) -> None:
        def fail() -> None:
            self.work()
            raise ValueError

        async def block() -> None:
            async with self.locks.lock("a") as lock, timeout:
                await lock.to_thread(fail)

        timeout = asyncio.timeout(None)
        task = await self.start(block())
        timeout.reschedule(0)
        await run_pending_callbacks()
        self.assertFalse(task.done())
        self.may_return.set()
        with self.assertRaises(TimeoutError) as caught:
            await task
        self.assertIsInstance(caught.exception.__cause__ and caught.exception.__cause__.__cause__, ValueError)

    async def test_loss_is_raised_after_the_function(self) -> None:
        async def block() -> None:
            async with self.locks.lock("a") as lock:
                await lock.to_thread(self.work)

        task = await self.start(block())
        self.locks.lose("a")
        await run_pending_callbacks()
        self.assertEqual((task.done(), task.cancelling()), (False, 1))
        self.may_return.set()
        with self.assertRaises(LockLost):
            await task

    async def test_ordinary_cancellation_reports_no_loss(self) -> None:
        async with self.locks.lock("a") as lock:
            task = await self.start(lock.to_thread(self.work))
            await self.cancel_repeatedly(task)
            lock.check()
            self.assertFalse(lock.lost.is_set())
            self.may_return.set()

    async def test_thread_of_a_cancelled_block_never_sees_the_next_grant(self) -> None:
        def work() -> None:
            self.work()
            self.assertEqual((lock.token, lock.left, lock.lost.is_set()), (first_token, 0, True))
            self.assertRaisesRegex(LockLost, "force-released", lock.check)

        with self.assertRaises(LockLost):
            async with self.locks.lock("a") as lock:
                first_token = lock.token
                task = await self.start(asyncio.to_thread(work))
                await self.lose_and_hang()
        async with lock:
            self.assertGreater(await asyncio.to_thread(lambda: lock.token), first_token)
            self.may_return.set()
            await task

    async def test_end_of_the_block_waits_for_a_function_in_another_task(self) -> None:
        lock = self.locks.lock("a")

        async def block() -> None:
            async with lock:
                await asyncio.gather(lock.to_thread(self.work), hang())

        task = await self.start(block())
        task.cancel()
        await run_pending_callbacks()
        lock.check()
        self.assertFalse(task.done())
        await self.cancel_repeatedly(task)
        self.assertEqual((task.done(), await self.is_free()), (True, False))
        self.may_return.set()
        self.assertTrue(await self.locks.lock("a", timeout=TIMEOUT_S).acquire())

    async def test_background_release_waits_for_the_function(self) -> None:
        lock = self.locks.lock("a")
        await lock.acquire()
        task = await self.start(lock.to_thread(self.work))
        lock.release_in_background()
        self.assertFalse(await self.is_free())
        self.may_return.set()
        await task
        self.assertTrue(await self.is_free())

    async def test_interrupted_block_is_renewed_until_the_function_returns(self) -> None:
        with self.assertRaises(KeyboardInterrupt):
            async with self.locks.lock("a", ttl=3) as lock:
                task = await self.start(lock.to_thread(self.work))
                raise KeyboardInterrupt
        successor = self.locks.lock("a", timeout=6)
        self.assertFalse(await successor.acquire())
        self.may_return.set()
        await task
        self.assertTrue(await self.locks.lock("a", timeout=TIMEOUT_S).acquire())

    async def test_cancellation_skips_a_function_that_has_not_started(self) -> None:
        pool = ThreadPoolExecutor(1)
        asyncio.get_running_loop().set_default_executor(pool)
        pool.submit(self.may_return.wait, TIMEOUT_S)
        async with self.locks.lock("a") as lock:
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(lock.to_thread(self.work), 0.01)
            self.may_return.set()
            await lock.to_thread(int)
        self.assertFalse(self.has_started.is_set())


class RealNodeTest(unittest.TestCase):
    def setUp(self) -> None:
        self.address, self.name = dev_node.address(), self.id()

    def test_cancelled_block_releases_if_no_other_thread_runs(self) -> None:
        self.assertEqual(run_program(ONLY_THREAD_PROGRAM, self.address, self.name).stdout, "True\n")

    def test_expiry_cancels_the_block_and_remains_the_reason(self) -> None:
        async def main() -> None:
            await asyncio.to_thread(int)
            with self.assertRaisesRegex(LockLost, "not renewed in time"):
                async with AsyncLocks(self.address).lock(self.name, ttl=3) as lock:
                    with contextlib.ExitStack() as stack:  # Keeps the GIL, which stops the renewals.
                        stack.callback(sys.setswitchinterval, sys.getswitchinterval())
                        sys.setswitchinterval(TIMEOUT_S)
                        while lock.left:
                            pass
                    await hang()
            self.assertRaisesRegex(LockLost, "not renewed in time", lock.check)

        asyncio.run(main())

    def test_end_of_the_event_loop_keeps_renewing_for_the_function(self) -> None:
        async def block() -> None:
            async with AsyncLocks(self.address).lock(self.name, ttl=3) as lock:
                await lock.to_thread(work, lock)

        def work(lock: AsyncLock) -> None:
            steps.append("started")
            wait_until(lock.lost.is_set)
            steps.append("free" if Locks(self.address).lock(self.name, timeout=6).acquire() else "held")

        async def main() -> None:
            asyncio.create_task(block())
            await asyncio.to_thread(wait_until, lambda: steps)

        steps: list[str] = []
        asyncio.run(main())
        self.assertEqual(steps, ["started", "held"])
