"""The parts of tests/clients/speed.

It uses the harness and the drivers of the client suite: ../README.md describes their `load` command. The files in
plugins/ add the libraries for Redis, etcd and gRPC, and are built together with a driver.
"""
