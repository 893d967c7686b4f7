"""The modules of `tests/run faults/sick-nodes`."""
