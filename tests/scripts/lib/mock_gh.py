#!/usr/bin/env python3
"""A mock of `gh release`, for a repository with immutable releases.

In MOCK_GH_DIR, each release is a directory `draft TAG` or `published TAG`, and the file `tags` lists the Git tags.
MOCK_GH_FAULT names the subcommand that fails, or one of these faults:

upload     the upload fails after two files
corrupt    one file is stored with other content
omit       one file is not stored
response   the release is published, but the command fails
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from pathlib import Path

STATE = Path(os.environ["MOCK_GH_DIR"])
FAULT = os.environ.get("MOCK_GH_FAULT")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("group", choices=["release"])
    parser.add_argument("command", choices=["list", "create", "download", "edit", "delete"])
    parser.add_argument("operands", nargs="*")
    for option in ("--limit", "--json", "--jq", "--title", "--notes-file", "--dir"):
        parser.add_argument(option)
    for flag in ("--verify-tag", "--yes", "--draft"):
        parser.add_argument(flag, action="store_true")
    parser.add_argument("--draft=false", dest="publish", action="store_true")
    return parser.parse_intermixed_args()


def create(options: argparse.Namespace, tag: str, files: list[str]) -> None:
    if options.verify_tag and tag not in (STATE / "tags").read_text().split():
        sys.exit(f"the tag {tag} does not exist")
    release = STATE / f"{'draft' if options.draft else 'published'} {tag}"
    release.mkdir()
    shutil.copy(options.notes_file, STATE / "notes")
    for index, name in enumerate(files):
        fault = FAULT if index == 2 else None
        if fault == "upload":
            sys.exit("HTTP 502")
        if fault != "omit":
            (release / Path(name).name).write_bytes(b"" if fault == "corrupt" else Path(name).read_bytes())


def main() -> None:
    options = parse_arguments()
    if options.command == FAULT:
        sys.exit("HTTP 502")
    if options.command == "list":
        for release in STATE.glob("* *"):
            state, tag = release.name.split()
            if f'"{tag}"' in options.jq:
                print("true" if state == "draft" else "false")
        return
    tag, *files = options.operands
    if options.command == "create":
        create(options, tag, files)
        return
    (release,) = STATE.glob(f"* {tag}")
    if options.command == "download":
        shutil.copytree(release, options.dir)
    elif release.name.startswith("published"):
        sys.exit("HTTP 422: the release is immutable")
    elif options.command == "delete":
        shutil.rmtree(release)
    elif options.publish:
        release.rename(STATE / f"published {tag}")
        if FAULT == "response":
            sys.exit("HTTP 502")


main()
