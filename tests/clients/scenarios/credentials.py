"""Tokens, CA files and TLS."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from harness.checks import require, until
from harness.cluster import Cluster
from harness.driver import Driver
from harness.proxy import node_error
from harness.trial import ALL, Scenario, Trial

from .steps import require_held, require_renewed, until_free

INVALID_FILES = {"missing": None, "empty": b"", "not text": b"\xff\x00\xc3\n\x01", "two lines": b"lht_a b\nc\n", "truncated": b"lht_"}


def _replace(file: Path, content: bytes | None) -> None:
    if content is None:
        file.unlink()
    else:
        new = file.with_suffix(".new")
        new.touch(0o600)
        new.write_bytes(content)
        new.replace(file)


async def _rotate(cluster: Cluster, principal: str, file: Path) -> None:
    _replace(file, (await cluster.cli("access", "rotate", principal)).encode())
    await cluster.cli("access", "rotate", principal, "--finish")


async def _until_accepted(trial: Trial, driver: Driver) -> None:
    async def is_accepted() -> bool:
        kind, _ = await driver.start(trial.unique("recovered")).expect("held", "rejected", "unavailable", "error")
        return kind == "held"

    await until("the client uses the valid token", is_accepted, 0.2)


async def token_rotation(trial: Trial, plain: bool) -> None:
    cluster = await trial.cluster(secure=True)
    principal, file = await trial.set_token(cluster)
    proxy = await trial.proxy(cluster.nodes[0])
    if plain:
        proxy.refuse_upgrades()
    else:
        trial.set_ca(cluster.ca)
    # Makes the concurrent requests overlap.
    proxy.delay_s = 0.05
    driver = await trial.driver(proxy.address)

    async def concurrent_cycles() -> None:
        await asyncio.gather(*(driver.cycle(trial.unique("job")) for _ in range(8)))

    await concurrent_cycles()
    trial.step("rotation while the client is idle")
    await _rotate(cluster, principal, file)
    await concurrent_cycles()
    trial.step("rotation while the client holds a lock")
    hold = await driver.acquire(trial.unique("kept"))
    await _rotate(cluster, principal, file)
    await concurrent_cycles()
    await require_held(cluster, hold)
    await hold.release()
    await until_free(cluster, hold.lock)


async def token_revocation(trial: Trial) -> None:
    cluster = await trial.cluster(secure=True)
    principal, _ = await trial.set_token(cluster)
    trial.set_ca(cluster.ca)
    driver = await trial.driver(trial.address(cluster.nodes[0]))
    lock = trial.unique("queued")
    await cluster.hold(lock)
    waiter = driver.start(lock)
    await cluster.until_queued(lock, 1)
    await cluster.cli("access", "revoke", principal)
    # The node also cancels the wait, and either result may arrive first.
    await waiter.expect("rejected", "lost")
    await driver.start(trial.unique("free")).expect("rejected")


async def token_file_invalid(trial: Trial) -> None:
    cluster, driver = await trial.cluster(secure=True), None
    principal, file = await trial.set_token(cluster)
    trial.set_ca(cluster.ca)
    for name, content in INVALID_FILES.items():
        trial.step(f"{name} at first use")
        valid = file.read_bytes()
        _replace(file, content)
        driver = await trial.new_client(driver, (await trial.proxy(cluster.nodes[0])).address)
        await driver.start(trial.unique("denied"), wait=0).expect("rejected", "unavailable", "error")
        _replace(file, valid)
        await _until_accepted(trial, driver)

        trial.step(f"{name} during a rotation")
        await _rotate(cluster, principal, file)
        valid = file.read_bytes()
        _replace(file, content)
        # The client may have read the new token before the file became invalid.
        await driver.start(trial.unique("denied"), wait=0).expect("rejected", "unavailable", "error", "held")
        _replace(file, valid)
        await _until_accepted(trial, driver)


async def token_file_unreadable_during_hold(trial: Trial) -> None:
    """A lagging node's rejection makes the client read the file again. It keeps the token that it has."""
    cluster = await trial.cluster(secure=True)
    _, file = await trial.set_token(cluster)
    proxy = await trial.proxy(cluster.nodes[0])
    driver = await trial.driver(proxy.address)
    hold = await driver.acquire(trial.unique("kept"), ttl_ms=9000)
    for name in ("missing", "empty", "not text", "two lines"):
        trial.step(name)
        _replace(file, INVALID_FILES[name])
        rejections = [node_error(401, "TOKEN_UNKNOWN")]
        proxy.intercept = lambda request: rejections.pop() if rejections and request.is_renewal else None
        await until("a renewal is rejected", lambda: not rejections)
        renewals = len(proxy.holds(hold.lock))
        await until("the renewal is repeated", lambda: len(proxy.holds(hold.lock)) > renewals)
        await driver.cycle(trial.unique("new"))
    await require_renewed(cluster, hold, 9000)


