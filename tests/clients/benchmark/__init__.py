"""The parts of tests/clients/speed.

Each language has a driver: go/, Driver.java, driver.py and driver.mjs. A driver reads commands from standard input, one per line:

    start LIBRARY ADDRESSES CALLERS CLIENTS NAMES PREFIX
        Starts callers that acquire and release locks until `stop`. LIBRARY is leasehold, background, redis or etcd. ADDRESSES
        are separated by commas. NAMES is `new` for a new name in each cycle, or `hot` for one lock. All names start with PREFIX.
    count
        Only responds.
    stop
        Waits until each caller has completed its cycle, and closes the clients.

It responds to each command with "CYCLES NANOSECONDS": the cycles since `start`, and its monotonic clock. It exits at the first
error. Only the Go driver supports background, etcd, several clients and `hot`.
"""
