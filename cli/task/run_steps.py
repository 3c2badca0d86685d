"""The steps that the paying commands share: confirm a `Run`'s price, start it, and show its events."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from solvent.cli.output import fail, format_amount, say, show_amount
from solvent.cli.prompts import confirm
from solvent.cli.task.options import name_options
from solvent.cli.task.output_files import is_out_named, keeping_foreign
from solvent.cli.task.plans import Curves, show_quote, show_readers, show_result
from solvent.cli.task.report import show_maximum
from solvent.ml.backend.trained_state import require_finite
from solvent.ml.submitter.errors import BudgetExceeded
from solvent.ml.submitter.events import Display, RoundFinished, RunFinished, TaskProgress, TaskReplaced
from solvent.ml.submitter.launch.cost_cap import choose_limit, describe_excess, quote_maximum, suggest_budget
from solvent.ml.submitter.request import to_solv
from solvent.ml.submitter.retry import Waiting, log
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.results import Trained
from solvent.ml.submitter.tasks.task_files import remember_delivered
from solvent.runtime.errors import SolventError


def require_writable(out: Path) -> None:
    if not os.access(out.absolute().parent, os.W_OK):
        fail(f"cannot write the model to {out}: its folder does not exist or is not writable")


def confirm_payment(most: int, limit: int, is_confirmed: bool, fees: int = 0) -> None:
    """Exit unless the user agrees to a run that is quoted at ``most`` nano-SOLV, and starts with this ``limit``."""
    show_maximum(most, fees)
    excess = describe_excess(most, limit)
    if excess:
        say(excess)
    if not is_confirmed and not confirm(f"Spend up to {format_amount(limit)}?", "--yes submits without asking"):
        fail("nothing was submitted")


def start_run(run: Run, out: Path, as_json: bool, budget: int | None, is_confirmed: bool) -> Run:
    """Show what a run costs at most, and start it if the user agrees."""
    maximum = quote_maximum(run)
    limit = choose_limit(run, budget, maximum)
    if run.quote.rounds and not as_json:
        show_quote(run)
        confirm_payment(maximum, limit, is_confirmed, run.quote.fees)
    run.start(limit, out=str(out.absolute()))
    return run


def show_resumed(run: Run, as_json: bool) -> None:
    if not as_json:
        paid = show_amount(run.journal.paid)
        limit = format_amount(run.journal.limit)
        fees = show_amount(run.journal.fees, "up")
        say(f"Resuming {run.name}: {paid} paid for tasks so far and up to {fees} in fees, of a budget of {limit}.")
        show_readers(run)


def follow_run(run: Run, out: Path, as_json: bool, suri: str | None) -> None:
    """Show a run's events, write its model after each round that has one, and report how it ended."""
    display = Display()
    curves = Curves()
    with explaining_resume(run, suri):
        for event in run:
            if isinstance(event, TaskProgress):
                curves.add(event)
            if isinstance(event, RoundFinished):
                best = event.round.ranking[0]
                if not best.job.is_interim:
                    _save(run, run.trained(best), out)
            if as_json and isinstance(event, Waiting | TaskReplaced):
                log(event)
            elif not as_json and not isinstance(event, RunFinished):
                display(event)
        _save(run, run.result(), out)
        show_result(run, out, curves, as_json)


def _save(run: Run, trained: Trained, out: Path) -> None:
    remember_delivered(trained.name)
    require_finite(trained)
    with keeping_foreign(run, out, is_out_named()):
        trained.save(out)


def _format_resume_command(run: Run, suri: str | None) -> str:
    """Return the command that resumes a run, without a secret."""
    words = ["solvent", "task", "resume", run.name]
    if suri:
        words += ["--from", suri if _is_safe_to_print(suri) else "SECRET"]
    return shlex.join(words)


@contextmanager
def explaining_resume(run: Run, suri: str | None) -> Iterator[None]:
    """End the program if a run is interrupted or fails, and print the command that resumes it."""
    resume = "  " + _format_resume_command(run, suri)
    try:
        yield
    except KeyboardInterrupt:
        say("", "Stopped. Tasks that are on chain will still be trained and paid. Resume with:", resume, err=True)
        sys.exit(130)
    except (SolventError, OSError) as error:
        if not run.journal.entries:  # nothing was sent, so there is nothing to resume
            shutil.rmtree(run.folder)
            raise
        if isinstance(error, BudgetExceeded):
            resume += f" --budget {to_solv(suggest_budget(run))}"
        fail(name_options(error), "Resume with:", resume)


def _is_safe_to_print(suri: str) -> bool:
    """Return whether a --from holds no secret: it is @FILE, an address, or a path such as //Alice."""
    if suri.startswith("@"):
        return True
    has_phrase = " " in suri
    has_password = "///" in suri
    return suri.startswith(("//", "5")) and not has_phrase and not has_password
