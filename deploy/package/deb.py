"""A package for Debian and its relatives."""

from __future__ import annotations

import hashlib

from binary import ROOT, Binary
from files import EPOCH, File, gzipped, tar, with_folders
from machines import ARCHITECTURES
from pages import operator_files, pages

# The package does not own the config file: dpkg would ask which one to keep whenever this example changes.
EXAMPLE_CONFIG = "usr/share/leasehold/leasehold.toml"
# A first installation does not start the service: the operator must first configure the peers.
#
# An upgrade restarts a running node only if the new binary accepts its settings. Otherwise the script fails, so that an
# automated rollout stops at this machine, and dpkg runs the script again after the settings are corrected.
AFTER_INSTALLING = rf"""#!/bin/bash
set -e

# Checks the settings of process $1, as the service user. A drop-in may have changed the unit's flags and variables, so
# they come from that process, and none comes from the caller.
check_settings() (
  user=$(systemctl show --property=User --value leasehold.service)
  mapfile -d '' -s 1 arguments <"/proc/$1/cmdline" && mapfile -d '' variables <"/proc/$1/environ" || exit
  unset "${{!LEASEHOLD_@}}"
  for variable in "${{variables[@]}}"; do
    if [[ $variable = LEASEHOLD_* ]]; then export "$variable"; fi
  done
  setpriv --reuid "${{user:=root}}" --regid "$(id -g "$user")" --init-groups /usr/bin/leasehold "${{arguments[@]}}" --check >/dev/null
)

if [ "$1" = configure ]; then
  if ! getent passwd leasehold >/dev/null; then
    useradd --system --user-group --no-create-home --home-dir /var/lib/leasehold --shell /usr/sbin/nologin leasehold
  fi
  if [ -z "$2" ] && [ ! -e "$DPKG_ROOT/etc/leasehold/leasehold.toml" ]; then
    install -D -m 644 "$DPKG_ROOT/{EXAMPLE_CONFIG}" "$DPKG_ROOT/etc/leasehold/leasehold.toml"
  fi
  if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    pid=$(systemctl show --property=MainPID --value leasehold.service)
    if [ "$pid" != 0 ] && ! check_settings "$pid"; then
      echo "leasehold: the node keeps running the old version, because the new one rejects its settings, and would not start" >&2
      echo "leasehold: correct them, then run: dpkg --configure leasehold (after a change to the unit, first restart the node)" >&2
      exit 1
    fi
    systemctl try-restart leasehold.service
  fi
  if [ -z "$2" ]; then
    echo "leasehold: set the nodes and the secret in /etc/leasehold/leasehold.toml, then: systemctl enable --now leasehold"
  fi
fi
"""
BEFORE_REMOVING = """#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
  systemctl disable --now leasehold.service
fi
"""
AFTER_REMOVING = """#!/bin/sh
set -e
if [ "$1" = purge ] && [ -d "$DPKG_ROOT/etc/leasehold" ]; then
  rm -f "$DPKG_ROOT/etc/leasehold/leasehold.toml"
  rmdir --ignore-fail-on-non-empty "$DPKG_ROOT/etc/leasehold"
fi
"""


def build(binary: Binary) -> tuple[str, bytes]:
    """Name and content of the package."""
    unit = (ROOT / "deploy/systemd/leasehold.service").read_text()
    # The comment describes the manual installation.
    unit = unit[unit.index("[Unit]") :].replace("/usr/local/bin/", "/usr/bin/")
    files = [
        File("usr/bin/leasehold", binary.path.read_bytes(), 0o755),
        File("lib/systemd/system/leasehold.service", unit.encode()),
        File("etc/leasehold", None, 0o755),
        File(EXAMPLE_CONFIG, (ROOT / "deploy/leasehold.toml").read_bytes()),
        File("usr/share/doc/leasehold/copyright", (ROOT / "LICENSE").read_bytes()),
        *binary.licenses("usr/share/doc/leasehold"),
        *pages("usr/share/doc/leasehold"),
        # Minimal systems configure dpkg to drop /usr/share/doc, so nothing that must work may be only there.
        *operator_files("usr/share/leasehold"),
        *binary.pages(),
    ]
    contents = [(file, file.content) for file in with_folders(files) if file.content is not None]
    kilobytes = sum(len(content) for _, content in contents) // 1024 + 1
    architecture = ARCHITECTURES[binary.machine]
    control = f"""Package: leasehold
Version: {binary.version}
Architecture: {architecture}
Maintainer: Leasehold
Installed-Size: {kilobytes}
Depends: passwd
Section: net
Priority: optional
Description: Raft-replicated lock service
 Named locks with leases and fencing tokens that survive the loss of a node.
"""
    sums = "".join(f"{hashlib.md5(content).hexdigest()}  {file.path}\n" for file, content in contents)
    about = [
        File("control", control.encode()),
        File("md5sums", sums.encode()),
        File("postinst", AFTER_INSTALLING.encode(), 0o755),
        File("postrm", AFTER_REMOVING.encode(), 0o755),
        File("prerm", BEFORE_REMOVING.encode(), 0o755),
    ]
    members = [
        ("debian-binary", b"2.0\n"),
        ("control.tar.gz", gzipped(tar(about, "./"))),
        ("data.tar.gz", gzipped(tar(files, "./"))),
    ]
    return f"leasehold_{binary.version}_{architecture}.deb", ar(members)


def ar(members: list[tuple[str, bytes]]) -> bytes:
    """The archive that a .deb is."""
    content = b"!<arch>\n"
    for name, member in members:
        head = f"{name:<16}{EPOCH:<12}{0:<6}{0:<6}{'100644':<8}{len(member):<10}`\n"
        content += head.encode() + member + b"\n" * (len(member) % 2)
    return content
