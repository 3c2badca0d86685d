# Opens the network of docker-compose.yml to other machines. See docs/tutorials/join-a-network.md.
#
#   export COMPOSE_FILE=docker-compose.yml:docker-compose.public.yml SOLVENT_PUBLIC_HOST=192.0.2.1
#   docker compose up --build --detach
#   docker compose run --rm invite
#
# Every node publishes a peer port, so that others fetch tasks' data and checkpoints from it without a relay.
# They are 30333 to 30338; SOLVENT_PEER_PORT_PREFIX=3034 makes them 30343 to 30348.

services:
  rpc:
    environment:
      SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST:?set it to the IP address or DNS name at which others reach this machine}:${SOLVENT_PEER_PORT_PREFIX:-3033}3"
      SOLVENT_RPC_CORS: "http://${SOLVENT_PUBLIC_HOST}:${SOLVENT_RPC_PORT:-9944}" # the explorer at the join URL
    ports: !override ["${SOLVENT_RPC_PORT:-9944}:9944", "${SOLVENT_PEER_PORT_PREFIX:-3033}3:30333"]

  validator-1:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:${SOLVENT_PEER_PORT_PREFIX:-3033}4"}
    ports: ["${SOLVENT_PEER_PORT_PREFIX:-3033}4:30333"]

  validator-2:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:${SOLVENT_PEER_PORT_PREFIX:-3033}5"}
    ports: ["${SOLVENT_PEER_PORT_PREFIX:-3033}5:30333"]

  validator-3:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:${SOLVENT_PEER_PORT_PREFIX:-3033}6"}
    ports: ["${SOLVENT_PEER_PORT_PREFIX:-3033}6:30333"]

  validator-4:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:${SOLVENT_PEER_PORT_PREFIX:-3033}7"}
    ports: ["${SOLVENT_PEER_PORT_PREFIX:-3033}7:30333"]

  rpc-2:
    environment: {SOLVENT_PUBLIC_ADDR: "${SOLVENT_PUBLIC_HOST}:${SOLVENT_PEER_PORT_PREFIX:-3033}8"}
    ports: ["${SOLVENT_PEER_PORT_PREFIX:-3033}8:30333"]

  invite: # prints the join URL of the running network
    image: ${COMPOSE_PROJECT_NAME}-node
    pull_policy: never
    profiles: [cli]
    command: [invite, "http://${SOLVENT_PUBLIC_HOST}:${SOLVENT_RPC_PORT:-9944}", --url, "http://rpc:9944"]
    read_only: true
    cap_drop: [ALL]
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    networks: [solvent]
