"""Real nginx and HAProxy, with a token, and with TLS on both sides. Both offer HTTP/2, which has no upgrade."""

from __future__ import annotations

import asyncio
import shutil
import socket
from functools import partial
from pathlib import Path

from harness.addresses import free_port, private_ips
from harness.checks import Skipped, require, until
from harness.trial import MIXED, Scenario, Trial
from launcher.processes import CommandError, kill, output, start_logged

from .steps import basic_operations, require_renewed

NGINX = """
daemon off;
master_process off;
pid "{directory}/nginx.pid";
events {{}}
http {{
    access_log "{directory}/gateway.log";
    {temporary_paths}
    upstream leasehold {{ {servers} }}
    server {{
        listen {address} ssl http2;
        ssl_certificate "{directory}/gateway.pem";
        ssl_certificate_key "{directory}/gateway.pem.key";
        location / {{
            proxy_pass https://leasehold;
            proxy_http_version 1.1;
            proxy_set_header Host $http_host;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $http_connection;
            proxy_ssl_verify on;
            proxy_ssl_server_name on;
            proxy_ssl_trusted_certificate "{ca}";
        }}
    }}
}}
"""

HAPROXY = """
global
    maxconn 200
    log stdout format raw local0
defaults
    mode http
    log global
    option httplog
    timeout connect 5s
    timeout client 60s
    timeout server 60s
listen leasehold
    bind {address} ssl crt "{directory}/gateway.pem" alpn h2,http/1.1
    default-server ssl ca-file "{ca}"
    {servers}
"""


def _is_listening(ip: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((ip, port)) == 0


async def start_gateway(trial: Trial, program: str, config: Path, ip: str, port: int) -> None:
    if not shutil.which(program):
        raise Skipped(f"{program} is not on the PATH")
    log = trial.directory / "gateway.log"
    if program == "nginx":
        gateway = await start_logged(trial.directory / "errors.log", "nginx", "-e", log, "-c", config)
    else:
        gateway = await start_logged(log, "haproxy", "-db", "-f", config)
    trial.cleanup.push_async_callback(kill, gateway)
    await until(f"{program} listens", lambda: gateway.returncode is not None or _is_listening(ip, port))
    if gateway.returncode is not None:
        raise CommandError(f"{program} exited: {log.read_text()}")


def _temporary_paths(directory: Path) -> str:
    return " ".join(f'{kind}_temp_path "{directory}/{kind}";' for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))


async def node_fails(trial: Trial, program: str) -> None:
    """Each node in turn is frozen, and then partitioned, for longer than the TTL. The clients have only the gateway's address."""
    cluster, config, ttl_ms = await trial.own_cluster(), trial.directory / "gateway.conf", 15_000
    ip = private_ips(1)[0]
    ports = {api: free_port(ip) for api in ("http", "grpc")}
    if program == "nginx":
        upgrade = "proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;"
        text = f'daemon off; master_process off; pid "{trial.directory}/nginx.pid"; events {{}} http {{ access_log off;'
        for api, listen, location in ("http", "", f"proxy_pass http://http; {upgrade}"), ("grpc", "http2", "grpc_pass grpc://grpc;"):
            servers = "".join("server {}:{};".format(*getattr(node, api)) for node in cluster.nodes)
            text += f"upstream {api} {{ {servers} }} server {{ listen {ip}:{ports[api]} {listen}; location / {{ {location} }} }}"
        text += f"client_max_body_size 0; {_temporary_paths(trial.directory)} }}"
    else:
        text = "global\n maxconn 200\ndefaults\n mode tcp\n timeout connect 5s\n timeout client 1h\n timeout server 1h\n option httpchk GET /readyz\n"
        for api, port in ports.items():
            text += f"listen {api}\n bind {ip}:{port}\n"
            for number, node in enumerate(cluster.nodes):
                text += " server n{} {}:{} check addr {} port {} inter 1s fall 2\n".format(number, *getattr(node, api), *node.http)
    config.write_text(text)
    await start_gateway(trial, program, config, ip, ports["http"])
    drivers = [await one.driver(f"{ip}:{ports['http' if one.uses_http else 'grpc']}") for one in trial.each_language()]
    holds = [await driver.acquire(trial.unique("kept"), ttl_ms=ttl_ms) for driver in drivers]
    for kind in ("frozen", "partitioned"):
        for node in cluster.nodes:
            trial.step(f"{node.http} is {kind}")
            async with cluster.fault(node, kind):
                await asyncio.gather(*(require_renewed(cluster, hold, ttl_ms) for hold in holds))
            await cluster.until_ready()


async def through_gateway(trial: Trial, program: str) -> None:
    if not shutil.which("openssl"):
        raise Skipped("openssl is not on the PATH")
    cluster, directory = await trial.cluster(size=3, secure=True), trial.directory
    ip = private_ips(1)[0]
    port = free_port(ip)
    certificate, config, log = directory / "gateway.pem", directory / "gateway.conf", directory / "gateway.log"
    request = f"req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=gateway -addext subjectAltName=IP:{ip}"
    await output("openssl", *request.split(), "-out", certificate, "-keyout", f"{certificate}.key")

    nodes = [trial.address(node) for node in cluster.nodes]
    values = {"directory": directory, "address": f"{ip}:{port}", "ca": cluster.ca}
    if program == "nginx":
        paths = _temporary_paths(directory)
        config.write_text(NGINX.format(servers=" ".join(f"server {node};" for node in nodes), temporary_paths=paths, **values))
    else:
        servers = "\n    ".join(f"server node{number} {node}" for number, node in enumerate(nodes, 1))
        config.write_text(HAPROXY.format(servers=servers, **values))
    await start_gateway(trial, program, config, ip, port)

    await trial.set_token(cluster)
    trial.set_ca(certificate)
    driver = await trial.driver(f"https://{ip}:{port}")
    await basic_operations(trial, cluster, driver)
    await asyncio.gather(*(driver.cycle(trial.unique("concurrent")) for _ in range(50)))
    # A WebSocket is logged when it ends.
    await driver.host.kill()
    await until("the log shows a WebSocket", lambda: any("/v1/connect" in line and " 101 " in line for line in log.read_text().split("\n")))
    require(log.read_text().count("/v1/hold") < 10, "the client fell back to plain requests")


SCENARIOS = [Scenario(program, partial(through_gateway, program=program), optional=True) for program in ("nginx", "haproxy")]
SCENARIOS += [
    Scenario(f"{program}-node-fails", partial(node_fails, program=program), MIXED, optional=True) for program in ("nginx", "haproxy")
]
