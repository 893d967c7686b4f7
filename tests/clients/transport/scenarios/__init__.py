"""All scenarios. Those that wait longest come first, so that their waits overlap with the others."""

from . import addresses, background, compatibility, connection, crowd, credentials, failover, fallback, gateways, leader, waits

SCENARIOS = [
    scenario
    for module in (failover, fallback, connection, leader, credentials, background, waits, addresses, gateways, compatibility, crowd)
    for scenario in module.SCENARIOS
]
