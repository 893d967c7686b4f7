"""Formats results as a Markdown table and as an SVG bar chart."""

from __future__ import annotations

from statistics import median

from .measure import Result
from .rows import LANGUAGES, SYSTEMS, Row

# The chart has no background. These colors have a contrast of at least 3:1 to both white and near-black.
TEXT_COLOR, LEASEHOLD_COLOR, OTHER_COLOR = "#737b85", "#2f81f7", "#8b939d"
WIDTH, BAR_LEFT, BAR_LENGTH_MAX, LINE_HEIGHT, GROUP_GAP = 680, 250, 360, 21, 13


def median_rate(rounds: list[Result]) -> float:
    return median(result.rate for result in rounds)


def table_header(rounds: int, seconds: int) -> str:
    return (
        f"Medians of {rounds} × {seconds} s in alternating rounds. CPU time is per cycle; that of servers is the sum of all nodes.\n\n"
        "| Language, callers / clients | System | Cycles/s | Range | × Redis | × etcd | Server CPU, µs | Client CPU, µs |\n"
        "| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: |"
    )


def table_rows(row: Row, results: dict[str, list[Result]]) -> str:
    lines: list[str] = []
    for system, rounds in results.items():
        rates, server_cpu, client_cpu = zip(*rounds)
        cells = ["" if lines else str(row), row.label(system), f"{median(rates):,.0f}", f"{min(rates):,.0f} to {max(rates):,.0f}"]
        for peer in ["redis", "etcd"]:
            is_compared = peer in results and SYSTEMS[system].server == "Leasehold"
            cells.append(f"{median(rates) / median_rate(results[peer]):.2f}" if is_compared else "")
        cells += [f"{median(server_cpu):,.0f}", f"{median(client_cpu):,.0f}"]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def picture(results: dict[Row, dict[str, list[Result]]], versions: dict[str, str]) -> str:
    """Draws the first uncontended row of each language. All bars have one scale."""
    rows: dict[str, Row] = {}
    for row in results:
        if not row.is_hot:
            rows.setdefault(row.language, row)
    # One bar per server: further ways to use Leasehold are only in the table.
    groups = {row: {SYSTEMS[system].server: system for system in reversed(results[row])} for row in rows.values()}
    rate_max = max(median_rate(results[row][system]) for row, systems in groups.items() for system in systems.values())

    title = "Lock and unlock cycles per second"
    parts = [f"<title>{title}</title>", f'<text x="2" y="17" font-size="16" font-weight="600">{title}</text>']
    y = 50
    for row, systems in groups.items():
        parts.append(f'<text x="2" y="{y}" font-size="15" font-weight="600">{LANGUAGES[row.language]}</text>')
        parts.append(f'<text x="2" y="{y + LINE_HEIGHT}" font-size="12">{row.callers} caller{"s" if row.callers > 1 else ""}</text>')
        for server, system in reversed(systems.items()):
            rate = median_rate(results[row][system])
            length = max(1, round(rate / rate_max * BAR_LENGTH_MAX))
            color = LEASEHOLD_COLOR if server == "Leasehold" else OTHER_COLOR
            style = f' fill="{color}" font-weight="600"' if server == "Leasehold" else ""
            parts.append(f'<text x="{BAR_LEFT - 8}" y="{y}" text-anchor="end"{style}>{row.label(system)}</text>')
            parts.append(f'<rect x="{BAR_LEFT}" y="{y - 13}" width="{length}" height="16" rx="2" fill="{color}"/>')
            parts.append(f'<text x="{BAR_LEFT + length + 6}" y="{y}"{style}>{rate:,.0f}</text>')
            y += LINE_HEIGHT
        y += GROUP_GAP + LINE_HEIGHT * (len(systems) == 1)
    setups = {"Leasehold": "Leasehold: three nodes.", "Redis": "Redis {}: one node.", "etcd": "etcd {}: three nodes."}
    setup = " ".join(text.format(versions[server]) for server, text in setups.items() if server in versions)
    parts.append(f'<text x="2" y="{y - 4}" font-size="12">{setup} One machine; every write is synced.</text>')
    size = f'width="{WIDTH}" height="{y + 2}" viewBox="0 0 {WIDTH} {y + 2}"'
    font = f'font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{TEXT_COLOR}"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" role="img" {size} {font}>', *parts, "</svg>\n"])
