"""The modules of `tests/run check/interfaces`."""
