"""Where released clients differ from the contract, and why that is harmless. All other behaviour is the same in every client."""

from harness.trial import ALL_APIS

# `close` only waits for pending releases and reports. Locks, waits and watches continue.
STAY_USABLE_AFTER_CLOSE = ("python", "asyncio", "typescript")
# They run no code at exit, or none that can wait for a response, so a queued request is left to expire.
KEEP_WAITS_AT_EXIT = ("go", "rust", "typescript")
# The runtime stops all other threads before the process ends, and the client then releases what is left.
STOP_THREADS_AT_EXIT = ("python", "asyncio")
# A program can go on after Ctrl-C, as a notebook does. The lock of the interrupted block then expires.
EXPIRE_LOCK_AFTER_CTRL_C = ("python", "asyncio")
# A lock or a wait is pending work for the event loop, so the process keeps running after the end of its main module.
OUTLIVE_MAIN = ("typescript",)
# The release returns normally and logs a warning. It is retried in the background, as in the other clients.
HIDE_UNCONFIRMED_RELEASE = ("python", "asyncio", "typescript", "java")
# A denied try-lock returns `null`, as in `navigator.locks`, so it has no message.
NO_BUSY_MESSAGE = ("typescript",)
# A fake is one client with its own locks. The driver's clients all use it, under the owner `driver`.
FAKE_HAS_ONE_OWNER = ("typescript",)
# A loss that only the release reveals also runs the loss callbacks.
NOTIFY_LOSS_FOUND_BY_RELEASE = ("java",)
# A blocked Python thread cannot be cancelled. It uses a timeout.
NO_CANCELLATION = ("python",)
# A goroutine has no identity. The client detects only a wait for a lock that the context holds.
NO_DEADLOCK_DETECTION = ("go",)
# The application does not name its actors.
NO_ACTOR_NAMES = ("go", "python", "asyncio", "rust")
# Their minimum hold is always the cluster's.
NO_AT_LEAST = ("java", "rust")
# A reentrant lock has one name, and is exclusive, so no call can ask for a part of it or for more.
REENTER_ONE_LOCK = ("rust",)
# A reentrant lock has no options, such as a minimum hold.
NO_REENTRANT_OPTIONS = ("rust",)
# One object can be acquired repeatedly, and provides the token. In the other clients, each acquire returns a new handle.
REUSABLE_LOCK_OBJECT = ("python", "asyncio", "java")
# A lock object has one holder at a time, so a second thread or task gets an error until the first has released it.
ONE_HOLDER_PER_OBJECT = ("python", "asyncio")


def without(languages: tuple[str, ...]) -> list[str]:
    return [language for language in ALL_APIS if language not in languages]
