"""The code of `tests/run deploy/procedures`: random sequences of the manual's procedures, on real processes.

`installation` has the machines, `holders` the applications, and `world` what an operator knows about both. The procedures are in
`membership`, `maintenance` and `restores`, and `init` has the ways to run `cluster init`. `catalog` names their sections of the manual,
and `sequence` runs them.
"""
