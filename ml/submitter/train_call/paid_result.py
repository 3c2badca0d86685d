"""The settled task whose weights a model ends with, and its certified folder."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from pathlib import Path
from shlex import quote

from solvent.certificates.collecting import list_lineage_programs
from solvent.certificates.finality_proofs import ProofTooLong, validate_certifiable
from solvent.certificates.plans import LineageTooLarge, require_room
from solvent.client import Client
from solvent.errors import ClientError
from solvent.formats.model_format import PLAIN, ModelFormat
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.backend.objects.digests import digest_weight_roots
from solvent.ml.backend.objects.origin import Origin
from solvent.ml.backend.trained_state import MODEL
from solvent.ml.backend.training import Missing, Result
from solvent.ml.submitter.accounting.journal import find_run, record_result
from solvent.ml.submitter.accounting.task_names import find_task, read_note
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.tasks.results import fetch_format, fetch_trained, write_folder
from solvent.ml.submitter.train_call.call import PaidCall
from solvent.ml.submitter.train_call.model_origin import find_origin
from solvent.ml.training.bundle import Bundle
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line

UNCERTIFIABLE = (
    "no settled task has the weights that it ends with; a callback may have changed them, or they are from the middle "
    "of a task"
)


def require_certifiable(client: Client) -> None:
    """Raise `InvalidRequest` if a task that is yet to be paid could not be certified through this node."""
    try:
        validate_certifiable(client)
    except ProofTooLong as error:
        raise InvalidRequest(f"`certify`: {error}. Nothing was paid") from None


def require_room_in_lineage(client: Client, bundle: Bundle, source_task: bytes) -> None:
    """Raise `InvalidRequest` if the certificate of a task that continues another could not have all their programs."""
    remedy = "Leave out `certify`: `solvent task result` then writes one that lacks the oldest step programs"
    try:
        require_room([bundle.record.train, bundle.record.init, *list_lineage_programs(client, source_task)], remedy)
    except LineageTooLarge as error:
        raise InvalidRequest(f"{error}. Nothing was paid") from None


def find_paid_result(call: PaidCall, start: Origin) -> Result | Missing:
    """Do as `Backend.find_result`. ``start`` is where the weights came from before any checkpoint was loaded."""
    client, loaded = call.payer.client, call.loaded_tasks
    task_id = _find_final_task(call)
    if task_id is None:
        advice = f". To certify the last task's weights, run: {_show_command(client, loaded[-1])}" if loaded else ""
        return Missing(f"{UNCERTIFIABLE}{advice}", f"The model cannot be certified: {UNCERTIFIABLE}{advice}")
    run = find_run(loaded[-1]) if loaded else None
    if run is not None:
        record_result(run, task_id)
    note = read_note(task_id)
    if note is not None and _is_other_part(task_id, loaded):
        print_line(f"The model is the best part's: `solvent task result` fetches it as {note.name!r}.")
    if not loaded:  # the model came from a checkpoint, so no run was opened
        call.certified.validate_owner([task_id], start, advances=False)
    return _PaidResult(call, task_id, start)


def _find_final_task(call: PaidCall) -> bytes | None:
    """Return the settled task whose weights the model holds. The call's own tasks come first, and need no node."""
    weights = digest_weight_roots(call.model)
    for task_id in reversed(call.loaded_tasks):
        note = read_note(task_id)
        if note is not None and note.model == weights:
            return task_id
    return find_origin(call.payer.client, call.model).task


def _is_other_part(task_id: bytes, loaded: list[bytes]) -> bool:
    """Return whether a task is another part of the last ``loaded`` one's run. An earlier call may have loaded it."""
    if not loaded or task_id == loaded[-1]:
        return False
    run = find_run(task_id)
    return task_id in loaded or (run is not None and run == find_run(loaded[-1]))


class _PaidResult(Result):
    def __init__(self, call: PaidCall, task_id: bytes, start: Origin) -> None:
        self._client = call.payer.client
        self._task_id = task_id
        self._last_result = call.last_result
        self.predecessors = start.tasks
        self.command = _show_command(self._client, task_id) + (" --include-data" if call.certified.include_data else "")

    def write(self, folder: Path, include_data: bool, discards_earlier: bool) -> None:
        client, task_id, trained = self._client, self._task_id, self._last_result
        if trained is None or trained.name != task_id:  # an earlier part was the best
            trained = patiently(client, partial(fetch_trained, client, task_id, kept_bundle(task_id)))
        write_folder(client, trained, folder, include_data, discards_earlier, print_line)

    def read_format(self, names: list[str]) -> ModelFormat:
        """Return the format on chain or else, as for a private task, the one that this machine has kept."""
        with suppress(ClientError):  # the model is trained and loaded, so the call must not fail here
            fixed = fetch_format(self._client, self._task_id, [MODEL + name for name in names])
            if fixed.files or fixed.companions:
                return fixed
        bundle = kept_bundle(self._task_id)
        return bundle.model_format if bundle else PLAIN


def _show_command(client: Client, task_id: bytes) -> str:
    """Return the command that writes a task's folder. It uses the task's name if that is unambiguous."""
    note = read_note(task_id)
    name = f"0x{task_id.hex()}"
    if note is not None and not note.name.startswith("-"):
        with suppress(SolventError):
            if find_task(note.name, client) == task_id:
                name = note.name
    return f"solvent task result {quote(name)} --folder FOLDER"
