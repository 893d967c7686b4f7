"""The parts of tests/run measure/scaling. table.py lists what it measures."""
