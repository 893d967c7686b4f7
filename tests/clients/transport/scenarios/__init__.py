"""All scenarios. Those that wait longest come first, so that their waits overlap with the others."""

from . import (
    addresses,
    background,
    compatibility,
    connection,
    crowd,
    credentials,
    failover,
    fallback,
    gateways,
    leader,
    policies,
    restarts,
    waits,
    watches,
)

MODULES = (
    policies,
    failover,
    fallback,
    connection,
    leader,
    credentials,
    background,
    waits,
    watches,
    addresses,
    gateways,
    compatibility,
    restarts,
    crowd,
)
SCENARIOS = [scenario for module in MODULES for scenario in module.SCENARIOS]
