"""The rule for an exit, in the endings that only Python has. The client suite covers the others."""

import asyncio
import importlib.util
import os
import signal
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

import dev_node
from leasehold_client import AsyncLocks, LeaseholdError, LockLost, Locks
from support import TIMEOUT_S, run_program, wait_until

PRELUDE = """
import asyncio, atexit, gc, os, signal, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
late_handlers = []
atexit.register(lambda: [handler() for handler in late_handlers])
from leasehold_client import AsyncLocks, Locks
address, name = sys.argv[1:]
signal.signal(signal.SIGINT, signal.default_int_handler)

def start_idle_thread():
    threading.Thread(target=threading.Event().wait, daemon=True).start()
"""
SHORT_TTL_S = 3
# The signal must follow `submit`: a pool that is interrupted while it starts a thread blocks the exit forever.
POOL_PROGRAM = f"""
with Locks(address).lock(name, ttl={SHORT_TTL_S}):
    work = ThreadPoolExecutor().submit(sys.stdin.readline)
    print("working", flush=True)
    work.result()
"""
TASK_PROGRAM = f"""
async def main():
    async with AsyncLocks(address).lock(name, ttl={SHORT_TTL_S}):
        work = asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline)
        print("working", flush=True)
        await work

asyncio.run(main())
"""
# Each program runs `work` on a pool under the lock. The pool's own `with` waits for it, so Python has not begun to exit by then.
DRAINING_PRELUDE = f"""
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
pool = ThreadPoolExecutor()
pool.submit(int).result()
locks, async_locks = Locks(address, ttl={SHORT_TTL_S}), AsyncLocks(address, ttl={SHORT_TTL_S})

def start_work():
    work = pool.submit(sys.stdin.readline)
    while not work.running():  # A cancellation would skip a job that has not started.
        time.sleep(0.001)
    print("working", flush=True)
    return work
"""
DRAINING_PROGRAMS = {
    "block": """
with pool, locks.lock(name):
    start_work().result()
""",
    "reentrant decorator": """
lock = locks.lock(name, reentrant=True)
with pool:
    lock(lock(lambda: start_work().result()))()
""",
    "pool around the event loop": """
@async_locks.lock(name)
async def main():
    await asyncio.wrap_future(start_work())

with pool:
    asyncio.run(main())
""",
    # The task is ready to run when it is cancelled, so its CancelledError has no SystemExit as its context.
    "busy task": """
async def main():
    async with async_locks.lock(name):
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, sys.exit)
        start_work()
        while True:
            await asyncio.sleep(0)

with pool:
    asyncio.run(main())
""",
    "pool in a busy task": """
async def main():
    with pool, locks.lock(name):
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, sys.exit)
        start_work()
        while True:
            await asyncio.sleep(0)

asyncio.run(main())
""",
}
DAEMON_PROGRAM = """
gc.disable()
start_idle_thread()
with Locks(address).lock(name, ttl=600):
    sys.exit()
"""
QUEUED_THREAD_PROGRAM = """
locks = Locks(address, ttl=600)
with locks.lock(name):
    threading.Thread(target=locks.lock(name).acquire).start()
    while not locks.get(name).waiter_count:
        time.sleep(0.01)
    sys.exit()
"""
FORK_PROGRAM = """
def fork():
    if os.fork():
        os.wait()
        os._exit(0)

late_handlers.append(fork)
"""
# The address stops responding: the new connection of the last release goes to a listener that never accepts it.
HUNG_NODE_PROGRAM = """
import socket
from leasehold_client._connection.dialer import Dialer
listener = socket.create_server(("127.0.0.1", 0))

def hang():
    for dialer in (item for item in gc.get_objects() if isinstance(item, Dialer)):
        dialer.address = socket.AF_INET, listener.getsockname()
    sys.stderr.close()

late_handlers.append(hang)
"""
# The first failed check unwinds all the blocks, while the exit may still be stopping the other locks.
NESTED_PROGRAM = """
from contextlib import ExitStack
locks, is_working = Locks(address, ttl=600), threading.Event()

def work():
    with ExitStack() as stack:
        held = [stack.enter_context(locks.lock(f"{name}-{number}")) for number in range(200)]
        is_working.set()
        while True:
            for lock in held:
                lock.check()

sys.setswitchinterval(1e-6)
start_idle_thread()
threading.Thread(target=work, daemon=True).start()
is_working.wait()
late_handlers.append(lambda: os._exit(0))
"""
# The lease ends while the exit waits for the release.
LAPSING_PROGRAM = f"""
start_idle_thread()
Locks(address).lock(name, ttl={SHORT_TTL_S}, max_hold=0.05).acquire()
"""
# The function runs until both locks have been signaled, and then until its input ends.
TO_THREAD_PROGRAM = f"""
from leasehold_client import LockLost
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

def work(locks):
    print("working", flush=True)
    for lock in locks:
        try:
            while True:
                lock.check()
                time.sleep(0.01)
        except LockLost:
            print("stopping", flush=True)
    sys.stdin.readline()
    assert all(lock.lost.is_set() for lock in locks)
    print("stopped", flush=True)

async def main():
    locks = AsyncLocks(address, ttl={SHORT_TTL_S})
    async with locks.lock(name + "/outer") as outer, locks.lock(name) as lock:
        await lock.to_thread(work, [lock, outer])

asyncio.run(main())
"""
# As after a repeated Ctrl-C, the task is collected after its event loop has been closed.
ABANDONED_LOOP_PROGRAM = """
async def hold():
    async with AsyncLocks(address).lock(name, ttl=600):
        loop.stop()
        await asyncio.Event().wait()

loop = asyncio.new_event_loop()
loop.create_task(hold())
loop.run_forever()
loop.close()
gc.collect()
"""
GEVENT_PROGRAM = "from gevent import monkey; monkey.patch_all()\n" + PRELUDE + "with Locks(address).lock(name, ttl=600): sys.exit()"


