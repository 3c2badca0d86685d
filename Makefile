# Everything happens inside .venv. `./run TARGET` is `make TARGET`, after it has installed what the system lacks, make included.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
INSTALL := $(BIN)/python -m pip install --disable-pip-version-check --constraint constraints.txt
SEEDS ?= 100
CUDA_TOOLS := nvidia-cuda-nvrtc-cu12 nvidia-cuda-cuobjdump nvidia-cuda-nvdisasm
# Tests with real nodes run the sealed runtime, as users do, unless runtime/ has changed since.
AS_USERS = SOLVENT_DRAFT_RUNTIME=$$($(BIN)/python -c 'from solvent.runtime import releases; from solvent.runtime.pallets import system; print(int(system.RULES_VERSION not in releases.DIGESTS))')
KERNEL_SOURCES := $(wildcard ml/exact/csrc/* runtime/blake2b.*)
# Tests start hundreds of processes. Without bytecode each would compile Solvent anew, which doubles the time of its start.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help install format check docs seal compat-quick test-all test-extended test-newest-torch test test-browser test-clients test-deploy test-gpu test-finetuning test-cluster test-stories test-join test-s3 test-links test-slow compat demo testnet faults sim sim-ci bench cuda cross exhaustive wheel sanitize clean

help:  ## List the targets
	@./run

install: $(STAMP)  ## Create .venv and install Solvent, its kernels and its tools

$(STAMP): pyproject.toml setup.py constraints.txt ml/exact/kernel_build.py $(KERNEL_SOURCES)
	@test -x $(BIN)/pip || { $(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' && $(PYTHON) -m venv --clear $(VENV); } || \
		{ echo "Python 3.11 or newer with its venv module is needed: ./run install installs what this system lacks."; exit 1; }
	@echo "Installing into $(VENV) (minutes, once; if it breaks off, the same command goes on) ..."
	@$(INSTALL) torch && $(INSTALL) --editable '.[ml,dev]' || \
		{ echo "Not everything was installed, as the lines above say. (After 'Retrying', it is the network.) The same command goes on."; exit 1; }
	@rm -rf $(VENV)/lib/python3*/site-packages/trio-stubs  # libp2p brings stubs of an old trio, which would hide trio's own types
	@cp deploy/solvent.pth $(VENV)/lib/python3*/site-packages/  # pip leaves it out of editable installations
	@touch $(STAMP)

format: $(STAMP)  ## Rewrite the code in the house format
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

check: $(STAMP)  ## Lint, formatting and strict types
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy

docs: $(STAMP)  ## Build the documentation site into build/site
	@$(INSTALL) --quiet mkdocs mkdocs-material mkdocstrings-python mkdocs-click
	$(BIN)/mkdocs build --strict
	@echo "To read and search it: python3 -m http.server --bind 127.0.0.1 --directory build/site"

test: $(STAMP)  ## The fast tests (under five minutes on two cores)
	$(BIN)/python -m pytest -n 2 --dist worksteal -m "not extended and not story and not slow"

test-all: test test-extended test-stories  ## The fast tests, the extended ones and the stories

test-extended: $(STAMP)  ## The tests that take longer
	$(BIN)/python -m pytest -n 3 --dist worksteal -m "extended and not story and not slow"

# Only PyTorch is installed there. Solvent, its kernels and the tools are those of .venv, which a .pth file appends to the path.
test-newest-torch: NEWEST ?= build/newest-torch
test-newest-torch: $(STAMP)  ## The capture tests against the newest PyTorch, in an environment of its own (6 GB)
	@test -x $(NEWEST)/bin/pip || $(BIN)/python -m venv $(NEWEST)
	@rm -f $(NEWEST)/lib/python3*/site-packages/tested.pth
	$(NEWEST)/bin/python -m pip install --quiet --disable-pip-version-check --upgrade torch
	@echo "import site; site.addsitedir('$$(realpath $(VENV)/lib/python3*/site-packages)')" >"$$(echo $(NEWEST)/lib/python3*/site-packages)/tested.pth"
	@$(NEWEST)/bin/python -c 'import torch; print("PyTorch", torch.__version__)'
	$(NEWEST)/bin/python -m pytest -n 2 --dist worksteal -m "not slow" tests/ml/capture

test-gpu: $(STAMP)  ## The GPU kernels without a GPU: NVRTC's PTX on a stand-in for the driver, and counts in the machine code
	@$(INSTALL) --quiet $(CUDA_TOOLS) nvidia-cuda-runtime-cu12 nvidia-cuda-cccl-cu12
	@$(INSTALL) --quiet --no-deps nvidia-cutlass  # only its headers and one example are read
	$(BIN)/python -m pytest -n 2 --dist worksteal -m "not slow" tests/gpu

test-cluster: $(STAMP)  ## Workers on a Dask scheduler with worker processes, which it installs
	@$(INSTALL) --quiet --editable '.[cluster]'
	$(AS_USERS) $(BIN)/python -m pytest tests/cluster

test-stories: $(STAMP)  ## Nodes, workers and people as processes of their own: some minutes
	$(AS_USERS) $(BIN)/python -m pytest -m story

test-finetuning: $(STAMP)  ## Scripts for Transformers, TRL, Sentence Transformers and Lightning, which it installs
	@$(INSTALL) --quiet --editable '.[huggingface]' sentence-transformers lightning tensorboard
	$(BIN)/python -m pytest -n 2 --dist loadfile -m "not slow" tests/finetuning

test-browser: $(STAMP)  ## The explorer in a real Chromium
	@command -v chromium >/dev/null && command -v chromedriver >/dev/null || { echo "No browser, so nothing was tested: apt-get install chromium chromium-driver"; exit 1; }
	$(AS_USERS) $(BIN)/python -m pytest tests/explorer

test-clients: $(STAMP)  ## The JavaScript package in TypeScript, and other people's JSON-RPC clients, on a running node
	@command -v node >/dev/null && command -v npm >/dev/null || { echo "No Node.js, so nothing in JavaScript was tested: apt-get install nodejs npm"; exit 1; }
	$(AS_USERS) $(BIN)/python -m pytest tests/clients tests/rpc/transport/test_interop.py

test-deploy: $(STAMP)  ## deploy/nginx.conf in a real nginx, and the systemd units
	@PATH=$$PATH:/usr/sbin command -v nginx >/dev/null && command -v systemd-analyze >/dev/null || { echo "No nginx or systemd, so nothing was tested: apt-get install nginx openssl systemd"; exit 1; }
	$(BIN)/python -m pytest -m "not slow" tests/deploy

test-join: $(STAMP)  ## With Docker: found a network, join it, earn a fee and author a block (20 minutes)
	@docker compose version >/dev/null && docker info >/dev/null || { echo "No Docker engine with Compose, so nothing was tested."; exit 1; }
	$(BIN)/python -m pytest tests/deploy/test_joining.py

test-s3: $(STAMP)  ## A node's --blob-store in a real MinIO, which is installed from conda-forge into build/minio
	@command -v minio >/dev/null || test -x build/minio/bin/minio || $$(command -v micromamba || command -v conda || echo false) create --quiet --yes --prefix $(CURDIR)/build/minio --channel conda-forge minio-server || \
		{ echo "No minio, so nothing was tested: put it on the PATH, or install micromamba or conda."; exit 1; }
	PATH="$$PATH:$(CURDIR)/build/minio/bin" $(BIN)/python -m pytest tests/s3

test-links: $(STAMP)  ## As root: a 300 MB task on machines with NAT, delay and rate limits, while a node dies (30 minutes, 6 GB)
	@$(BIN)/python -c 'from tests.support.internet import is_possible; exit(not is_possible())' || \
		{ echo "Nothing was tested: it needs root, /dev/net/tun, and apt-get install iproute2 nftables"; exit 1; }
	$(BIN)/python -m pytest --capture=no tests/links

test-slow: $(STAMP)  ## The long property tests and stories
	$(BIN)/python -m pytest -m slow --ignore tests/links

# Larger fixtures, and the surface that each release had, are used where they lie beside the checkout.
FIXTURES := ../shared/compat
QUICK_FIXTURES := files,keys,blocks,gov,rehearsed,upgraded
define check_fixtures
	@if [ -d $(FIXTURES) ]; then set -e; unset PYTHONPATH SOLVENT_DRAFT_RUNTIME; mkdir -p build; \
		$(BIN)/python $(FIXTURES)/surface.py . >build/surface.json; \
		for released in $(FIXTURES)/surface-*.json; do $(BIN)/python $(FIXTURES)/compare.py $$released build/surface.json; done; \
		$(BIN)/python $(FIXTURES)/open_fixtures.py . $(1); \
	else echo "NOT RUN: the larger fixtures, because none lie in $(FIXTURES)."; fi
endef

compat: $(STAMP)  ## Whether all that the releases stored still opens, and all that they offered is there
	$(BIN)/python -m pytest -n 2 -m "not slow" tests/compat
	$(call check_fixtures)

compat-quick: $(STAMP)  ## Of the larger fixtures only surfaces, files, keys, blocks and governance
	$(call check_fixtures,--only $(QUICK_FIXTURES))

seal: $(STAMP)  ## Seal the draft runtime, and make this the release that has it
	$(BIN)/python deploy/seal_rules.py

demo: $(STAMP)  ## Train a network on real digits, catch a cheat down to one multiplication
	@$(BIN)/solvent demo

testnet: $(STAMP)  ## Run four validators, a full node and three workers on this machine
	@$(BIN)/solvent testnet 4 --run --workers

faults: $(STAMP)  ## Kill, pause and disconnect the containers of docker-compose.yml, and time the recovery
	@$(BIN)/solvent bench recovery --docker

sim: $(STAMP)  ## Simulate networks with crashes, partitions and liars (SEEDS=1000)
	@$(BIN)/solvent simulate --seeds $(SEEDS)

sim-ci: $(STAMP)  ## The simulations of continuous integration: 100 networks, and 20 under harsher trouble
	@$(BIN)/solvent simulate --seeds 100
	@$(BIN)/solvent simulate --seeds 20 --harsh

bench: $(STAMP)  ## Measure, as ratios in one run
	$(BIN)/solvent bench exact

cuda: $(STAMP)  ## On a machine with an NVIDIA GPU: the same bits there, and how fast
	@echo "Installing NVIDIA's compiler and cuBLAS (700 MB, once) ..."
	@$(INSTALL) --quiet $(CUDA_TOOLS)
	@$(INSTALL) --quiet nvidia-cublas-cu12 || echo "Without cuBLAS there is nothing to compare the speed of products with."
	@$(BIN)/solvent bench card --keep build

cross: $(STAMP)  ## The same bits from gcc, clang, zig, all instruction sets, aarch64 and riscv64
	@$(INSTALL) --quiet ziglang
	@$(BIN)/solvent bench cross

exhaustive: $(STAMP)  ## Every float through exp, log, tanh, ... (an hour of one core; goes on where it was broken off)
	@nice -n 19 $(BIN)/solvent bench exhaustive

sanitize: $(STAMP)  ## The kernels under address, undefined-behaviour and thread sanitizers, on random and hostile programs
	@$(BIN)/python -m solvent.cli.main bench sanitize

wheel: $(STAMP)  ## Wheels with and without compiled kernels in dist/, tried in empty environments
	@$(INSTALL) --quiet build auditwheel patchelf
	@deploy/wheels.sh $(BIN)/python

clean:  ## Remove .venv and everything built
	rm -rf $(VENV) build dist *.egg-info ml/exact/_kernels*.so ml/exact/_kernels.c runtime/_blake2b*.so
