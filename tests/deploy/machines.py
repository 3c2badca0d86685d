"""Shells that run the manual's commands against a real Docker engine."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from solvent.runtime.releases.versions import newest_sealed
from tests.support.sealed import ALL_COMMITS

ROOT = Path(__file__).resolve().parents[2]
NODES = ("validator-1", "validator-2", "validator-3", "validator-4", "rpc", "rpc-2")


def require_docker(probe: str = "docker compose version && docker info") -> None:
    if subprocess.run(probe, shell=True, capture_output=True).returncode:
        pytest.skip(f"NOT RUN: `{probe}` fails")


def commands_under(heading: str, page: str = "tutorials/join-a-network.md") -> str:
    """Return the shell commands of a section of the manual, without its subsections."""
    section = (ROOT / "docs" / page).read_text("utf-8").split(f"## {heading}\n")[1].split("\n##")[0]
    return "".join(re.findall(r"```sh\n(.*?)```", section, flags=re.DOTALL))


def require_release_to_upgrade(guide: str) -> str:
    """Return the last release before the runtime that the upgrade guide proposes. Skip while that one is a draft."""
    version = newest_sealed()
    if f"upgrade {version + 1} " in commands_under("By a vote", guide):
        pytest.skip(f"the guide is about runtime version {version + 1}, which is not sealed yet")
    return [release for release in ALL_COMMITS if release.startswith(f"0.{version - 1}.")][-1]


class Machine:
    """A shell in the clone, with a Compose project of its own. Mutable: it keeps its variables between commands."""

    def __init__(self, name: str, folder: Path, **variables: str) -> None:
        inherited = {key: value for key, value in os.environ.items() if not key.startswith(("COMPOSE_", "SOLVENT_"))}
        self.variables = {**inherited, "COMPOSE_PROJECT_NAME": f"solvent-test-{name}", **variables}
        self.saved, self.errors = folder / f"{name}.env", ""

    def run(self, commands: str) -> str:
        """Run commands, fail if one does, and return their output."""
        script = f"trap 'env -0 >{self.saved}' EXIT; set -aeo pipefail\n{commands}"
        done = subprocess.run(
            ["bash", "-c", script], cwd=ROOT, env=self.variables, input="", capture_output=True, text=True
        )
        self.variables = dict(one.split("=", 1) for one in self.saved.read_text().split("\0") if one)
        self.errors = done.stderr
        print(f"$ {commands}\n{done.stdout[-3000:]}")
        assert done.returncode == 0, f"{commands}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
        return done.stdout

    def call(self, service: str, method: str, *params: str) -> Any:
        return json.loads(self.run(f"docker compose exec -T {service} solvent rpc call {method} {' '.join(params)}"))

    def remove(self) -> None:
        if "COMPOSE_FILE" in self.variables:
            self.run("docker compose --profile '*' logs --tail 8 | cut -c-220 | tail -n 30 || true")
            self.run("docker compose --profile '*' down --volumes --remove-orphans --timeout 2")

    def assert_workers_leave_the_draw(self, *workers: str) -> None:
        """Stop the project, and check that these idle workers paused their asks and that no container was killed."""
        self.run("docker compose stop")
        for worker in workers:
            last_lines = self.run(f"docker compose logs --tail 3 {worker}")
            assert re.search(r" paused .*\n.* It is safe to switch off .*\n.* stopped\n$", last_lines)
        codes = self.run("docker compose ps --all --format '{{.ExitCode}}'")
        assert set(codes.split()) == {"0"}


def wait(condition: Callable[[], Any], what: str, seconds: float, interval: float = 10.0) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"{what}: not within {seconds:.0f} seconds"
        time.sleep(interval)