async def windows_files(trial: Trial) -> None:
    cluster, driver = await trial.cluster(secure=True), None
    _, token = await trial.set_token(cluster)
    ca = trial.directory / "ca.pem"
    trial.set_ca(ca)
    texts = {token: token.read_text(), ca: cluster.ca.read_text()}
    for encoding in ("utf-8", "utf-8-sig"):
        trial.step(encoding)
        for file, text in texts.items():
            _replace(file, text.replace("\n", "\r\n").encode(encoding))
        driver = await trial.new_client(driver, (await trial.proxy(cluster.nodes[0])).address)
        await driver.cycle(trial.unique("windows"))


async def concatenated_ca_files(trial: Trial) -> None:
    cluster = await trial.cluster(secure=True)
    await trial.set_token(cluster)
    other = Cluster(cluster.binary, trial.directory, secure=True)
    await other.enable_tls()
    both = trial.directory / "both.pem"
    both.write_bytes(b"".join(ca.read_text().encode("utf-8-sig") for ca in (other.ca, cluster.ca)))
    trial.set_ca(both)
    driver = await trial.new_client(None, trial.address(cluster.nodes[0]))
    await driver.cycle(trial.unique("windows"))


async def utf16_files(trial: Trial) -> None:
    cluster, driver = await trial.cluster(secure=True), None
    _, token = await trial.set_token(cluster)
    ca = trial.directory / "ca.pem"
    _replace(ca, cluster.ca.read_bytes())
    trial.set_ca(ca)
    for file in (token, ca):
        text = file.read_text()
        for encoding in ("utf-16", "utf-16-be"):
            trial.step(f"{file.name} in {encoding}")
            _replace(file, text.encode(encoding))
            driver = await trial.new_client(driver, trial.address(cluster.nodes[0]))
            _, message = await driver.start(trial.unique("windows")).expect("error", "rejected", "unavailable", containing="UTF-8")
            require(str(file) in message, f"the error does not name the file: {message}")
        _replace(file, text.encode())


async def tls_host_names(trial: Trial) -> None:
    cluster, driver = await trial.cluster(secure=True), None
    names = ["locks", "locks.example.test", "locks.example.test.", "shop_locks_1"]
    await trial.set_host_names({name: ["127.0.0.1"] for name in names})
    await trial.set_token(cluster)
    trial.set_ca(cluster.ca)
    port = trial.address(cluster.nodes[0]).rpartition(":")[2]
    for name in names:
        driver = await trial.new_client(driver, f"{name}:{port}")
        await driver.cycle(trial.unique("tls"))


SCENARIOS = [
    Scenario("token-file-invalid", token_file_invalid, ALL),
    Scenario("token-file-unreadable-during-hold", token_file_unreadable_during_hold),
    Scenario("token-rotation", partial(token_rotation, plain=False), ALL),
    Scenario("token-rotation-plain", partial(token_rotation, plain=True)),
    Scenario("token-revocation", token_revocation, ALL),
    Scenario("windows-files", windows_files, ALL),
    Scenario("concatenated-ca-files", concatenated_ca_files),
    Scenario("utf-16-files", utf16_files),
    Scenario("tls-host-names", tls_host_names, ALL),
]
