"""Copies Markdown from stdin to stdout, and resolves its relative links against the URL that is the argument."""

import re
import sys
from urllib.parse import urljoin

# Code is matched first and kept, because `handlers[name](lock)` looks like a link.
CODE_OR_LINK = re.compile(r"```.*?```|`[^`\n]*`|\]\((?P<target>[^)#][^)]*)\)", re.DOTALL)


def resolve(match: re.Match[str]) -> str:
    return f"]({urljoin(sys.argv[1], match['target'])})" if match["target"] else match[0]


sys.stdout.buffer.write(CODE_OR_LINK.sub(resolve, sys.stdin.buffer.read().decode()).encode())
