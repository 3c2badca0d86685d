# A market of its own on one machine: four validators, two full nodes, one with RPC at http://127.0.0.1:9944, and
# three workers. Everybody knows the keys: it is for trying things out. For keys of your own add
# docker-compose.fresh.yml, and to let other machines join, docker-compose.public.yml.
#
#   docker compose up --build --wait
#   docker compose run --rm cli task submit examples/mnist.py --from //Submitter --name mnist --public --yes
#   docker compose run --rm cli task watch mnist
#   docker compose down --volumes
#
# New volumes start on the newest runtime, and existing ones keep theirs: see docs/guides/upgrading.md#a-compose-network.
# A second network on this machine needs its own COMPOSE_PROJECT_NAME, SOLVENT_SUBNET and SOLVENT_RPC_PORT.
name: solvent

x-service: &service
  pull_policy: never # a missing image is built here; a registry's image of the same name would be a stranger's
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  init: true # without it, a process that is still starting ignores SIGTERM
  stop_grace_period: 60s
  environment: &environment {TMPDIR: /data} # /tmp is memory, and temporary files can be larger than that
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}

# Each project has images of its own. Another's build under the same name would make the next `up` recreate every node.
x-node: &node
  <<: *service
  image: ${COMPOSE_PROJECT_NAME}-node
  environment: {<<: *environment, SOLVENT_RELAY_BANDWIDTH: "${SOLVENT_RELAY_BANDWIDTH:-}"}

x-worker: &worker
  <<: *service
  image: ${COMPOSE_PROJECT_NAME}-worker
  environment:
    <<: *environment
    SOLVENT_URL: "http://rpc:9944"
    SOLVENT_GENESIS: "${SOLVENT_GENESIS:-0x6eae2a2aedb1314f9d68d2c339672d7c32a99a3acd233e7dce1846dd5b205062}" # that of --chain local
    SOLVENT_CHECKPOINT: "${SOLVENT_CHECKPOINT:-}"
  depends_on: # Compose stops in the reverse order, and a worker needs another block to leave the draw
    validator-1: {condition: service_started}
    validator-2: {condition: service_started}
    validator-3: {condition: service_started}
    validator-4: {condition: service_started}
    rpc: {condition: service_healthy}
    rpc-2: {condition: service_healthy}

services:
  validator-1:
    <<: *node
    build: {context: ., target: node} # once for all nodes: each build would make another image
    command: [node, --chain, local, --base-path, /data, --prometheus-external, --alice]
    volumes: ["validator-1:/data"]
    networks: {solvent: {ipv4_address: "${SOLVENT_SUBNET:-10.30.33}.11"}}

  validator-2:
    <<: *node
    command: [node, --chain, local, --base-path, /data, --prometheus-external, --bob, --bootnodes, &first "/ip4/${SOLVENT_SUBNET:-10.30.33}.11/tcp/30333/p2p/12D3KooWAwkh5KqynskrynefG5YpyJe3LnWfaxQQAQu9DbzjwFEs"]
    volumes: ["validator-2:/data"]
    networks: {solvent: {ipv4_address: "${SOLVENT_SUBNET:-10.30.33}.12"}}

  validator-3:
    <<: *node
    command: [node, --chain, local, --base-path, /data, --prometheus-external, --charlie, --bootnodes, *first, --bootnodes, &second "/ip4/${SOLVENT_SUBNET:-10.30.33}.12/tcp/30333/p2p/12D3KooWFhm1231BgJXjhdHoVteSygD2ivN7uF5yYKEbMFDyjgxb"]
    volumes: ["validator-3:/data"]
    networks: {solvent: {ipv4_address: "${SOLVENT_SUBNET:-10.30.33}.13"}}

  validator-4:
    <<: *node
    command: [node, --chain, local, --base-path, /data, --prometheus-external, --dave, --bootnodes, *first, --bootnodes, *second]
    volumes: ["validator-4:/data"]
    networks: {solvent: {ipv4_address: "${SOLVENT_SUBNET:-10.30.33}.14"}}

  rpc:
    <<: *node
    command: [node, --chain, local, --base-path, /data, --prometheus-external, --name, rpc, --rpc-external, --faucet, //Ferdie, --bootnodes, *first, --bootnodes, *second]
    ports: ["127.0.0.1:${SOLVENT_RPC_PORT:-9944}:9944"]
    volumes: ["rpc:/data"]
    networks: {solvent: {ipv4_address: "${SOLVENT_SUBNET:-10.30.33}.15"}}

  rpc-2: # of the verifier and the whistleblower, who need not trust the solver's node
    <<: *node
    command: [node, --chain, local, --base-path, /data, --prometheus-external, --name, rpc-2, --rpc-external, --bootnodes, *first, --bootnodes, *second]
    volumes: ["rpc-2:/data"]
    networks: {solvent: {ipv4_address: "${SOLVENT_SUBNET:-10.30.33}.16"}}

  solver:
    <<: *worker
    build: {context: ., target: worker, args: [PIP_EXTRA_INDEX_URL]} # an index of PyTorch's CPU wheels, if that variable is set
    command: [worker, solver, --from, //Solver, --metrics-port, "9615", --metrics-host, 0.0.0.0, --price, "50", --no-rejoin, --tolerant-tasks] # so that a solver that joins can ask less
    volumes: ["solver:/data"]
    networks: [solvent]

  verifier:
    <<: *worker
    command: [worker, verifier, --from, //Verifier, --metrics-port, "9615", --metrics-host, 0.0.0.0, --url, "http://rpc-2:9944", --no-rejoin, --tolerant-tasks]
    volumes: ["verifier:/data"]
    networks: [solvent]

  whistleblower:
    <<: *worker
    command: [worker, whistleblower, --from, //Whistleblower, --metrics-port, "9615", --metrics-host, 0.0.0.0, --url, "http://rpc-2:9944"]
    volumes: ["whistleblower:/data"]
    networks: [solvent]

  cli: # not started by `up`: what `docker compose run --rm cli ...` runs
    <<: *worker
    deploy: {replicas: 0} # with a profile instead, `down --volumes` would leave its volume
    restart: "no"
    depends_on: {} # `run` would start them, and recreate those whose image has changed
    volumes: ["cli:/data", "./examples:/data/examples:ro"]
    networks: [solvent]

networks:
  solvent:
    ipam:
      config: [{subnet: "${SOLVENT_SUBNET:-10.30.33}.0/24"}]

volumes:
  validator-1:
  validator-2:
  validator-3:
  validator-4:
  rpc:
  rpc-2:
  solver:
  verifier:
  whistleblower:
  cli:
