"""``solvent.train(..., certify=FOLDER)``: checking the folder before anything is paid, and writing it afterwards."""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any

from torch import nn

from solvent.certificates.finality_proofs import ProofTooLong, validate_certifiable
from solvent.certificates.records import verify_evidence
from solvent.client import Client
from solvent.formats.model_format import ModelFormat
from solvent.machine.directories import expand_home
from solvent.ml.backend.objects.user_objects import digest_weight_roots
from solvent.ml.capture.model_folder.companions import find_processor
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.submitter.accounting.journal import find_run, record_result
from solvent.ml.submitter.accounting.task_names import find_task, read_note
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.tasks.results import Trained, fetch_trained, validate_consent, write_folder
from solvent.ml.submitter.tasks.task_files import kept_bundle
from solvent.ml.submitter.train_call.model_origin import Origin
from solvent.ml.train.unsaved_changes import describe_unsaved_changes, read_trained_format
from solvent.ml.training.saved_models.folder_update import WEIGHTS_FILES, EarlierResult, validate_destination
from solvent.ml.training.saved_models.model_folder import explain_unfixed_files
from solvent.ml.training.saved_models.suggestion import describe_verification
from solvent.ml.training.tensors import ArtifactError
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


def refuse_folder(fault: str, advice: str, is_local: bool) -> InvalidRequest:
    """Return the error for an unusable ``certify`` folder. Only a call on a network could have paid."""
    sentence = advice[0].upper() + advice[1:] if is_local else f"Nothing was paid; {advice}"
    return InvalidRequest(f"`certify`: {fault}. {sentence}")


