"""The access token in use, which may be rotated while the program runs."""

from collections.abc import Callable
from contextlib import suppress


class AccessToken:
    def __init__(self, value: str, read: Callable[[], str]) -> None:
        self.value, self._read_token = value, read

    def reload(self, rejected: str) -> bool:
        """Rereads the token after a node rejected it, and returns whether there is a different one to try.

        While the file is missing, empty or invalid, the previous token stays in use.
        """
        if self.value == rejected:
            with suppress(ValueError):
                self.value = self._read_token() or rejected
        return self.value != rejected
