"""Running a script as ``__main__`` in this process, as ``python`` would. That is no sandbox."""

from __future__ import annotations

import os
import runpy
import secrets
import signal
import sys
import threading
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, chdir, contextmanager, redirect_stdout
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import torch

from solvent.connection.interception import NO_NODE, Intercepted, StandIn, standing_in
from solvent.development import URL_VARIABLE
from solvent.ml.capture.host.source_lines import describe_error
from solvent.ml.capture.host.threads import using_threads
from solvent.ml.certificates.scripts.notebooks import Notebook
from solvent.ml.certificates.scripts.working_folder import anchor_arguments
from solvent.ml.patching import assigning, do_nothing
from solvent.ml.samples.recording import seeded
from solvent.text.files import UnreadableFile

STDOUT = 1
STDERR = 2


class StopScript(BaseException):
    """Ends a script from within a call. Its own ``except Exception`` does not catch this."""


def run_script(
    script: Path | Notebook, arguments: Sequence[str], directory: Path, stand_in: StandIn, threads: int | None
) -> str:
    """Run a script in a ``directory`` until it ends or is stopped. Return how it failed; empty if it did not."""
    path = script.path if isinstance(script, Notebook) else script
    if directory != Path.cwd():
        arguments = anchor_arguments(arguments)
    try:
        with _keeping_interrupts(), _as_own_process(path, arguments), using_threads(threads), standing_in(stand_in):
            os.chdir(directory)
            if isinstance(script, Notebook):
                script.run()
            else:
                runpy.run_path(str(path), run_name="__main__")
    except StopScript:
        pass
    except (Intercepted, UnreadableFile) as error:
        return str(error)
    except SystemExit as error:  # it must not pass for the command's own exit code
        return f"it exited with {error.code!r}. Its arguments go after --" if error.code else ""
    except Exception as error:
        traceback = describe_error(error, path)
        if isinstance(script, Notebook):
            skipped = script.describe_skipped()
            return f"it raised an error{f'. {skipped}' if skipped else ''}:\n{script.locate_frames(traceback)}"
        return f"it raised an error{'' if arguments else ' (any arguments for it go after --)'}:\n{traceback}"
    return ""


@contextmanager
def _as_own_process(path: Path, arguments: Sequence[str]) -> Iterator[None]:
    """Give a script what a new process has, and undo afterwards what scripts commonly change."""
    folder = path.resolve().parent
    with ExitStack() as stack:
        argv = [str(path), *arguments]
        stack.enter_context(assigning(sys, argv=argv, path=[str(folder), *sys.path], dont_write_bytecode=True))
        stack.callback(_forget_neighbours, folder, set(sys.modules))
        stack.enter_context(chdir(Path.cwd()))
        stack.callback(_restore_environment, dict(os.environ))
        os.environ[URL_VARIABLE] = NO_NODE
        stack.enter_context(_printing_to_stderr())
        if find_spec("matplotlib"):
            stack.enter_context(_without_plot_windows())
        stack.enter_context(seeded(2**62 + secrets.randbits(62)))  # a seed of this size counts as none
        stack.enter_context(torch.enable_grad())
        stack.callback(torch.set_default_dtype, torch.get_default_dtype())
        yield


@contextmanager
def _without_plot_windows() -> Iterator[None]:
    """Have Matplotlib draw only into files, whichever backend a script chooses. A window would block it."""
    os.environ["MPLBACKEND"] = "agg"
    import matplotlib

    with matplotlib.rc_context(), assigning(matplotlib, use=do_nothing), warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".* is non-interactive")
        matplotlib.rcParams["backend"] = "agg"
        yield


@contextmanager
def _keeping_interrupts() -> Iterator[None]:
    """Keep Ctrl-C for the verification: a script cannot take over the signal, and one that it catches is repeated."""
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    set_handler = signal.signal
    interrupts = []

    def note(*arguments: Any) -> None:
        interrupts.append(arguments)
        handler(*arguments)

    def set_other_handler(number: int, action: Any) -> Any:
        return note if number == signal.SIGINT else set_handler(number, action)

    set_handler(signal.SIGINT, note)
    try:
        with assigning(signal, signal=set_other_handler):
            yield
    finally:
        set_handler(signal.SIGINT, handler)
        if interrupts:
            handler(*interrupts[0])


def _forget_neighbours(folder: Path, earlier: set[str]) -> None:
    """Let a second run import the script's own modules again, since they may draw its data."""
    for name in sys.modules.keys() - earlier:
        package = name.partition(".")[0]
        file = Path(getattr(sys.modules[name], "__dict__", {}).get("__file__") or "")
        if package not in earlier and (file.parent == folder or file.is_relative_to(folder / package)):
            del sys.modules[name]


def _restore_environment(variables: Mapping[str, str]) -> None:
    os.environ.clear()
    os.environ.update(variables)


@contextmanager
def _printing_to_stderr() -> Iterator[None]:
    """Keep what a script and its child processes print out of the command's report."""
    sys.stdout.flush()
    original = os.dup(STDOUT)
    os.dup2(STDERR, STDOUT)
    try:
        with redirect_stdout(sys.stderr):
            yield
    finally:
        sys.stdout.flush()
        os.dup2(original, STDOUT)
        os.close(original)
