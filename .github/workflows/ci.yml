name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ordinary:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # .ci/run installs Debian's packages, and only as root. The runner itself is Ubuntu, with another user.
    # The container has neither Docker nor MinIO, so their steps are reported as "not run".
    container:
      image: python:3.11-bookworm
      # Tests wait for orphaned processes to vanish. Chromium and data loaders need shared memory.
      options: --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests run earlier releases from their commits
          persist-credentials: false
      - name: Let root use the runner's clone
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 20 # Debian 12's is too old for the JavaScript client
      - run: .ci/run
        env:
          # Optional: PyTorch's index of CPU wheels saves 5 GB of disk.
          PIP_EXTRA_INDEX_URL: ${{ vars.PIP_EXTRA_INDEX_URL }}
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: logs
          path: build/ci/*.log
