"""Running `solvent verify` and the compiler in this process, against nodes without a socket."""

from __future__ import annotations

import io
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest import mock

from click.testing import CliRunner

from solvent.cli.verify import command
from solvent.ml.capture import compile_file
from solvent.runtime.errors import SolventError
from tests.solvent.lying_node import Node

URL = "http://node.invalid"


class Compiler:
    """Stands in for the `subprocess` module that starts the compiler. It compiles each command line once. Mutable."""

    DEVNULL, PIPE = subprocess.DEVNULL, subprocess.PIPE

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._results: dict[tuple[str, ...], tuple[Path, int, str]] = {}

    def Popen(self, arguments: list[str], **_: Any) -> Any:
        source, target, *options = arguments[3:]
        key = (str(Path.cwd()), str(Path(source).resolve()), *options)
        if key not in self._results:
            compiled = self._folder / str(len(self._results))
            self._results[key] = compiled, *_compile([source, str(compiled), *options])
        compiled, code, printed = self._results[key]
        if code == 0:
            shutil.copytree(compiled, target, dirs_exist_ok=True)
        return nullcontext(SimpleNamespace(stderr=io.StringIO(printed), returncode=code, kill=lambda: None))


def _compile(arguments: list[str]) -> tuple[int, str]:
    """Return the exit code and the stderr that the compiler's process would have."""
    with (
        tempfile.TemporaryFile("w+") as stderr,
        mock.patch.object(sys, "argv", ["compiler", *arguments]),
        mock.patch.object(sys, "path", list(sys.path)),
    ):
        try:
            with _redirecting_stderr(stderr.fileno()):
                compile_file.main()
        except SystemExit as error:
            return 1, str(error.code)
        stderr.seek(0)
        return 0, stderr.read()


@contextmanager
def _redirecting_stderr(descriptor: int) -> Iterator[None]:
    original = os.dup(2)
    os.dup2(descriptor, 2)
    try:
        yield
    finally:
        os.dup2(original, 2)
        os.close(original)


@dataclass(frozen=True)
class Output:
    """What the command gave. ``crash`` is an exception that it let through."""

    code: int
    text: str
    crash: str

    @property
    def document(self) -> dict[str, Any]:
        return json.loads(self.text) if self.text.startswith("{") else {}

    @property
    def standings(self) -> dict[str, str]:
        return {claim["subject"]: claim["standing"] for claim in self.document.get("claims", ())}


def run_verify(arguments: list[str], node: Node | None, seed: int) -> Output:
    """Run the command. ``node`` answers for `URL`, and the ``seed`` picks the rows of a spot check."""

    def connect(url: str, *_: object) -> Any:
        assert node is not None
        assert url == URL
        failover = SimpleNamespace(listeners=[])
        return SimpleNamespace(url=url, call=node.call, batch=node.batch, close=lambda: None, failover=failover)

    with mock.patch("solvent.client.Transport", connect), mock.patch("random.SystemRandom", partial(Random, seed)):
        result = CliRunner().invoke(command, arguments)
    # Without --json, the command line's root prints Solvent's own errors.
    is_handled = isinstance(result.exception, SystemExit | None) or (
        "--json" not in arguments and isinstance(result.exception, SolventError)
    )
    return Output(result.exit_code, result.stdout, "" if is_handled else repr(result.exception))
