"""Sets the Go client's module path in imports, go.mod files and `go` commands: rename_go_module.py MODULE FILE…"""

import re
import sys
from pathlib import Path

# The path before and after set-repository.
ANY_MODULE = r"leasehold|github\.com/[\w-]+/[\w.-]+/clients/go"
# The text before and after the path. The path `leasehold` also names the binary and other packages, so it needs a context.
PLACES = [
    (r'^(?:import |\t)"', r'(?:/internal/\w+)?"$'),
    (r"^(?:module |require |replace |\t)", r"$| v\d| =>"),
    (r"(?:\bgo (?:get|doc|doc -all|mod download)| -require| -replace) ", r"\b"),
]

module, *files = sys.argv[1:]
for path in map(Path, files):
    text = original = path.read_bytes().decode()
    for before, after in PLACES:
        text = re.sub(f"({before})(?:{ANY_MODULE})(?={after})", rf"\g<1>{module}", text, flags=re.MULTILINE)
    if text != original:
        path.write_bytes(text.encode())