class ExitTest(unittest.TestCase):
    def setUp(self) -> None:
        self.address, self.name = dev_node.address(), self.id()
        self.locks = Locks(self.address)

    def is_free(self) -> bool:
        return self.locks.get(self.name).is_free

    def assert_renewed_until_the_worker_ends(self, *programs: str, stop: signal.Signals = signal.SIGINT) -> None:
        """Runs the programs concurrently, each with its own lock."""
        processes = {}
        for number, program in enumerate(programs):
            name = f"{self.name}-{number}"
            command = [sys.executable, "-c", PRELUDE + program, self.address, name]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            assert process.stdout
            self.addCleanup(process.kill)
            self.assertEqual(process.stdout.readline(), "working\n")
            process.send_signal(stop)
            processes[name] = process
        with ThreadPoolExecutor(len(programs)) as pool:
            successors = {name: pool.submit(self.locks.lock(name, timeout=2 * SHORT_TTL_S).acquire) for name in processes}
        self.assertEqual([name for name, successor in successors.items() if successor.result()], [])
        for name, process in processes.items():
            process.communicate(timeout=TIMEOUT_S)
            self.assertTrue(self.locks.get(name).is_free)

    def test_system_exit_keeps_the_lock_while_the_program_waits_for_its_pool(self) -> None:
        programs = (DRAINING_PRELUDE + program for program in DRAINING_PROGRAMS.values())
        self.assert_renewed_until_the_worker_ends(*programs, stop=signal.SIGTERM)

    def test_ctrl_c_keeps_the_lock_until_the_pool_has_ended(self) -> None:
        self.assert_renewed_until_the_worker_ends(POOL_PROGRAM)

    def test_ctrl_c_keeps_the_lock_until_the_thread_of_a_task_has_ended(self) -> None:
        self.assert_renewed_until_the_worker_ends(TASK_PROGRAM)

    def test_exit_stops_the_function_of_to_thread_and_renews_until_it_returns(self) -> None:
        for stop in signal.SIGINT, signal.SIGTERM:
            command = [sys.executable, "-c", PRELUDE + TO_THREAD_PROGRAM, self.address, self.name]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            assert process.stdout
            self.addCleanup(process.kill)
            self.assertEqual(process.stdout.readline(), "working\n")
            process.send_signal(stop)
            self.assertFalse(self.locks.lock(self.name, timeout=1.5 * SHORT_TTL_S).acquire())
            self.assertEqual(process.communicate(timeout=TIMEOUT_S)[0], "stopping\nstopping\nstopped\n")
            self.assertTrue(self.is_free())

    def test_block_of_an_abandoned_event_loop_ends_without_an_error(self) -> None:
        self.assertNotIn("Traceback", run_program(PRELUDE + ABANDONED_LOOP_PROGRAM, self.address, self.name).stderr)
        self.assertTrue(self.is_free())

    def test_lease_that_ends_during_the_exit_is_not_reported_as_held(self) -> None:
        self.assertNotIn("exiting without releasing", run_program(PRELUDE + LAPSING_PROGRAM, self.address, self.name).stderr)

    def test_lock_is_released_once_daemon_threads_have_been_stopped(self) -> None:
        result = run_program(PRELUDE + DAEMON_PROGRAM, self.address.replace("127.0.0.1", "localhost"), self.name)
        self.assertEqual((result.stderr, self.is_free()), ("", True))

    def test_nested_blocks_keep_all_their_locks(self) -> None:
        run_program(PRELUDE + NESTED_PROGRAM, self.address, self.name)
        self.assertEqual(sum(not info.is_free for info in self.locks.list(self.name)), 200)

    def test_thread_that_waits_for_the_kept_lock_does_not_block_the_exit(self) -> None:
        self.assertIn("the program is exiting", run_program(PRELUDE + QUEUED_THREAD_PROGRAM, self.address, self.name).stderr)
        self.assertTrue(self.is_free())

    @unittest.skipUnless(hasattr(os, "fork"), "requires os.fork")
    def test_child_that_is_forked_during_the_exit_releases_nothing(self) -> None:
        run_program(PRELUDE + FORK_PROGRAM + DAEMON_PROGRAM, self.address, self.name)
        self.assertFalse(self.is_free())

    def test_unconfirmed_release_is_reported_without_logging(self) -> None:
        result = run_program(PRELUDE + HUNG_NODE_PROGRAM + DAEMON_PROGRAM, self.address, self.name)
        self.assertRegex(result.stderr, f"^leasehold: exiting without releasing {self.name}, .*no node has confirmed its release\n$")

    def test_exit_under_gevent_leaves_the_lock_to_expire(self) -> None:
        if not importlib.util.find_spec("gevent"):
            dev_node.skip_loudly("the Python client is not tested with gevent: run tests/programs/install")
        self.assertIn("another green thread", run_program(GEVENT_PROGRAM, self.address, self.name).stderr)
        self.assertFalse(self.is_free())


