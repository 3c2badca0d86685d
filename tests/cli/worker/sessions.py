"""What a worker needs before it starts: a session, and a proxy key."""

from __future__ import annotations

import io
import shlex
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from solvent.cli.root import solvent
from solvent.ml.workers.resources.limits import Limits
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.telemetry.event_log import EventLog
from tests.scenarios.market import InlineJobs
from tests.support.chain import secret_key_of


def run(command: str) -> str:
    done = CliRunner().invoke(solvent, shlex.split(command)[1:])
    assert done.exit_code == 0, done.output
    return done.stdout


def add_proxy() -> None:
    """Write the tutorial's ``solver.proxy``, for an account that has tokens."""
    run("solvent proxy add --from //Alice --kind worker --cap 2500 --out solver.proxy")


def session_of(folder: Path) -> Session:
    chain: Any = None
    log = EventLog("solver", stream=io.StringIO())
    return Session(chain, secret_key_of("//Solver1"), folder, log, InlineJobs(), limits=Limits(1000, 2000))
