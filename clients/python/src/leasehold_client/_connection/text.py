"""Decodes text files the same way as the CLI, including files saved on Windows."""

from __future__ import annotations


def decode(data: bytes) -> str:
    """Decodes UTF-8 or UTF-16, with or without a byte order mark, and normalizes line endings to LF."""
    # UTF-8 text contains no zero bytes, so without a byte order mark, the position of a zero byte reveals UTF-16 and its byte order.
    if data.startswith(b"\xff\xfe") or data[1:2] == b"\0":
        encoding = "utf-16-le"
    elif data.startswith((b"\xfe\xff", b"\0")):
        encoding = "utf-16-be"
    else:
        encoding = "utf-8"
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError:  # The exception's message could leak part of a secret.
        raise ValueError("the file is not UTF-8 or UTF-16 text") from None
    return text.lstrip("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
