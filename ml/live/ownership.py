"""Whether the model in the folder ``certify`` may be replaced: if it is that of the same training, or an earlier end.

A live training knows its task only when it finishes. So it asks three times, to refuse as early as it can: with its
seed, with its first weights, and with its result. Each function raises `InvalidRequest`.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from contextlib import suppress
from pathlib import Path

from solvent.certificates.records import Certified, verify_evidence
from solvent.formats.model_format import with_format
from solvent.ml.backend.folders.certified_folder import refuse_folder
from solvent.ml.live.terms import LiveSetup
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.runtime.errors import SolventError
from solvent.runtime.vm.check import decode_program


def validate_seed(folder: Path | None, list_seeds: Callable[[], Container[int | None]]) -> None:
    """The model must have been trained with one of these seeds."""
    _validate(folder, lambda certified: certified.last.spec.seed in list_seeds())


def validate_start(setup: LiveSetup, first: Bundle) -> None:
    """The model must have begun with the seed, and with a bundle's weights: the uploaded and the embedded ones."""

    def has_same_start(certified: Certified) -> bool:
        spec = certified.last.spec
        init = certified.programs.get(spec.init_program, first.record.init)  # a chain may have pruned it
        nodes, own = (decode_program(with_format(code, None)).nodes for code in (init, first.record.init))
        # Later programs add nodes for their accumulators.
        return (spec.seed, spec.start, nodes[: len(own)]) == (setup.seed, first.start_root, own)

    _validate(setup.certify, has_same_start)


def validate_result(folder: Path, final_roots: Container[bytes]) -> None:
    """The model must have ended in one of these states."""
    _validate(folder, lambda certified: certified.last.task.final_root in final_roots)


def _validate(folder: Path | None, may_be_own: Callable[[Certified], bool]) -> None:
    earlier = EarlierResult.read(folder) if folder else None
    if earlier is None:
        return
    with suppress(SolventError):
        if earlier.evidence is not None and may_be_own(verify_evidence(earlier.evidence)):
            return
    fault = f"{folder} holds {earlier.describe()}, which is not this training"
    raise refuse_folder(fault, "choose another folder, or delete that one", "")
