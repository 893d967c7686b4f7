"""The procedures by name, with the sections of the manual that they follow."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from launcher.cluster import ROOT

from . import init, maintenance, membership, restores
from .world import World


class Procedure(NamedTuple):
    run: Callable[[World], Awaitable[None]]
    # Relative to the other procedures.
    weight: int
    # "PAGE#HEADING" in docs, or None if the procedure does not exist on that platform.
    on_machines: str | None
    on_pods: str | None

    def section(self, on_pods: bool) -> str | None:
        return self.on_pods if on_pods else self.on_machines


MEMBERS = "run.md#Add, remove and move nodes"
SECRET = "security.md#Change the secret"
RESTORE = "runbook.md#Restore the cluster", "kubernetes.md#Restore"
REHEARSAL = "runbook.md#Rehearse a restore", "kubernetes.md#Rehearse a restore"
MISTAKES = "reference/operations.md#Restore messages"

PROCEDURES = {
    "replace": Procedure(membership.replace, 6, "runbook.md#A zone is gone", None),
    "add": Procedure(membership.add, 2, MEMBERS, None),
    "remove": Procedure(membership.remove, 2, MEMBERS, None),
    "move": Procedure(membership.move, 3, MEMBERS, None),
    "renew-machines": Procedure(membership.renew_machines, 1, MEMBERS, None),
    "move-all": Procedure(membership.move_all, 1, "reference/operations.md#Membership", None),
    "scale": Procedure(membership.scale, 8, None, "kubernetes.md#Scale"),
    "restart": Procedure(maintenance.restart, 1, "run.md#Upgrade", "kubernetes.md#Upgrade"),
    "lose-disk": Procedure(maintenance.lose_disk, 3, "runbook.md#A node lost its data", "kubernetes.md#Replace a lost volume"),
    "change-secret": Procedure(maintenance.change_secret, 3, SECRET, SECRET),
    "back-up": Procedure(World.back_up, 2, "run.md#Back up", "kubernetes.md#Back up"),
    "init-again": Procedure(init.init_again, 3, "production.md#Form the cluster", "kubernetes.md#Install"),
    "rehearse": Procedure(restores.rehearse, 2, *REHEARSAL),
    "rehearse-wrongly": Procedure(restores.rehearse_wrongly, 2, MISTAKES, MISTAKES),
    "lose-majority": Procedure(restores.lose_majority, 2, *RESTORE),
    "lose-everything": Procedure(restores.lose_everything, 2, *RESTORE),
}


def missing_sections() -> list[str]:
    missing = []
    for name, procedure in PROCEDURES.items():
        for section in filter(None, (procedure.on_machines, procedure.on_pods)):
            page, heading = section.split("#")
            if not re.search(f"^##+ {re.escape(heading)}$", (ROOT / "docs" / page).read_text(), re.MULTILINE):
                missing.append(f'{name} follows "{heading}" in docs/{page}, but that heading is gone')
    return missing