@dataclass
class CertifiedFolder:
    """The folder that a call writes; without a ``path``, the call only prints how to get one. Mutable."""

    path: Path | None = None
    trainer: Any = None
    """The library's trainer, which has the tokenizer; None for a plain call."""
    include_data: bool = False
    loaded_tasks: list[bytes] = field(default_factory=list)
    """The tasks whose results the call has loaded, in order."""
    last_result: Trained | None = None
    tried_format: ModelFormat | None = None
    """The format of the compiler's trial load; None if more than the saved tensors may have changed since."""
    is_local: bool = False

    @classmethod
    def of(
        cls, certify: str | os.PathLike[str] | None, trainer: Any, include_data: bool = False, is_local: bool = False
    ) -> CertifiedFolder:
        """Return the folder that the user named. Raises `InvalidRequest` if it cannot hold a certified model."""
        validate_consent(include_data)
        if certify is None and include_data:
            raise InvalidRequest("`include_data` adds the rows to a certified folder: name that with `certify`")
        if certify is None:
            return cls(trainer=trainer)
        if not isinstance(certify, str | os.PathLike) or certify == "":
            raise InvalidRequest(f"`certify` is {certify!r}; it must be the path of a folder")
        path = expand_home(Path(certify)).absolute()  # a callback may change the working directory
        try:
            validate_destination(path)
        except ArtifactError as error:
            raise InvalidRequest(f"`certify`: {error}{'' if is_local else '. Nothing was paid'}") from None
        if EarlierResult.read(path) is None and any((path / name).exists() for name in WEIGHTS_FILES):
            raise refuse_folder(f"{path} holds another model", "choose a new or empty folder", is_local)
        output = _find_checkpoint_folder(trainer)
        if output is not None and output.resolve().is_relative_to(path.resolve()):
            raise refuse_folder(
                f"the trainer saves its checkpoints in {output}, and a folder with those does not verify",
                f"choose another folder, such as {str(output / 'certified')!r}",
                is_local,
            )
        return cls(path, trainer, include_data, is_local=is_local)

    def validate_owner(self, own_tasks: Collection[bytes], start: Origin, advances: bool) -> None:
        """Raise `InvalidRequest` if the folder holds the certified model of another training.

        :param own_tasks: the tasks that an earlier call of this training submitted.
        :param start: where the model's weights come from.
        :param advances: whether the call is one of a loop, which replaces the model of the call before. After a
            restart, the loop's first call finds the model of a later one.
        """
        earlier = EarlierResult.read(self.path) if self.path else None
        if earlier is None or earlier.task_id in own_tasks:
            return
        if advances and earlier.task_id in start.tasks:  # the model of the call before
            return
        if advances and not _list_lineage(earlier).isdisjoint(own_tasks):  # the model of a later call
            return
        if self.is_local and earlier.task_id in start.tasks:  # as when a notebook's cell is run again
            raise refuse_folder(
                f"{self.path} holds this model after an earlier call, and this call would train it further",
                "to start again, build the model again; to continue, pass advance=True or choose another folder",
                self.is_local,
            )
        raise refuse_folder(
            f"{self.path} holds {earlier.describe()}, which is not this training",
            "choose another folder, or delete that one",
            self.is_local,
        )

    def announce_replacement(self, own_tasks: Collection[bytes]) -> None:
        """Say so if the folder holds another model than the result of one of the ``own_tasks``."""
        earlier = EarlierResult.read(self.path) if self.path else None
        if earlier is not None and earlier.task_id not in own_tasks:
            print_line(f"This call replaces the model and the certificate in {self.path}.")

    def note_loaded(self, trained: Trained) -> None:
        """Note that the model holds a task's result."""
        self.loaded_tasks.append(trained.name)
        self.last_result = trained

    def finish(self, client: Client, model: nn.Module, start: Origin) -> None:
        """Write the folder of the weights that the model ends with or, without a ``path``, print how to get one.

        If the model or its tokenizer is not the folder's, the last line says so.

        :raises NoResult: if the folder cannot be written.
        """
        task_id = self._find_final_task(client, model)
        if task_id is None:
            self._report_uncertifiable(client)
            return
        run = find_run(self.loaded_tasks[-1]) if self.loaded_tasks else None
        if run is not None:
            record_result(run, task_id)
        note = read_note(task_id)
        if note is not None and self._is_other_part(task_id):
            print_line(f"The model is the best part's: `solvent task result` fetches it as {note.name!r}.")
        command = _show_command(client, task_id) + (" --include-data" if self.include_data else "")
        if self.path is None:
            print_line(f"For a folder with the model and its certificate, pass certify=FOLDER, or run: {command}")
        else:
            self._certify(client, self.path, task_id, start, command)
        warning = describe_unsaved_changes(
            partial(read_trained_format, client, task_id),
            unwrap(model),
            find_processor(self.trainer),
            self.tried_format,
        )
        if warning:
            print_line(warning)

    def _is_other_part(self, task_id: bytes) -> bool:
        """Return whether a task is another part of the last loaded one's run. An earlier call may have loaded it."""
        if not self.loaded_tasks or task_id == self.loaded_tasks[-1]:
            return False
        run = find_run(task_id)
        return task_id in self.loaded_tasks or (run is not None and run == find_run(self.loaded_tasks[-1]))

    def _certify(self, client: Client, path: Path, task_id: bytes, start: Origin, command: str) -> None:
        if not self.loaded_tasks:  # the model came from a checkpoint, so no run was opened
            self.validate_owner([task_id], start, advances=False)
        try:
            self._write(client, path, task_id, start)
        except SolventError as error:
            raise NoResult(
                f"the model is trained and loaded, but {path} was not written: {error}. Write it at no cost "
                f"with: {command}"
            ) from error
        explanation = explain_unfixed_files(path)
        if explanation:
            print_line(explanation)
        print_line(f"Wrote the model and its certificate. {describe_verification(path)}")

    def _find_final_task(self, client: Client, model: nn.Module) -> bytes | None:
        """Return the settled task whose weights the model holds. The call's own tasks come first, and need no node."""
        weights = digest_weight_roots(model)
        for task_id in reversed(self.loaded_tasks):
            note = read_note(task_id)
            if note is not None and note.model == weights:
                return task_id
        return Origin.of(client, model).task

    def _write(self, client: Client, path: Path, task_id: bytes, start: Origin) -> None:
        trained = self.last_result
        if trained is None or trained.name != task_id:  # an earlier part was the best
            trained = patiently(client, partial(fetch_trained, client, task_id, kept_bundle(task_id)))
        earlier = EarlierResult.read(path)
        is_from_previous_call = earlier is not None and earlier.task_id in start.tasks
        write_folder(client, trained, path, self.include_data, is_from_previous_call, print_line)

    def _report_uncertifiable(self, client: Client) -> None:
        advice = ""
        if self.loaded_tasks:
            advice = f". To certify the last task's weights, run: {_show_command(client, self.loaded_tasks[-1])}"
        if self.path is not None:
            raise NoResult(f"the model is trained, but {self.path} was not written: {UNCERTIFIABLE}{advice}")
        print_line(f"The model cannot be certified: {UNCERTIFIABLE}{advice}")


def _find_checkpoint_folder(trainer: Any) -> Path | None:
    """Return the folder in which a trainer of Transformers saves checkpoints, if it saves any."""
    arguments = getattr(trainer, "args", None)
    output_dir = getattr(arguments, "output_dir", None)
    if getattr(arguments, "save_strategy", "no") == "no" or not output_dir:
        return None
    return Path(output_dir)


def _list_lineage(earlier: EarlierResult) -> set[bytes]:
    """Return the ids of a folder's task and its ancestors; none if its evidence is damaged."""
    if earlier.evidence is not None:
        with suppress(SolventError):
            return set(verify_evidence(earlier.evidence).lineage)
    return set()


def _show_command(client: Client, task_id: bytes) -> str:
    """Return the command that writes a task's folder. It uses the task's name if that is unambiguous."""
    note = read_note(task_id)
    name = f"0x{task_id.hex()}"
    if note is not None and not note.name.startswith("-"):
        with suppress(SolventError):
            if find_task(note.name, client) == task_id:
                name = note.name
    return f"solvent task result {quote(name)} --folder FOLDER"
