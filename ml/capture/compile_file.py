"""Compile a task file or an archive (.pt2, .onnx) into a bundle.

    python -m solvent.ml.capture.compile_file FILE FOLDER

This runs the user's code, so the command line starts it as a subprocess (`solvent.ml.capture.host.child_process`).
"""

from __future__ import annotations

import argparse
import json
import sys
import warnings
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from solvent.connection.interception import StandIn, standing_in
from solvent.ml.capture.compiler import compile_task
from solvent.ml.capture.frontends.archives import SUFFIXES, Settings, from_archive
from solvent.ml.capture.frontends.overrides import choosing_options, parse_overrides
from solvent.ml.capture.frontends.task_file import from_settings, from_task_file
from solvent.ml.capture.host.child_process import (
    MAY_COMPARE,
    ask_parent,
    fail,
    may_compare,
    report_to_parent,
    warn,
    warn_parent,
)
from solvent.ml.capture.host.source_lines import describe_error
from solvent.ml.capture.host.threads import using_threads
from solvent.ml.capture.init.provenance import forget_origins
from solvent.ml.capture.user_step.wrappers import disabling_wrappers
from solvent.ml.patching import assigning
from solvent.ml.progress import reporting
from solvent.ml.samples.sources import TaskFileError
from solvent.ml.samples.table_header import AmbiguousHeader
from solvent.ml.training.program_limit import ProgramLimit, get_program_limit, limiting_programs
from solvent.ml.training.weights.weight_cache import cache_folder
from solvent.runtime.errors import SolventError


def capture_file(  # noqa: PLR0913 - one for each option of the program
    path: Path,
    folder: Path,
    steps: int | None = None,
    batch_size: int | None = None,
    settings: Settings | None = None,
    shards: int = 1,
    figures: Mapping[str, Any] | None = None,
    on_warning: Callable[[str], None] | None = None,
    as_script: bool = False,
    for_verification: bool = False,
    caches_weights: bool = False,
) -> None:
    """Run a task file, capture its model, and write the bundle to ``folder``.

    ``shards`` is the number of shards that split each batch. ``figures`` override the file's hyperparameters
    (`solvent.ml.capture.frontends.overrides`). ``steps`` overrides its length, which a schedule may depend on. Warnings
    go to ``on_warning``, or are logged. With
    ``as_script``, the initial weights are those of `solvent.train` with the ``settings``' ``reinitialize``, and casts
    round them. With
    ``for_verification``, a trainer may stop early or pick its best checkpoint. ``caches_weights`` is that of
    `compile_task`. Raises `TaskFileError` or the errors of the capture.
    """
    callers_cache = cache_folder().absolute() if caches_weights else None
    constants = {name: value for name, value in (figures or {}).items() if name.isupper()}
    options = {name: value for name, value in (figures or {}).items() if not name.isupper()}
    on_warning = on_warning or partial(warn, str(path))
    with choosing_options(options), _limiting_for(shards), ExitStack() as wrappers:
        seen = wrappers.enter_context(disabling_wrappers())
        seen.is_script = as_script
        if path.suffix in SUFFIXES:
            config = from_archive(path, settings or Settings(), steps, batch_size)
        elif settings not in (None, Settings(reinitialize=True)):
            raise TaskFileError(
                f"{path} defines its own loss, optimizer and data; these options apply only to .pt2 and .onnx archives"
            )
        else:
            config = from_task_file(path, on_warning, steps, batch_size, constants, for_verification, as_script)
        if as_script:
            forget_origins()
            config = replace(config, reinitialize=settings is not None and settings.reinitialize)
            wrappers.close()  # a script's model is saved and loaded again in its own dtypes
        # The file may have changed the environment or the working directory, and with that the cache's place.
        uses_cache = caches_weights and cache_folder().absolute() == callers_cache
        compile_task(config, folder, shards, caches_weights=uses_cache, may_compare=may_compare)


