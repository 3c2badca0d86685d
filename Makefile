# Everything happens inside .venv. `./run TARGET` is `make TARGET`, after it has installed what the system lacks, make included.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
INSTALL := $(BIN)/python deploy/install.py
IS_SUPPORTED := -c 'import sys; sys.exit(not (3, 11) <= sys.version_info[:2] <= (3, 13))'
# Each of these files says that a set of packages is installed. SOLVENT is all that the demo needs.
SOLVENT := $(VENV)/.installed
DEV := $(VENV)/.installed-dev
DOCS := $(VENV)/.installed-docs
GPU := $(VENV)/.installed-gpu
CLUSTER := $(VENV)/.installed-cluster
FINETUNING := $(VENV)/.installed-finetuning
PYTEST = $(BIN)/python -m pytest $(PYTEST_OPTIONS)
# CI runs a target in two steps, with TIER=ordinary and TIER=thorough. Without TIER, it runs the tests of both.
TIER :=
$(if $(filter-out ordinary thorough,$(TIER)),$(error TIER is ordinary or thorough, not $(TIER)))
AND_TIER := $(if $(TIER), and $(if $(filter ordinary,$(TIER)),not )thorough)
# The folders and files that test-extended collects.
TESTS := tests
CONDA := $(shell command -v micromamba || command -v conda || echo false)
SEEDS ?= 100
CUDA_TOOLS := nvidia-cuda-nvrtc-cu12 nvidia-cuda-cuobjdump nvidia-cuda-nvdisasm
# Tests with real nodes run the sealed runtime, as users do, unless runtime/ has changed since.
AS_USERS = SOLVENT_DRAFT_RUNTIME=$$($(BIN)/python -c 'from solvent.runtime import releases; from solvent.runtime.pallets import system; print(int(system.RULES_VERSION not in releases.DIGESTS))')
KERNEL_SOURCES := $(wildcard ml/exact/csrc/* runtime/blake2b.*)
# Tests start hundreds of processes. Without bytecode each would compile Solvent anew, which doubles the time of its start.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help install install-all format check docs verifier-page bench-page test-page screenshots seal compat-quick test-all test-extended test-newest-torch test test-browser test-clients test-deploy test-gpu test-finetuning test-finetuning-slow test-oldest-libraries test-newest-libraries test-cluster test-stories test-join test-s3 test-links test-platforms test-slow test-gpu-slow compat compat-fixtures demo testnet faults sim sim-ci bench cuda cross exhaustive wheel sanitize clean

help:  ## List the targets
	@./run

install: $(DEV)  ## Install Solvent and its development tools into .venv

install-all: $(DEV) $(DOCS) $(GPU) $(CLUSTER) $(FINETUNING)  ## Also install what the documentation and all other tests need

$(SOLVENT): pyproject.toml setup.py constraints.txt solvent/version.py ml/exact/kernel_build.py $(KERNEL_SOURCES)
	@{ test -x $(BIN)/pip && $(BIN)/python $(IS_SUPPORTED); } || { $(PYTHON) $(IS_SUPPORTED) && $(PYTHON) -m venv --clear $(VENV); } || \
		{ echo "Solvent needs Python 3.11 to 3.13 with its venv module. ./run install finds one, or says how to get it."; exit 1; }
	@echo "Installing into $(VENV) takes some minutes, once. pip's output goes to $(VENV)/install.log."
	@$(INSTALL) pip pip  # the one that comes with Python 3.11 takes twice as long to resolve
	@$(INSTALL) PyTorch torch
	@$(INSTALL) "Solvent and its kernels" --editable '.[ml]'
	@rm -rf $(VENV)/lib/python3*/site-packages/trio-stubs  # libp2p brings stubs of an old trio, which would hide trio's own types
	@touch $@

$(DEV): $(SOLVENT)
	@$(INSTALL) "the development tools" --extra dev
	@touch $@

$(DOCS): $(SOLVENT)
	@$(INSTALL) MkDocs mkdocs mkdocs-material mkdocs-click
	@touch $@

$(GPU): $(SOLVENT)
	@$(INSTALL) "NVIDIA's compiler and disassembler" $(CUDA_TOOLS) nvidia-cuda-runtime-cu12 nvidia-cuda-cccl-cu12
	@$(INSTALL) CUTLASS --no-deps nvidia-cutlass  # only its headers and one example are read
	@touch $@

$(CLUSTER): $(SOLVENT)
	@$(INSTALL) Dask --extra cluster
	@touch $@

$(FINETUNING): $(SOLVENT)
	@$(INSTALL) "Hugging Face's libraries, Lightning and lm-eval" --extra lm-eval sentence-transformers diffusers lightning tensorboard bitsandbytes
	@touch $@

# Releases of a formatter differ in their output, so both are pinned: clang-format in pyproject.toml.
PRETTIER := prettier@3.10.3
HANDWRITTEN_KERNELS := $(filter-out %/operators.h,$(wildcard ml/exact/csrc/*.[ch])) ml/exact/cuda/*.cu ml/exact/cuda/*.cuh web/kernels/*.c
define run_prettier
	@if command -v node >/dev/null && command -v npx >/dev/null; then \
		npx --yes --prefer-offline $(PRETTIER) $(1) 'rpc/explorer/**/*.{js,css}' 'web/**/*.{js,mjs,css}'; \
	else echo "NOT RUN: Prettier on rpc/explorer and web, because it needs Node.js: apt-get install nodejs npm"; fi
endef

format: $(DEV)  ## Format the code, and fix what the linter can
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .
	$(BIN)/clang-format -i $(HANDWRITTEN_KERNELS)
	$(call run_prettier,--write --list-different)

check: $(DEV)  ## Check lint, formatting and types
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/clang-format --dry-run --Werror $(HANDWRITTEN_KERNELS)
	$(call run_prettier,--check)
	$(BIN)/mypy

docs: $(DEV) $(DOCS)  ## Build the documentation site into build/site
	$(BIN)/mkdocs build --strict
	@echo "To read and search it: python3 -m http.server --bind 127.0.0.1 --directory build/site"

verifier-page: $(SOLVENT)  ## Build the page that verifies a model in a browser into build/verifier-page; needs Node.js
	$(BIN)/python -m web.builder build/verifier-page
	@echo "To try it: python3 -m http.server --bind 127.0.0.1 --directory build/verifier-page"

screenshots: $(DEV)  ## Take the manual's screenshots of the explorer, with Chromium
	$(AS_USERS) $(BIN)/python -m tests.explorer.screenshots docs/images

# A third worker uses the core that tests of sockets leave while they wait.
test: $(DEV)  ## Run the fast tests (a few minutes on two cores)
	$(PYTEST) -n 3 --dist worksteal -m "not extended and not story and not slow"

test-all: test test-extended test-stories  ## Run the fast, extended and end-to-end tests

test-extended: $(DEV)  ## Run the tests that take longer
	$(PYTEST) -n 3 --dist worksteal -m "extended and not story and not slow$(AND_TIER)" $(TESTS)

# Only PyTorch is installed there. Solvent, its kernels and the tools are those of .venv, which a .pth file appends to the path.
test-newest-torch: NEWEST ?= build/newest-torch
test-newest-torch: $(DEV)  ## Test model capture with the newest PyTorch, in its own environment (6 GB)
	@test -x $(NEWEST)/bin/pip || $(BIN)/python -m venv $(NEWEST)
	@rm -f $(NEWEST)/lib/python3*/site-packages/tested.pth
	$(NEWEST)/bin/python -m pip install --quiet --disable-pip-version-check --upgrade torch
	@echo "import site; site.addsitedir('$$(realpath $(VENV)/lib/python3*/site-packages)')" >"$$(echo $(NEWEST)/lib/python3*/site-packages)/tested.pth"
	@$(NEWEST)/bin/python -c 'import torch; print("PyTorch", torch.__version__)'
	$(NEWEST)/bin/python -m pytest -n 2 --dist worksteal -m "not slow" tests/ml/capture

test-gpu: $(DEV) $(GPU)  ## Test the GPU kernels without a GPU, on a stand-in for the driver
	$(PYTEST) -n 2 --dist worksteal -m "not slow$(AND_TIER)" tests/gpu

test-gpu-slow: $(DEV) $(GPU)  ## Compile the GPU kernels for older and newer architectures
	$(PYTEST) -n 2 -m slow tests/gpu

test-cluster: $(DEV) $(CLUSTER)  ## Test workers on a Dask cluster; installs Dask
	$(AS_USERS) $(PYTEST) -n 2 --dist worksteal -m "not slow$(AND_TIER)" tests/cluster

# The ordinary stories wait for blocks most of the time. tests/conftest.py puts the long ones first.
test-stories: $(DEV)  ## Run the end-to-end tests, with nodes and workers as processes
	$(AS_USERS) $(PYTEST) -n $(if $(filter ordinary,$(TIER)),5,3) --dist loadfile --no-loadscope-reorder -m "story and not slow$(AND_TIER)"

test-finetuning: $(DEV) $(FINETUNING)  ## Test Transformers, TRL, Sentence Transformers and Lightning; installs them
	$(PYTEST) -n 2 --dist loadfile -m "not slow$(AND_TIER)" tests/finetuning

test-finetuning-slow: $(DEV) $(FINETUNING)  ## Run the long tests of those libraries
	$(PYTEST) -n 2 --dist worksteal -m slow tests/finetuning

# Transformers 5.5 cannot import the `kernels` of .venv, so the release of its own time hides that.
OLDEST_LIBRARIES := transformers==5.5 peft==0.18.1 trl==1.0 accelerate==1.13 'kernels<0.13'
NEWEST_LIBRARIES := --upgrade 'transformers<6' 'peft<1' 'trl<2' 'accelerate<2'
GUARD_TESTS := $(patsubst %,tests/finetuning/test_%.py,replaced_names guard decisions gradient_hooks hooks late_changes resuming trainers)
GUARD_TESTS += tests/finetuning/train/test_interruptions.py::test_the_librarys_checkpoint_resumes_as_it_does_there_and_so_do_the_later_ones
RECIPE_TESTS := $(patsubst %,'tests/finetuning/test_examples.py::test_a_script_ends_within_noise_of_pytorch[%]',text_classification sft dpo)
# Only these libraries are installed in build/$@. PyTorch and all else is that of .venv, which a .pth file appends to the path.
# pytest would find the plugin of .venv's huggingface_hub, which an older one lacks.
define test_libraries
	$(BIN)/python -m venv --clear --without-pip build/$@
	@echo "import site; site.addsitedir('$$(realpath $(VENV)/lib/python3*/site-packages)')" >"$$(echo build/$@/lib/python3*/site-packages)/tested.pth"
	build/$@/bin/python -m pip install --quiet --disable-pip-version-check --no-compile $(1)
	@build/$@/bin/python -m pip list --local --disable-pip-version-check
	build/$@/bin/python -m pytest $(PYTEST_OPTIONS) -p no:huggingface_hub -n 2 --dist loadfile -m "not slow and not thorough" -k "not pinned_versions" $(GUARD_TESTS)
	build/$@/bin/python -m pytest $(PYTEST_OPTIONS) -p no:huggingface_hub -n 2 $(RECIPE_TESTS)
endef

test-oldest-libraries: $(DEV) $(FINETUNING)  ## Test the guards and three recipes with the oldest Transformers, PEFT and TRL of the extra
	$(call test_libraries,$(OLDEST_LIBRARIES))

test-newest-libraries: $(DEV) $(FINETUNING)  ## Test the same with the newest releases that the extra admits
	$(call test_libraries,$(NEWEST_LIBRARIES))

test-browser: $(DEV)  ## Test the explorer in Chromium
	@command -v chromium >/dev/null && command -v chromedriver >/dev/null || { echo "No browser, so nothing was tested: apt-get install chromium chromium-driver"; exit 1; }
	$(AS_USERS) $(PYTEST) -n 2 -m "not slow$(AND_TIER)" tests/explorer

test-page: export PATH := $(PATH):$(CURDIR)/build/geckodriver/bin
test-page: $(DEV) $(FINETUNING) verifier-page  ## Test the verification page in Chromium and Firefox; installs geckodriver from conda-forge
	@command -v geckodriver >/dev/null || $(CONDA) create --quiet --yes --prefix $(CURDIR)/build/geckodriver --channel conda-forge geckodriver || \
		echo "NOT RUN: the tests in Firefox, because they need geckodriver: put it on the PATH, or install micromamba or conda."
	$(PYTEST) -n 2 --dist loadfile tests/web $$(command -v geckodriver >/dev/null || echo --ignore tests/web/test_firefox.py)

test-clients: $(DEV)  ## Test the JavaScript package and third-party JSON-RPC clients against a node
	@command -v node >/dev/null && command -v npm >/dev/null || { echo "No Node.js, so nothing in JavaScript was tested: apt-get install nodejs npm"; exit 1; }
	$(AS_USERS) $(PYTEST) tests/clients

test-deploy: $(DEV)  ## Test deploy/nginx.conf in nginx, and the systemd units
	@PATH=$$PATH:/usr/sbin command -v nginx >/dev/null && command -v systemd-analyze >/dev/null || { echo "No nginx or systemd, so nothing was tested: apt-get install nginx openssl systemd"; exit 1; }
	$(PYTEST) -m "not slow" tests/deploy

test-join: $(DEV)  ## Start, upgrade and join networks in Docker, as the manual does (about an hour)
	@docker compose version >/dev/null && docker info >/dev/null || { echo "No Docker engine with Compose, so nothing was tested."; exit 1; }
	$(PYTEST) -m slow tests/deploy

test-s3: $(DEV)  ## Test --blob-store with MinIO; installs it from conda-forge
	@command -v minio >/dev/null || test -x build/minio/bin/minio || $(CONDA) create --quiet --yes --prefix $(CURDIR)/build/minio --channel conda-forge minio-server || \
		{ echo "No minio, so nothing was tested: put it on the PATH, or install micromamba or conda."; exit 1; }
	PATH="$$PATH:$(CURDIR)/build/minio/bin" $(PYTEST) tests/s3

test-platforms: $(DEV)  ## Verify and replay in Windows' Python under Wine, and in Python 3.14; installs both from conda-forge
	@command -v wine >/dev/null && $(CONDA) --version >/dev/null || \
		{ echo "Nothing was tested: it needs micromamba or conda, and apt-get install wine wine64"; exit 1; }
	$(PYTEST) tests/platforms

test-links: $(DEV)  ## As root: train large tasks over NAT, relays, delay, rate limits and outages (two hours, 6 GB)
	@$(BIN)/python -c 'from tests.support.internet import is_possible; exit(not is_possible())' || \
		{ echo "Nothing was tested: it needs root, /dev/net/tun, and apt-get install iproute2 nftables"; exit 1; }
	$(PYTEST) --capture=no tests/links

test-slow: $(DEV)  ## Run the long tests; installs SeaweedFS and Kubo from conda-forge
	@test -d build/servers/bin || $(CONDA) create --quiet --yes --prefix $(CURDIR)/build/servers --channel conda-forge seaweedfs kubo || \
		echo "SeaweedFS and Kubo could not be installed, which needs micromamba or conda. Their tests need them on the PATH."
	PATH="$$PATH:$(CURDIR)/build/servers/bin" $(PYTEST) -n 3 --dist worksteal -m slow

# Larger fixtures, and the surface of the last release, are used where they lie beside the checkout.
FIXTURES := ../shared/compat
MEANT_BREAKS := tests/compat/meant_breaks.txt
QUICK_FIXTURES := files,keys,blocks,gov,rehearsed,upgraded
define check_fixtures
	@if [ -d $(FIXTURES) ]; then set -e; unset PYTHONPATH SOLVENT_DRAFT_RUNTIME; mkdir -p build; \
		$(BIN)/python $(FIXTURES)/surface.py . >build/surface.json; \
		sed -n 's/^[^#]/--allow=&/p' $(MEANT_BREAKS) | \
			xargs -d '\n' $(BIN)/python $(FIXTURES)/compare.py $(FIXTURES)/surface-*.json build/surface.json; \
		$(BIN)/python $(FIXTURES)/open_fixtures.py . $(1); \
	else echo "NOT RUN: the larger fixtures, because none lie in $(FIXTURES)."; fi
endef

compat: $(DEV)  ## Check that every release's stored data opens, and that the last one's programs and peers work
	$(PYTEST) -n 2 -m "not slow" tests/compat
	$(call check_fixtures)

compat-fixtures: $(DEV)  ## Check only the larger compatibility fixtures
	$(call check_fixtures)

compat-quick: $(DEV)  ## Of those, check only interfaces, files, keys, blocks and governance
	$(call check_fixtures,--only $(QUICK_FIXTURES))

seal: $(DEV)  ## Freeze the draft runtime for a release
	$(BIN)/python deploy/seal_rules.py

demo: $(SOLVENT)  ## Train on MNIST on a local chain, then catch a cheating solver
	@$(BIN)/solvent demo

testnet: $(SOLVENT)  ## Run four validators, a full node and three workers on this machine
	@$(BIN)/solvent testnet 4 --run --workers

faults: $(DEV)  ## Kill, pause and disconnect the containers of docker-compose.yml, and time the recovery
	@$(BIN)/solvent bench recovery --docker

sim: $(DEV)  ## Simulate networks with crashes, partitions and Byzantine validators (SEEDS=1000)
	@$(BIN)/solvent simulate --seeds $(SEEDS)

sim-ci: $(DEV)  ## Simulate 100 networks, and 20 with harsher faults
ifneq ($(TIER),thorough)
	@$(BIN)/solvent simulate --seeds 10
	@$(BIN)/solvent simulate --seeds 2 --harsh
endif
ifneq ($(TIER),ordinary)
	@$(BIN)/solvent simulate --first 10 --seeds 90
	@$(BIN)/solvent simulate --first 2 --seeds 18 --harsh
endif

bench: $(DEV)  ## Compare a bit-exact training step with PyTorch's
	$(BIN)/solvent bench exact

bench-page: $(DEV) verifier-page  ## Compare the verification page's matmul in Chromium with the native one
	@$(BIN)/python -m web.benchmark build/verifier-page

cuda: $(DEV)  ## On an NVIDIA GPU: check the kernels, a LoRA step, tolerant mode and a worker in a dispute
	@$(INSTALL) "NVIDIA's compiler" nvidia-cuda-nvrtc-cu12
	@$(BIN)/solvent bench gpu --only check --keep build

cross: $(DEV)  ## Compare the bits from gcc, clang, zig, all instruction sets, aarch64 and riscv64
	@$(INSTALL) Zig ziglang
	@$(BIN)/solvent bench cross

exhaustive: $(DEV)  ## Check exp, log, tanh, ... on every float32 (an hour on one core; resumes)
	@nice -n 19 $(BIN)/solvent bench exhaustive

sanitize: $(DEV)  ## Run the kernels under the address, undefined-behaviour and thread sanitizers
	@$(BIN)/python -m solvent.cli.main bench sanitize

wheel: $(DEV)  ## Build wheels into dist/, and test them in empty environments
	@$(INSTALL) "the tools that build wheels" build auditwheel patchelf
	@deploy/wheels.sh $(BIN)/python

clean:  ## Remove .venv and everything built
	rm -rf $(VENV) .editable build dist *.egg-info ml/exact/_kernels*.so ml/exact/_kernels.c runtime/_blake2b*.so
