"""Starts and controls real nodes for the Python programs in tests/. Needs Python 3.15 and no packages.

`processes` runs and waits for any program, and `cluster` builds on it. `local` is the cluster of cluster.sh, with its faults.
`hosts` gives nodes a network of their own, and `network` puts a distance between them.
Import them after adding tests/scripts/lib to `sys.path`.
"""