def capture_names(
    names: Mapping[str, Any],
    beside: Path,
    folder: Path,
    steps: int | None = None,
    batch_size: int | None = None,
    shards: int = 1,
    read_built: Callable[[Any, list[str]], Mapping[str, Any]] | None = None,
) -> None:
    """Write the bundle of a task file's settings, as `from_settings` reads them. Raises as `capture_file` does."""
    with disabling_wrappers(), _limiting_for(shards):
        compile_task(from_settings(names, beside, steps, batch_size, read_built), folder, shards)


def _limiting_for(shards: int) -> AbstractContextManager[None]:
    return limiting_programs(ProgramLimit.SHARDS if shards > 1 else get_program_limit())


def _show_warning(show: Callable[..., None], message: Warning | str, *details: Any, **options: Any) -> None:
    """Send a warning about a table to the parent, which shows other output only after a failure."""
    if isinstance(message, AmbiguousHeader):
        warn_parent(" ".join(str(message).splitlines()))
    else:
        show(message, *details, **options)


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m solvent.ml.capture.compile_file")
    parser.add_argument("file", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--steps", type=int)
    parser.add_argument("--batch-size", type=int)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--program-limit", type=ProgramLimit, choices=list(ProgramLimit), default=ProgramLimit.NONE)
    parser.add_argument("--threads", type=int)
    parser.add_argument("--set", metavar="NAME=VALUE", action="append", default=[], dest="figures")
    parser.add_argument(
        "--archive", metavar="JSON", help="set the fields of solvent.ml.capture.frontends.archives.Settings"
    )
    parser.add_argument(
        "--report-progress", action="store_true", help="report progress to the parent process on stderr"
    )
    parser.add_argument("--as-script", action="store_true", help="keep the initial weights that a script would have")
    parser.add_argument("--for-verification", action="store_true", help="accept a trainer that picks its result")
    parser.add_argument("--cache-weights", action="store_true", help="write large weights into the cache of weights")
    parser.add_argument("--ask", type=int, metavar="FD", help="ask the parent on this connection whether to compare")
    parser.add_argument("--guard", type=Path, metavar="DIR", help="stop the file before it changes this folder")
    return parser.parse_args()


def main() -> None:
    """Capture the file on the command line. On failure, print the reason to stderr and exit with code 1."""
    arguments = _parse_arguments()
    if arguments.ask is not None:
        MAY_COMPARE.set(partial(ask_parent, arguments.ask))
    sys.path.append(str(arguments.file.resolve().parent))  # for the user's modules beside it
    try:
        settings = Settings(**json.loads(arguments.archive)) if arguments.archive else None
        figures = parse_overrides(arguments.figures)
        sizes = arguments.steps, arguments.batch_size
        with reporting(report_to_parent) if arguments.report_progress else nullcontext(), ExitStack() as stack:
            stack.enter_context(assigning(warnings, showwarning=partial(_show_warning, warnings.showwarning)))
            stack.enter_context(using_threads(arguments.threads))
            stack.enter_context(limiting_programs(arguments.program_limit))
            if arguments.for_verification:
                stack.enter_context(standing_in(StandIn()))
            if arguments.guard:
                from solvent.ml.capture.host.folder_guard import guarding  # it loads the verifier

                stack.enter_context(guarding(arguments.guard, allows_harmless=True))
            capture_file(
                arguments.file,
                arguments.folder,
                *sizes,
                settings,
                arguments.shards,
                figures,
                warn_parent,
                arguments.as_script,
                arguments.for_verification,
                arguments.cache_weights,
            )
    except SolventError as error:
        fail(str(error))
    except SystemExit as error:
        fail(f"{arguments.file} exited (exit code {error.code}) before the model was captured; remove the exit call")
    except Exception as error:
        if isinstance(error, MemoryError) or "can't allocate memory" in str(error):
            fail(f"not enough memory on this machine to capture {arguments.file}; try smaller tensors or batches")
        advice = "" if arguments.file.suffix == ".py" else " when run as Python (model archives end in .pt2 or .onnx)"
        fail(f"{arguments.file} raised an error{advice}:\n{describe_error(error, arguments.file)}")


if __name__ == "__main__":
    main()
