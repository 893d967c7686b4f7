"""Formats results as a Markdown table and as an SVG bar chart."""

from __future__ import annotations

import math
from statistics import median

from .measure import Result
from .rows import LANGUAGES, OTHER_BUILDS, SYSTEMS, Row, on_build

# The chart has no background. These colors have a contrast of at least 3:1 to both white and near-black.
TEXT_COLOR, LEASEHOLD_COLOR, OTHER_COLOR = "#737b85", "#2f81f7", "#8b939d"
WIDTH, BAR_LEFT, BAR_LENGTH_MAX, LINE_HEIGHT, GROUP_GAP = 720, 270, 370, 21, 13
# By field of Result: its heading, its decimal places, and the servers that Leasehold is compared with.
COLUMNS = {
    "rate": ("Cycles/s", 0, ["Redis", "Redlock", "etcd", "Baseline"]),
    "p50_ms": ("Acquire p50, ms", 2, ["Redlock", "Baseline"]),
    "p99_ms": ("p99, ms", 2, []),
    "server_cpu_us": ("Server CPU, µs", 0, ["Redlock", "Baseline"]),
    "client_cpu_us": ("Client CPU, µs", 0, []),
}
# The chart's panels: the field, whether the rows have a fixed rate, and the title.
PANELS = [
    ("rate", False, "Lock and unlock cycles per second"),
    ("p50_ms", True, "At {:,} cycles per second: median acquire latency in ms (lower is better)"),
    ("server_cpu_us", True, "At {:,} cycles per second: server CPU time per cycle in µs (lower is better)"),
]


def median_of(rounds: list[Result], field: str) -> float:
    return median(float(getattr(result, field)) for result in rounds)


def table_header(rounds: int, seconds: int, servers: set[str]) -> str:
    headings = [text for heading, _, peers in COLUMNS.values() for text in [heading, *(f"× {peer}" for peer in peers if peer in servers)]]
    return (
        f"Medians of {rounds} × {seconds} s in alternating rounds. CPU time is per cycle; that of servers is the sum of all nodes.\n\n"
        f"| Language, callers / clients | System | {' | '.join(headings)} | Range of cycles/s |\n"
        f"| --- | --- |{' ---: |' * (len(headings) + 1)}"
    )


def table_rows(row: Row, results: dict[str, list[Result]], servers: set[str]) -> str:
    lines: list[str] = []
    for system, rounds in results.items():
        cells = ["" if lines else str(row), row.label(system)]
        for field, (_, places, peers) in COLUMNS.items():
            value = median_of(rounds, field)
            cells.append("" if math.isnan(value) else f"{value:,.{places}f}")
            for peer in (on_build(system, server) if server == "Baseline" else server.lower() for server in peers if server in servers):
                is_compared = SYSTEMS[system].server in ("Leasehold", *OTHER_BUILDS) and not math.isnan(value)
                cells.append(f"{value / median_of(results[peer], field):.2f}" if is_compared and peer in results else "")
        cells.append(f"{min(rounds).rate:,.0f} to {max(rounds).rate:,.0f}")
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def draw_panel(parts: list[str], y: int, title: str, field: str, results: dict[Row, dict[str, list[Result]]]) -> int:
    """Appends the bars of these rows, all on one scale. Returns the `y` of the next line."""
    # One bar per server: further ways to use Leasehold, and the baseline, are only in the table.
    groups = {row: {SYSTEMS[name].server: name for name in reversed(results[row]) if SYSTEMS[name].server != "Baseline"} for row in results}
    value_max = max(median_of(results[row][system], field) for row, systems in groups.items() for system in systems.values())
    parts.append(f'<text x="2" y="{y}" font-size="16" font-weight="600">{title}</text>')
    y += 33
    for row, systems in groups.items():
        parts.append(f'<text x="2" y="{y}" font-size="15" font-weight="600">{LANGUAGES[row.language]}</text>')
        parts.append(f'<text x="2" y="{y + LINE_HEIGHT}" font-size="12">{row.callers} caller{"s" if row.callers > 1 else ""}</text>')
        for server, system in reversed(systems.items()):
            value = median_of(results[row][system], field)
            length = max(1, round(value / value_max * BAR_LENGTH_MAX))
            is_leasehold = server in ("Leasehold", "Package")
            color = LEASEHOLD_COLOR if is_leasehold else OTHER_COLOR
            style = f' fill="{color}" font-weight="600"' if is_leasehold else ""
            parts.append(f'<text x="{BAR_LEFT - 8}" y="{y}" text-anchor="end"{style}>{row.label(system)}</text>')
            parts.append(f'<rect x="{BAR_LEFT}" y="{y - 13}" width="{length}" height="16" rx="2" fill="{color}"/>')
            parts.append(f'<text x="{BAR_LEFT + length + 6}" y="{y}"{style}>{value:,.{COLUMNS[field][1]}f}</text>')
            y += LINE_HEIGHT
        y += GROUP_GAP + LINE_HEIGHT * (len(systems) == 1)
    return y + GROUP_GAP


def picture(results: dict[Row, dict[str, list[Result]]], versions: dict[str, str]) -> str:
    """Draws the first uncontended row of each language, and the first one with a fixed rate."""
    parts, y = ["<title>Speed of lock and unlock cycles</title>"], 17
    for field, has_rate, title in PANELS:
        rows: dict[str, Row] = {}
        for row in results:
            if not row.is_hot and bool(row.rate) == has_rate:
                rows.setdefault(row.language, row)
        if rows:
            y = draw_panel(parts, y, title.format(next(iter(rows.values())).rate), field, {row: results[row] for row in rows.values()})
    setups = {"Leasehold": "Leasehold: three nodes.", "Redis": "Redis {}: one.", "Redlock": "Redlock: three.", "etcd": "etcd {}: three."}
    setup = " ".join(text.format(versions[server]) for server, text in setups.items() if server in versions)
    parts.append(f'<text x="2" y="{y - 4}" font-size="12">{setup} One machine; every write is synced.</text>')
    size = f'width="{WIDTH}" height="{y + 2}" viewBox="0 0 {WIDTH} {y + 2}"'
    font = f'font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{TEXT_COLOR}"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" role="img" {size} {font}>', *parts, "</svg>\n"])
