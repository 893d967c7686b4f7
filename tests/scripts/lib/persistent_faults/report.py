"""The verdict on a cell, and the Markdown table."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from .faults import FAULTS
from .systems import SYSTEMS
from .trial import GAP_S_MAX, POSITIONS, Outcome

COLUMNS = {
    "leasehold": ["Longest gap", "Locks lost", "Elections", "Health", "Not ready", "`can-stop` approves"],
    "etcd": ["Longest gap", "Locks lost", "Elections", "Health"],
}


@dataclass
class CellResult:
    trials: list[Outcome] = field(default_factory=list)
    # Why a trial could not be measured.
    error: str = ""

    def checked_stops(self) -> list[str]:
        return [trial.stopped for trial in self.trials if trial.stopped]

    def unchecked_stops(self) -> list[str]:
        return sorted({position for trial in self.trials for position in trial.approved_stops} - set(self.checked_stops()))

    def failures(self) -> list[str]:
        found = [f"not measured: {self.error}"] if self.error else []
        found += [f"the stop of the {position} node is unchecked: no later trial approved it" for position in self.unchecked_stops()]
        if (gap_s := max((trial.gap_s for trial in self.trials), default=0)) > GAP_S_MAX:
            found.append(f"no grant for {gap_s:.1f} s")
        for trial in self.trials:
            if trial.lost_locks:
                found.append(f"lost {', '.join(trial.lost_locks)}")
            if trial.stop_gap_s > GAP_S_MAX:
                found.append(f"no grant for {trial.stop_gap_s:.1f} s after the approved stop of the {trial.stopped} node")
        return list(dict.fromkeys(found))

    def columns(self) -> dict[str, str]:
        if self.error:
            return {"Longest gap": "**not measured**"}
        trials = self.trials
        slowest = max(trials, key=lambda trial: trial.gap_s)
        is_outage = slowest.gap_s > GAP_S_MAX
        gap = f"over {int(slowest.gap_s)} s" if is_outage and slowest.is_gap_open else f"{slowest.gap_s:.1f} s"
        lost = max(len(trial.lost_locks) for trial in trials)
        approved = _nodes(position for trial in trials for position in trial.approved_stops)
        approved += " (not all checked)" if self.unchecked_stops() else ""
        return {
            "Longest gap": f"**{gap}**" if is_outage else gap,
            "Locks lost": f"**{lost} of {slowest.holders}**" if lost else "0",
            "Elections": str(max(trial.elections for trial in trials)),
            "Health": " or ".join(sorted({trial.health for trial in trials})),
            "Not ready": _nodes(position for trial in trials for position, status in zip(POSITIONS, trial.readiness) if status != 200),
            "`can-stop` approves": f"**{approved}: outage**" if any(trial.stop_gap_s > GAP_S_MAX for trial in trials) else approved,
        }


def table(systems: list[str], cells: list[str], results: dict[tuple[str, str], CellResult]) -> str:
    header = ["Fault", "On"]
    for system in systems:
        first, *others = COLUMNS[system]
        header += [f"{SYSTEMS[system].title}: {first.lower()}", *others]
    rows = [header, ["---"] * len(header)]
    for cell in cells:
        fault, role = cell.split("/")
        values = [results[system, cell].columns().get(column, "") for system in systems for column in COLUMNS[system]]
        rows.append([FAULTS[fault].title, role, *values])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def _nodes(positions: Iterable[str]) -> str:
    unique = set(positions)
    names = ("sick node", "sick node, one other", "all") if "sick" in unique else ("none", "one other", "both others")
    return names[len(unique - {"sick"})]
