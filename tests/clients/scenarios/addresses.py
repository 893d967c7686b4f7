"""The grammar of LEASEHOLD_HTTP and of a list of nodes in code. Every address in here belongs to a proxy of the scenario."""

from __future__ import annotations

from harness.addresses import private_ips
from harness.checks import require, until
from harness.driver import Driver
from harness.trial import Scenario, Trial

from .steps import until_connected

# Each entry has the prefix that the gateway expects.
ENTRIES = {
    "{}": "",
    "http://{}": "",
    "HTTP://{}/": "",
    "{}///": "",
    '"{}"': "",
    "'http://{}'": "",
    ",;  {} ,": "",
    "{}/locks": "/locks",
    "Http://{}/Team-A/locks_v1.0//": "/Team-A/locks_v1.0",
}
LISTS = ["{},{}", "{};{}", "{} {}", "{}\t{}", "\"{}\", 'http://{}/'", '"{} ;, {}"']
PASSWORD = "hunter2"


async def address_entries(trial: Trial) -> None:
    cluster, driver = await trial.cluster(), None
    for entry, prefix in ENTRIES.items():
        for plain in (False, True) if prefix else (False,):
            proxy = await trial.proxy(cluster.nodes[0])
            proxy.prefix = prefix
            driver = await trial.new_client(driver, entry.format(proxy.address))
            if plain:
                proxy.refuse_upgrades()
                await driver.cycle(trial.unique("plain"))
            else:
                await until_connected(trial, driver, proxy)


async def address_lists(trial: Trial) -> None:
    cluster = await trial.cluster()
    driver: Driver | None = None
    # The first one goes through the environment, where a value may also have line breaks.
    for text in [" \"{};\r\n 'HTTP://{}/',\" ", *LISTS]:
        proxies = [await trial.proxy(cluster.nodes[0]) for _ in range(2)]
        for proxy in proxies:
            proxy.error = b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n"
        driver = await trial.new_client(driver, text.format(*(proxy.address for proxy in proxies)))
        hold = driver.start(trial.unique("list"))
        await until("the client has tried both addresses", lambda: all(proxy.connections for proxy in proxies))
        for proxy in proxies:
            proxy.error = None
        await (await hold.held()).release()


async def address_defaults(trial: Trial) -> None:
    """Default ports, and IPv6."""
    cluster, driver = await trial.cluster(), None
    ip = private_ips(1)[0]
    for listen, port, entry in [("::1", 0, "[::1]:{}"), ("::1", 0, "http://[::1]:{}/"), (ip, 7402, ip), (ip, 80, f"http://{ip}")]:
        try:
            proxy = await trial.proxy(cluster.nodes[0], listen, port)
        except OSError as error:
            trial.skipped_parts.append(f"{entry}: {error}")
            continue
        driver = await trial.new_client(driver, entry.format(proxy.port))
        await driver.cycle(trial.unique("default"))


async def address_errors(trial: Trial) -> None:
    cluster = await trial.cluster()
    proxy = await trial.proxy(cluster.nodes[0])
    address = proxy.address
    driver = await trial.driver(address)
    # The message must contain one of the words.
    for entry, words in {
        f"http://admin:{PASSWORD}@{address}": ("user", "password"),
        f"admin:{PASSWORD}@{address}": ("user", "password"),
        f"ftp://admin:{PASSWORD}@{address}": ("user", "password", "scheme"),
        # These passwords contain a character that ends an entry, a host or a scheme.
        **{f"admin:{PASSWORD}{end}@{address}": ("user", "password", "port") for end in (",x", ";x", "/", "://")},
        f"http://{address}/?token={PASSWORD}": ("query",),
        f"{address}#part": ("fragment",),
        f"redis://{address}": ("scheme",),
        f"{proxy.ip}:{proxy.port + 65536}": ("port",),
        f"{proxy.ip}:0": ("port",),
        f"{address},{proxy.ip}:http": ("port",),
    }.items():
        await trial.new_client(driver, entry)
        _, message = await driver.start(trial.unique("invalid"), wait=0).expect("error")
        require(PASSWORD not in message, f"the error shows the password: {message}")
        require(any(word in message.lower() for word in words), f"the error does not mention the {words[0]}: {message}")
    require(not proxy.connections, "the client connected despite an invalid address")


SCENARIOS = [
    Scenario("address-entries", address_entries),
    Scenario("address-lists", address_lists),
    Scenario("address-defaults", address_defaults),
    Scenario("address-errors", address_errors),
]