class CaughtInterruptTest(unittest.TestCase):
    """The program goes on after the interrupt, with a second thread."""

    def setUp(self) -> None:
        self.locks, self.name = Locks(dev_node.address(), ttl=600), self.id()
        stopped = threading.Event()
        thread = threading.Thread(target=stopped.wait)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(stopped.set)

    def is_free(self) -> bool:
        return self.locks.get(self.name).is_free

    def test_lock_is_lost_and_stays_held_until_it_is_released(self) -> None:
        for error in KeyboardInterrupt, SystemExit:
            for reentrant in False, True:
                with self.assertRaises(error), self.locks.lock(self.name, reentrant=reentrant) as lock:
                    raise error
                self.assertTrue(lock.lost.is_set())
                self.assertRaisesRegex(LockLost, "its block was interrupted", lock.check)
                self.assertFalse(self.locks.lock(self.name, timeout=0, reentrant=reentrant).acquire())
                lock.release()
                self.assertTrue(self.is_free())

    def test_exception_that_replaces_the_interrupt_keeps_the_lock(self) -> None:
        with self.assertRaises(RuntimeError), self.locks.lock(self.name) as lock:
            try:
                raise KeyboardInterrupt
            except KeyboardInterrupt:
                raise RuntimeError("stopped") from None
        self.assertFalse(self.is_free())
        lock.release()

    def test_lock_object_can_be_entered_again_after_its_release(self) -> None:
        """Until then, the block's workers may still read its token."""
        lock = self.locks.lock(self.name, ttl=SHORT_TTL_S)
        with self.assertRaises(KeyboardInterrupt), lock:
            first_token = lock.token
            raise KeyboardInterrupt
        self.assertRaisesRegex(LeaseholdError, "has not been released", lock.__enter__)
        self.assertEqual(lock.token, first_token)
        lock.release()
        with lock:
            self.assertGreater(lock.token, first_token)

    def test_lock_of_an_exited_thread_expires(self) -> None:
        thread = threading.Thread(target=self.locks.lock(self.name, ttl=SHORT_TTL_S)(lambda: sys.exit()))
        with self.locks.watch(self.name) as events:
            thread.start()
            thread.join()
            self.assertEqual([next(events).type for _ in range(2)], ["granted", "expired"])

    def test_only_system_exit_keeps_renewing_if_the_program_goes_on(self) -> None:
        async def cancelled_by_the_runner(entered: asyncio.Event) -> None:
            async with AsyncLocks(dev_node.address()).lock(f"{self.name}/runner", ttl=SHORT_TTL_S):
                entered.set()
                await asyncio.Event().wait()

        async def leave_a_task() -> None:
            entered = asyncio.Event()
            asyncio.create_task(cancelled_by_the_runner(entered))
            await entered.wait()

        async def go_on_after_ctrl_c() -> None:
            with self.assertRaises(KeyboardInterrupt), self.locks.lock(f"{self.name}/ctrl-c", ttl=2 * SHORT_TTL_S):
                raise KeyboardInterrupt
            await asyncio.to_thread(wait_until, lambda: self.locks.get(f"{self.name}/ctrl-c").is_free)

        with self.assertRaises(SystemExit), self.locks.lock(f"{self.name}/exit", ttl=SHORT_TTL_S) as kept:
            sys.exit()
        self.addCleanup(kept.release)
        asyncio.run(leave_a_task())
        asyncio.run(go_on_after_ctrl_c())
        self.assertEqual([info.name for info in self.locks.list(f"{self.name}/") if not info.is_free], [f"{self.name}/exit"])

    def test_wait_for_a_lock_that_system_exit_keeps_fails_with_the_remedy(self) -> None:
        with self.assertRaises(SystemExit), self.locks.lock(self.name) as kept:
            sys.exit()
        self.addCleanup(kept.release)
        with self.assertRaisesRegex(LeaseholdError, "call `release` on the lock of that block"):
            self.locks.lock(self.name, timeout=TIMEOUT_S).acquire()

    def test_cleanup_block_that_fails_during_an_exit_releases_at_once(self) -> None:
        try:
            sys.exit()
        except SystemExit:
            with self.assertRaises(ValueError), self.locks.lock(self.name):
                raise ValueError
        self.assertTrue(self.is_free())

    def test_interrupt_of_an_inner_block_leaves_the_release_to_the_outer_one(self) -> None:
        with self.locks.lock(self.name, reentrant=True) as outer:
            with self.assertRaises(KeyboardInterrupt), self.locks.lock(self.name, reentrant=True):
                raise KeyboardInterrupt
            outer.check()
        self.assertTrue(self.is_free())

    def test_task_that_the_program_cancels_releases_at_once(self) -> None:
        async def work() -> None:
            async with AsyncLocks(dev_node.address(), ttl=600).lock(self.name):
                task = asyncio.current_task()
                assert task
                task.cancel()
                await asyncio.Event().wait()

        self.assertRaises(asyncio.CancelledError, asyncio.run, work())
        wait_until(self.is_free)
