# Three nodes on one machine, to try them out:
#
# docker compose --file deploy/container/compose.yaml up --detach
# docker compose --file deploy/container/compose.yaml exec leasehold-0 leasehold cluster status

# The image is built once, for the first node. The others find it there, and in no registry.

x-node: &node
  image: leasehold:0.2.0
  pull_policy: never
  command:
  - serve
  - --node-id=hostname
  - --peers=1=leasehold-0:7401,2=leasehold-1:7401,3=leasehold-2:7401
  - --bootstrap
  - --listen=0.0.0.0:7400
  - --peer-listen=0.0.0.0:7401
  - --http-listen=0.0.0.0:7402
  - --redis-listen=0.0.0.0:7403
  restart: unless-stopped
  stop_grace_period: 20s

services:
  leasehold-0:
    <<: *node
    build: {context: ../.., dockerfile: deploy/container/Dockerfile}
    hostname: leasehold-0
    volumes: ["data-0:/var/lib/leasehold"]
    ports: ["127.0.0.1:7400:7400"]
  leasehold-1: {<<: *node, hostname: leasehold-1, volumes: ["data-1:/var/lib/leasehold"]}
  leasehold-2: {<<: *node, hostname: leasehold-2, volumes: ["data-2:/var/lib/leasehold"]}

volumes: {data-0: {}, data-1: {}, data-2: {}}
