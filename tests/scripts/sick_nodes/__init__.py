"""The modules of `tests/run sick-nodes`."""
