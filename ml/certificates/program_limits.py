"""Compiling the reader's training under the limit on step programs that the publisher's task had."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from solvent.certificates import Verified
from solvent.certificates.records import SettledTask
from solvent.ml.submitter.errors import CaptureFailed
from solvent.ml.training import compiler_version
from solvent.ml.training.program_limit import ProgramLimit, TooManyShapes, limiting_programs
from solvent.ml.training.saved_models.input_files import read_environment

Compiled = TypeVar("Compiled")


def infer_limit(verified: Verified, task: SettledTask) -> ProgramLimit:
    """Return a limit under which a task's file gives that task. No certificate states the one that it had.

    Even a local task may have been compiled for one program, by ``task compile --one-program``.
    """
    return _get_widest(task) if task.spec.program in verified.certified.plans else ProgramLimit.OLD_RUNTIME


def infer_call_limit(verified: Verified, task: SettledTask) -> ProgramLimit:
    """Do as `infer_limit` for a script's calls of `solvent.train`. A local one is never limited to one program."""
    environment = read_environment(verified.folder, task.id)
    is_todays = environment is not None and environment.compiler == compiler_version.CURRENT
    return _get_widest(task) if task.is_local and is_todays else infer_limit(verified, task)


def _get_widest(task: SettledTask) -> ProgramLimit:
    return ProgramLimit.PRIVATE if task.is_private else ProgramLimit.NONE


def compile_limited(limit: ProgramLimit, compile_training: Callable[[], Compiled]) -> Compiled:
    """Compile under a limit, or without it if the training needs more programs. That then shows what differs."""
    try:
        with limiting_programs(limit):
            return compile_training()
    except (TooManyShapes, CaptureFailed) as error:
        if limit is ProgramLimit.NONE or limit.reason not in str(error):  # a subprocess gives only the text
            raise
    with limiting_programs(ProgramLimit.NONE):
        return compile_training()
