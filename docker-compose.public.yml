# Opens the network of docker-compose.yml to other machines. See docs/join-a-network.md.
#
#   export COMPOSE_FILE=docker-compose.yml:docker-compose.public.yml SOLVENT_PUBLIC_HOST=192.0.2.1
#   docker compose run --build --rm invite
#
# Every node publishes a peer port, because nodes fetch tasks' data and checkpoints only from their direct peers.

services:
  rpc:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST:?set it to the IP address or DNS name at which others reach this machine}:30333"}
    ports: !override ["9944:9944", "30333:30333"]

  validator-1:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:30334"}
    ports: ["30334:30333"]

  validator-2:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:30335"}
    ports: ["30335:30333"]

  validator-3:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:30336"}
    ports: ["30336:30333"]

  validator-4:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:30337"}
    ports: ["30337:30333"]

  rpc-2:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:30338"}
    ports: ["30338:30333"]

  invite: # starts everything, then prints the join URL
    image: solvent-node
    pull_policy: never
    profiles: [cli]
    command: [invite, "http://${SOLVENT_PUBLIC_HOST}:9944", --url, "http://rpc:9944"]
    depends_on: [validator-1, validator-2, validator-3, validator-4, solver, verifier, whistleblower]
    read_only: true
    cap_drop: [ALL]
    networks: [solvent]
