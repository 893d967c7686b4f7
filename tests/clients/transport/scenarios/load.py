"""The load commands, with which tests/clients/speed measures throughput."""

from __future__ import annotations

from harness.checks import require, require_equal, until
from harness.trial import Scenario, Trial

from .steps import one_node

CALLERS = 2
CYCLES_MIN = 10


async def counts_cycles(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    go_variants = [("background", 1, False), ("leasehold", CALLERS, True)] if trial.language == "go" else []
    for library, clients, is_hot in [("leasehold", 1, False), *go_variants]:
        load = driver.load(library, [proxy.address], CALLERS, clients, is_hot)
        _, start = await load.count()
        await load.until_cycles(CYCLES_MIN)
        await load.send("cancel").expect("ended")
        cycles, end = await load.count()
        require(end > start, "the driver's clock did not advance")

        holds = {request.body["id"]: request.lock for request in proxy.requests if request.lock.startswith(load.lock)}
        require_equal(cycles, len(holds))
        require_equal(len(set(holds.values())), 1 if is_hot else cycles)
        await until("every hold is released", lambda: holds.keys() <= {request.body["id"] for request in proxy.releases()})


SCENARIOS = [Scenario("load", counts_cycles, ("go", "asyncio", "typescript", "java"))]
