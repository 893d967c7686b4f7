"""Clocks, threads and synchronization."""
