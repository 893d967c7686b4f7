"""All scenarios. Those that wait longest come first, so that their waits overlap with the others."""

from . import addresses, background, compatibility, connection, crowd, credentials, failover, fallback, gateways, leader, policies, waits

_MODULES = (policies, failover, fallback, connection, leader, credentials, background, waits, addresses, gateways, compatibility, crowd)
SCENARIOS = [scenario for module in _MODULES for scenario in module.SCENARIOS]
