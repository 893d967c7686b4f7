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
    crowd,
)
SCENARIOS = [scenario for module in MODULES for scenario in module.SCENARIOS]
