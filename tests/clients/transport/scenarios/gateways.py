"""Real nginx and HAProxy, with a token, and with TLS on both sides. Both offer HTTP/2, which has no upgrade."""

from __future__ import annotations

import asyncio
import shutil
import socket
from functools import partial

from harness.addresses import free_port, private_ips
from harness.checks import Skipped, require, until
from harness.processes import CommandError, kill, output, start_logged
from harness.trial import Scenario, Trial

from .steps import basic_operations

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


async def through_gateway(trial: Trial, program: str) -> None:
    for needed in (program, "openssl"):
        if not shutil.which(needed):
            raise Skipped(f"{needed} is not on the PATH")
    cluster, directory = await trial.cluster(size=3, secure=True), trial.directory
    ip = private_ips(1)[0]
    port = free_port(ip)
    certificate, config, log = directory / "gateway.pem", directory / "gateway.conf", directory / "gateway.log"
    request = f"req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=gateway -addext subjectAltName=IP:{ip}"
    await output("openssl", *request.split(), "-out", certificate, "-keyout", f"{certificate}.key")

    nodes = [trial.address(node) for node in cluster.nodes]
    values = {"directory": directory, "address": f"{ip}:{port}", "ca": cluster.ca}
    if program == "nginx":
        paths = " ".join(f'{kind}_temp_path "{directory}/{kind}";' for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config.write_text(NGINX.format(servers=" ".join(f"server {node};" for node in nodes), temporary_paths=paths, **values))
        gateway = await start_logged(directory / "errors.log", "nginx", "-e", log, "-c", config)
    else:
        servers = "\n    ".join(f"server node{number} {node}" for number, node in enumerate(nodes, 1))
        config.write_text(HAPROXY.format(servers=servers, **values))
        gateway = await start_logged(log, "haproxy", "-db", "-f", config)
    trial.cleanup.push_async_callback(kill, gateway)
    await until(f"{program} listens", lambda: gateway.returncode is not None or _is_listening(ip, port))
    if gateway.returncode is not None:
        raise CommandError(f"{program} exited: {log.read_text()}")

    await trial.set_token(cluster)
    trial.set_ca(certificate)
    driver = await trial.driver(f"https://{ip}:{port}")
    await basic_operations(trial, cluster, driver)
    await asyncio.gather(*(driver.cycle(trial.unique("concurrent")) for _ in range(50)))
    # A WebSocket is logged when it ends.
    await driver.kill()
    await until("the log shows a WebSocket", lambda: any("/v1/connect" in line and " 101 " in line for line in log.read_text().split("\n")))
    require(log.read_text().count("/v1/hold") < 10, "the client fell back to plain requests")


SCENARIOS = [Scenario(program, partial(through_gateway, program=program), optional=True) for program in ("nginx", "haproxy")]
