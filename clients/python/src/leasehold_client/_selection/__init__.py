"""Decides which node a client uses. It has no sockets, threads or clocks: the caller passes in the time, in milliseconds, and the events.

All clients share its rules, which tests/vectors/selection/README.md specifies.
"""
