"""The modules of `tests/run faults/persistent`."""
