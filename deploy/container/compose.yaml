# Three nodes on one machine, to try them out:
#
# docker compose --file deploy/container/compose.yaml up --detach
# docker compose --file deploy/container/compose.yaml exec leasehold-0 leasehold cluster status
#
# Clients on this machine:
#   leasehold, Rust               LEASEHOLD_ENDPOINTS=127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420
#   Python, TypeScript, Go, Java  LEASEHOLD_HTTP=127.0.0.1:7402,127.0.0.1:7412,127.0.0.1:7422
#   Redis libraries               redis://127.0.0.1:7403
#   Dapr SDKs                     127.0.0.1:7400 (gRPC) or 127.0.0.1:7402 (HTTP), with the store lockstore
#   Web console                   http://127.0.0.1:7402/
# Containers use leasehold-0 to leasehold-2, each on ports 7400, 7402 and 7403. Sentinel returns these names, so Redis
# failover works only for containers.

# The image is built once, for the first node. The others find it there, and in no registry.

x-node: &node
  image: leasehold:0.7.0
  pull_policy: never
  command:
  - serve
  - --node-id=hostname
  - --peers=1=leasehold-0:7401,2=leasehold-1:7401,3=leasehold-2:7401
  # The ports are published on 127.0.0.1 only.
  - --insecure
  - --listen=0.0.0.0:7400
  - --peer-listen=0.0.0.0:7401
  - --http-listen=0.0.0.0:7402
  - --redis-listen=0.0.0.0:7403
  - --dapr-store=lockstore
  - --dapr-app-id=default
  restart: unless-stopped
  stop_grace_period: 20s

services:
  leasehold-0:
    <<: *node
    build: {context: ../.., dockerfile: deploy/container/Dockerfile}
    hostname: leasehold-0
    volumes: ["data-0:/var/lib/leasehold"]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7402:7402", "127.0.0.1:7403:7403"]
  leasehold-1:
    <<: *node
    hostname: leasehold-1
    volumes: ["data-1:/var/lib/leasehold"]
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7412:7402", "127.0.0.1:7413:7403"]
  leasehold-2:
    <<: *node
    hostname: leasehold-2
    volumes: ["data-2:/var/lib/leasehold"]
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7422:7402", "127.0.0.1:7423:7403"]
  # Forms the cluster, and exits. It changes nothing if the cluster exists.
  # Do not copy this to production: there, emptied nodes must wait for a restore, or they grant locks that are still held.
  init:
    image: leasehold:0.7.0
    pull_policy: never
    command: [cluster, init, "--endpoints=leasehold-0:7400", --timeout=2m]
    depends_on: [leasehold-0, leasehold-1, leasehold-2]

volumes: {data-0: {}, data-1: {}, data-2: {}}
