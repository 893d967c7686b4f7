"""Starts and controls real nodes for the Python programs in tests/. Needs Python 3.9 and no packages.

`processes` runs and waits for any program, and `cluster` builds on it. A program imports them after adding tests/ to `sys.path`.
"""
