"""Having a network certify a training that this machine has recorded. Its workers compute every step again."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from solvent.certificates.evidence import LocalTask, show_hash
from solvent.keys import account_of
from solvent.ml.submitter.accounting.journal import list_runs
from solvent.ml.submitter.errors import BudgetExceeded, InvalidRequest, NoResult
from solvent.ml.submitter.request import to_solv
from solvent.ml.submitter.run import SINGLE, Run
from solvent.ml.submitter.tasks.private_tasks import resolve_allowlist
from solvent.ml.submitter.tasks.results import write_folder
from solvent.ml.submitter.train_call.call import Payer
from solvent.ml.submitter.train_call.confirmation import confirm_price, describe_cost
from solvent.ml.submitter.train_call.rounds import follow_round
from solvent.ml.submitter.train_call.training_bar import TrainingBar
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.differences import Kind
from solvent.ml.training.hashing import compute_state_root
from solvent.runtime.pallets.tasks.names import is_name
from solvent.text.terminal import print_line

SAVES_NO_WORK = (
    "This machine samples and trains, since each update needs the one before. The network then repeats the updates and "
    "certifies them. That saves no work: with local=True, you get the same weights at no cost."
)
RECORDING = "recording"
"""The key in a journal's extras of the root in which the run's recording ended."""


def certify_recording(payer: Payer, task: LocalTask, bundle: Bundle, folder: Path | None, include_data: bool) -> None:
    """Submit a finished recording, and put the chain's certificate into ``folder``. A repeated call pays nothing again.

    :raises BudgetExceeded: if the price is above the budget, or the user declines it.
    :raises NoResult: if the task fails, or settles with other bits.
    """
    try:
        run = _find_run(payer, task) or _start_run(payer, task, bundle)
    except (BudgetExceeded, InvalidRequest) as error:
        kept = f"The model is trained, and {folder} has its local certificate" if folder else "The model is trained"
        raise type(error)(f"{str(error).rstrip('.')}. {kept}") from None
    trained = follow_round(run, 0, TrainingBar(run.name, bundle.update_ends))
    if compute_state_root(trained.state) != task.final_root:
        raise NoResult(
            f"task {show_hash(trained.name)} settled with other weights than this machine computed, so no folder got "
            "its certificate"
        )
    print_line(f"The network has certified the same bits as {run.name!r}. {describe_cost(run)}.")
    if folder is not None:
        write_folder(payer.client, trained, folder, include_data, discards_earlier=True, warn=print_line)


def _find_run(payer: Payer, task: LocalTask) -> Run | None:
    """Reopen the run in which an earlier call of this account has submitted the same recording."""
    wanted = (task.final_root.hex(), payer.client.genesis_hash(), account_of(payer.secret_key))
    for folder, journal in list_runs().items():
        if (journal.extras.get(RECORDING), journal.chain, journal.account) == wanted:
            run = Run.open(folder, payer.secret_key, payer.client)
            run.retry()
            if payer.budget is not None:
                run.set_budget(to_solv(payer.budget))
            return run
    return None


def _start_run(payer: Payer, task: LocalTask, bundle: Bundle) -> Run:
    request = replace(payer.request, seed=task.spec.seed)
    run = Run.create(payer.secret_key, payer.client, bundle, SINGLE, request, payer.name or RECORDING, accept=Kind)
    public_name = payer.name if payer.name and is_name(payer.name) else ""
    allowlist = resolve_allowlist(payer.client, request.readers, account_of(payer.secret_key))
    limit = confirm_price(run, payer.budget, public_name, allowlist)
    run.start(limit, public=public_name, **{RECORDING: task.final_root.hex()})
    return run
