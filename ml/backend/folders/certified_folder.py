"""The folder that ``certify`` names, and whether a call may write it. That is checked before any work."""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from solvent.certificates.records import verify_evidence
from solvent.formats.model_format import ModelFormat
from solvent.machine.directories import expand_home
from solvent.ml.backend.folders.consent import validate_consent
from solvent.ml.backend.objects.origin import Origin
from solvent.ml.errors import InvalidRequest
from solvent.ml.training.saved_models.folder_update import WEIGHTS_FILES, EarlierResult, validate_destination
from solvent.ml.training.tensors import ArtifactError
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line


@dataclass
class CertifiedFolder:
    """The folder that a call writes; without a ``path``, it writes none. Mutable."""

    path: Path | None = None
    trainer: Any = None
    """The library's trainer, which has the tokenizer; None for a plain call."""
    include_data: bool = False
    tried_format: ModelFormat | None = None
    """The format of the compiler's trial load; None if more than the saved tensors may have changed since."""
    unpaid: str = ""
    """The sentence, without its full stop, by which a refusal says that it has cost nothing; empty if nothing can."""

    @classmethod
    def of(
        cls, certify: str | os.PathLike[str] | None, trainer: Any, include_data: bool = False, unpaid: str = ""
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
            raise InvalidRequest(f"`certify`: {error}{unpaid and f'. {unpaid}'}") from None
        if EarlierResult.read(path) is None and any((path / name).exists() for name in WEIGHTS_FILES):
            raise refuse_folder(f"{path} holds another model", "choose a new or empty folder", unpaid)
        output = _find_checkpoint_folder(trainer)
        if output is not None and output.resolve().is_relative_to(path.resolve()):
            raise refuse_folder(
                f"the trainer saves its checkpoints in {output}, and a folder with those does not verify",
                f"choose another folder, such as {str(output / 'certified')!r}",
                unpaid,
            )
        return cls(path, trainer, include_data, unpaid=unpaid)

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
        if earlier.task_id in start.tasks:  # as when a notebook's cell is run again
            raise refuse_folder(
                f"{self.path} holds this model after an earlier call, and this call would train it further",
                "to start again, build the model again; to continue, pass advance=True or choose another folder",
                self.unpaid,
            )
        raise refuse_folder(
            f"{self.path} holds {earlier.describe()}, which is not this training",
            "choose another folder, or delete that one",
            self.unpaid,
        )

    def announce_replacement(self, own_tasks: Collection[bytes]) -> None:
        """Say so if the folder holds another model than the result of one of the ``own_tasks``."""
        earlier = EarlierResult.read(self.path) if self.path else None
        if earlier is not None and earlier.task_id not in own_tasks:
            print_line(f"This call replaces the model and the certificate in {self.path}.")


def refuse_folder(fault: str, advice: str, unpaid: str) -> InvalidRequest:
    """Return the error for an unusable ``certify`` folder. ``unpaid`` is as in `CertifiedFolder`."""
    sentence = f"{unpaid}; {advice}" if unpaid else advice[0].upper() + advice[1:]
    return InvalidRequest(f"`certify`: {fault}. {sentence}")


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
