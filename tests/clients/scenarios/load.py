"""The load commands, with which tests/clients/speed measures throughput."""

from __future__ import annotations

from harness.checks import require, require_equal, until
from harness.trial import Scenario, Trial

from .steps import one_node

CALLERS = 2
CYCLES_MIN = 10
# The library, the clients, whether all callers use one lock, the rate, and the hold in ms.
GO_VARIANTS = [("background", 1, False, 0, 0), ("leasehold", CALLERS, True, 0, 2), ("leasehold", 1, False, 500, 0)]


async def counts_cycles(trial: Trial) -> None:
    _, proxy, driver = await one_node(trial)
    for library, clients, is_hot, rate, hold_ms in [("leasehold", 1, False, 0, 0), *(GO_VARIANTS if trial.language == "go" else [])]:
        load = driver.load(library, [proxy.address], CALLERS, clients, is_hot, rate=rate, hold=hold_ms)
        _, start = await load.count()
        await load.until_cycles(CYCLES_MIN)
        await load.send("cancel").expect("ended")
        cycles, end = await load.count()
        require(end > start, "the driver's clock did not advance")
        if trial.language == "go":
            p50, p99 = await load.latency()
            require(0 < p50 <= p99, f"invalid percentiles: p50 is {p50} ms, p99 is {p99} ms")
            require_equal(await load.latency(), (0, 0))

        holds = {request.body["id"]: request.lock for request in proxy.requests if request.lock.startswith(load.lock)}
        require_equal(cycles, len(holds))
        require_equal(len(set(holds.values())), 1 if is_hot else cycles)
        await until("every hold is released", lambda: holds.keys() <= {request.body["id"] for request in proxy.releases()})


SCENARIOS = [Scenario("load", counts_cycles, ("go", "asyncio", "typescript", "java"))]
