# Founds the network of docker-compose.yml with newly generated keys, in volumes of its own. See docs/tutorials/join-a-network.md.
#
#   export COMPOSE_FILE=docker-compose.yml:docker-compose.fresh.yml
#   docker compose up --build --detach
#   docker compose run --rm cli task submit examples/mnist.py --from @/keys/network/accounts/submitter.key --public --yes
#
# The volume `founder` keeps all keys. Each node and worker gets only its own.
name: solvent-fresh

x-node: &node
  depends_on: {found: {condition: service_completed_successfully}}

x-validator: &validator
  <<: *node
  command: [node, --chain, genesis.json, --base-path, /data, --prometheus-external, --validator, --password-file, password]

x-naming: &naming # private tasks need a genesis that does not come from a node
  SOLVENT_GENESIS: "${SOLVENT_GENESIS:-@/genesis/genesis.json}"

x-once: &once
  image: ${COMPOSE_PROJECT_NAME}-node
  pull_policy: never
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  init: true
  healthcheck: {disable: true}
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}

x-setup: &setup
  <<: *once
  environment: {SOLVENT_URL: "http://rpc:9944"}
  depends_on: [rpc]
  networks: [solvent]

services:
  found: # generates the keys and the genesis file once, and hands each node its share
    <<: *once
    user: root
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    network_mode: none
    environment: {SUBNET: "${SOLVENT_SUBNET:-10.30.33}"}
    entrypoint: [sh, -euc]
    command:
      - |
        cd /keys
        test -e founded && exec install -m 644 network/genesis.json /genesis
        rm -rf network
        solvent testnet 4 --out network --fresh-keys \
          --host $$SUBNET.11 --host $$SUBNET.12 --host $$SUBNET.13 --host $$SUBNET.14 --host $$SUBNET.15
        for node in validator-1 validator-2 validator-3 validator-4; do
          cp -a network/$$node/keystore network/$$node/password network/$$node/network /nodes/$$node
        done
        cp -a network/accounts/faucet.key /nodes/rpc
        for folder in /nodes/*; do cp network/genesis.json $$folder; done
        install -m 644 network/genesis.json /genesis
        chown -R solvent:solvent /keys /nodes/*
        touch founded
    volumes:
      - founder:/keys
      - genesis:/genesis
      - validator-1:/nodes/validator-1
      - validator-2:/nodes/validator-2
      - validator-3:/nodes/validator-3
      - validator-4:/nodes/validator-4
      - rpc:/nodes/rpc
      - rpc-2:/nodes/rpc-2

  validator-1: *validator
  validator-2: *validator
  validator-3: *validator
  validator-4: *validator

  rpc:
    <<: *node
    command: [node, --chain, genesis.json, --base-path, /data, --prometheus-external, --name, rpc, --rpc-external, --faucet, "@faucet.key"]

  rpc-2:
    <<: *node
    command: [node, --chain, genesis.json, --base-path, /data, --prometheus-external, --name, rpc-2, --rpc-external]

  solver-setup:
    <<: *setup
    command: [setup, worker, solver, /keys/network/accounts/solver.key, --out, /worker/key]
    volumes: ["founder:/keys:ro", "solver-key:/worker"]

  solver:
    command: [worker, solver, --from, "@/worker/key", --metrics-port, "9615", --metrics-host, 0.0.0.0, --price, "50", --no-rejoin]
    depends_on: {solver-setup: {condition: service_completed_successfully}}
    environment: *naming
    volumes: ["solver-key:/worker:ro", "genesis:/genesis:ro"]

  verifier-setup:
    <<: *setup
    command: [setup, worker, verifier, /keys/network/accounts/verifier.key, --out, /worker/key]
    volumes: ["founder:/keys:ro", "verifier-key:/worker"]

  verifier:
    command: [worker, verifier, --from, "@/worker/key", --metrics-port, "9615", --metrics-host, 0.0.0.0, --url, "http://rpc-2:9944", --no-rejoin]
    depends_on: {verifier-setup: {condition: service_completed_successfully}}
    environment: *naming
    volumes: ["verifier-key:/worker:ro", "genesis:/genesis:ro"]

  whistleblower-setup:
    <<: *setup
    command: [setup, worker, whistleblower, /keys/network/accounts/whistleblower.key, --out, /worker/key]
    volumes: ["founder:/keys:ro", "whistleblower-key:/worker"]

  whistleblower:
    command: [worker, whistleblower, --from, "@/worker/key", --metrics-port, "9615", --metrics-host, 0.0.0.0, --url, "http://rpc-2:9944"]
    depends_on: {whistleblower-setup: {condition: service_completed_successfully}}
    environment: *naming
    volumes: ["whistleblower-key:/worker:ro", "genesis:/genesis:ro"]

  cli:
    environment: *naming
    volumes: ["founder:/keys:ro", "genesis:/genesis:ro"]

volumes:
  founder:
  genesis:
  solver-key:
  verifier-key:
  whistleblower-key:
