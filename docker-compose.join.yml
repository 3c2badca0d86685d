# Joins somebody else's network with a full node. Profiles add a solver, a verifier or a validator, each with a new
# account that the network's faucet funds. See docs/tutorials/join-a-network.md.
#
#   export COMPOSE_FILE=docker-compose.join.yml SOLVENT_JOIN=URL
#   docker compose up --build --detach
#   export COMPOSE_PROFILES=solver,verifier,validator
#   docker compose up --build --detach
#
# For a Compose network on this same machine, add docker-compose.same-host.yml.
# On a long chain a new full node warp syncs, and a validator executes every block. SOLVENT_SYNC=full or warp sets both.
#
# The volume `accounts` has the only copy of the accounts' keys, and `--profile '*' down --volumes` deletes it. To
# delete only the chain, as after the founder has reset the network: `docker compose down`, then `docker compose run --rm reset`.
name: solvent-join

x-service: &service
  pull_policy: never
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  init: true # without it, a process that is still starting ignores SIGTERM
  environment: &environment {TMPDIR: /data} # /tmp is memory, and temporary files can be larger than that
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}

x-running: &running
  <<: *service
  restart: unless-stopped
  stop_grace_period: 60s

x-setup: &setup
  <<: *service
  image: ${COMPOSE_PROJECT_NAME}-node
  environment: {<<: *environment, SOLVENT_URL: "http://node:9944"}
  depends_on: [node]
  healthcheck: {disable: true}

x-worker: &worker
  <<: *running
  image: ${COMPOSE_PROJECT_NAME}-worker
  build: {context: ., target: worker, args: [PIP_EXTRA_INDEX_URL]} # an index of PyTorch's CPU wheels, if that variable is set
  environment:
    <<: *environment
    SOLVENT_URL: "http://node:9944"
    SOLVENT_GENESIS: "${SOLVENT_GENESIS:-${SOLVENT_JOIN}}"
    SOLVENT_CHECKPOINT: "${SOLVENT_CHECKPOINT:-}"

services:
  node:
    <<: *running
    image: ${COMPOSE_PROJECT_NAME}-node
    build: {context: ., target: node}
    command: [node, --join, &join "${SOLVENT_JOIN:?set it to the join URL that the founder handed out}", --base-path, /data, --prometheus-external, --name, node, --rpc-external, --port, "${SOLVENT_PEER_PORT:-30333}"]
    environment: &syncing {<<: *environment, SOLVENT_SYNC: "${SOLVENT_SYNC:-}", SOLVENT_RELAY_BANDWIDTH: "${SOLVENT_RELAY_BANDWIDTH:-}"}
    ports: ["127.0.0.1:${SOLVENT_RPC_PORT:-9944}:9944", "${SOLVENT_PEER_PORT:-30333}:${SOLVENT_PEER_PORT:-30333}"]
    volumes: ["node:/data"]

  solver-setup:
    <<: *setup
    profiles: [solver, solver-gpu]
    command: [setup, worker, solver, /keys/solver.key, --out, /worker/key]
    volumes: ["accounts:/keys", "solver-key:/worker"]

  solver: &solver
    <<: *worker
    profiles: [solver]
    command: [worker, solver, --from, "@/worker/key", --metrics-port, "9615", --metrics-host, 0.0.0.0, --no-rejoin]
    depends_on: {node: {condition: service_started}, solver-setup: {condition: service_completed_successfully}}
    volumes: ["solver:/data", "solver-key:/worker:ro"]

  solver-gpu: # instead of `solver`, with the same account; needs the NVIDIA Container Toolkit
    <<: *solver
    image: ${COMPOSE_PROJECT_NAME}-worker-gpu
    build: {context: ., target: worker-gpu}
    profiles: [solver-gpu]
    command: [worker, solver, --from, "@/worker/key", --metrics-port, "9615", --metrics-host, 0.0.0.0, --device, "${SOLVENT_GPUS:-cuda}", --no-rejoin]
    deploy: {resources: {reservations: {devices: [{driver: nvidia, count: all, capabilities: [gpu]}]}}}

  verifier-setup:
    <<: *setup
    profiles: [verifier]
    command: [setup, worker, verifier, /keys/verifier.key, --out, /worker/key]
    volumes: ["accounts:/keys", "verifier-key:/worker"]

  verifier:
    <<: *worker
    profiles: [verifier]
    command: [worker, verifier, --from, "@/worker/key", --metrics-port, "9615", --metrics-host, 0.0.0.0, --no-rejoin]
    depends_on: {node: {condition: service_started}, verifier-setup: {condition: service_completed_successfully}}
    volumes: ["verifier:/data", "verifier-key:/worker:ro"]

  validator: # a node of its own, which has the session key but not the account's
    <<: *running
    image: ${COMPOSE_PROJECT_NAME}-node
    profiles: [validator]
    entrypoint: [sh, -ec, 'test -s password || (umask 077 && head -c 24 /dev/urandom | base64 >password); exec solvent "$$@"', sh]
    command: [node, --join, *join, --base-path, /data, --prometheus-external, --name, validator, --validator, --password-file, password]
    environment: *syncing
    depends_on: [node]
    volumes: ["validator:/data"]

  validator-setup:
    <<: *setup
    profiles: [validator]
    command: [setup, validator, /keys/validator.key]
    environment: {<<: *environment, SOLVENT_URL: "http://127.0.0.1:9944"}
    network_mode: service:validator # a node generates session keys only for its own machine
    depends_on: [validator]
    volumes: ["accounts:/keys"]

  reset: # not started by `up`: deletes the stopped nodes' chain, and keeps all keys
    <<: *service
    image: ${COMPOSE_PROJECT_NAME}-node
    profiles: [cli]
    network_mode: none
    healthcheck: {disable: true}
    entrypoint: [sh, -euc]
    command:
      - |
        for folder in /nodes/*; do
          if test -e $$folder/db || test -e $$folder/genesis.json; then
            solvent purge-chain --base-path $$folder --leave-network --yes
          fi
        done
        rm -rf /clients/*/solvent/known-networks # or they would refuse the new chain
    volumes:
      - node:/nodes/node
      - validator:/nodes/validator
      - solver:/clients/solver
      - verifier:/clients/verifier
      - cli:/clients/cli

  cli: # not started by `up`: what `docker compose run --rm cli ...` runs. No `depends_on`: `run` would start those
    <<: *worker
    profiles: [cli]
    restart: "no"
    volumes: ["cli:/data", "accounts:/keys", "./examples:/data/examples:ro"]

volumes:
  node:
  accounts:
  solver:
  solver-key:
  verifier:
  verifier-key:
  validator:
  cli:
