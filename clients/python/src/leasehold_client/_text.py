"""Reads text files the way the command line does, including those saved on Windows."""

from __future__ import annotations


def decode(data: bytes) -> str:
    """Accepts UTF-8 and UTF-16, with or without a byte order mark. Lines end with a line feed in the result."""
    # Text in UTF-8 has no zero byte, so without a mark its position shows the byte order of UTF-16.
    if data.startswith(b"\xff\xfe") or data[1:2] == b"\0":
        encoding = "utf-16-le"
    elif data.startswith((b"\xfe\xff", b"\0")):
        encoding = "utf-16-be"
    else:
        encoding = "utf-8"
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError:  # Its message would show part of a secret.
        raise ValueError("the file is not UTF-8 or UTF-16 text") from None
    return text.lstrip("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
