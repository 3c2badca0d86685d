"""The folder that gets an evaluation's score: checking it before any work, and writing it afterwards."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from solvent.certificates import InvalidCertificate, Verified, verify_folder
from solvent.certificates.findings import show_some
from solvent.certificates.scores import MAX_EVALUATIONS
from solvent.certificates.verifying import claims_chain, verify_unanchored
from solvent.certificates.weights import Leaf
from solvent.formats.four_bit import find_codes
from solvent.formats.half_precision import find_halves
from solvent.formats.model_format import MODEL_CONFIG
from solvent.ml.backend.evaluation import Destination, Evaluated, Evaluator, ScoreRecord
from solvent.ml.backend.folders.certified_folder import refuse_folder
from solvent.ml.errors import InvalidRequest, NoResult
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.saved_models.evaluations import list_evaluations, read_leaves
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.saved_models.suggestion import describe_verification
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line


@dataclass(frozen=True)
class ScoreFolder:
    """A new folder, or the certified folder of the evaluated weights. ``dataset`` is the user's name for the data."""

    path: Path
    dataset: str
    include_data: bool = False
    unpaid: str = ""
    """As in `CertifiedFolder`."""

    @property
    def destination(self) -> Destination:
        return Destination(self.path, self.include_data)

    def fit(self, bundles: Sequence[Bundle], base: bytes | None, evaluator: Evaluator) -> list[Bundle]:
        """Return the bundles with the same half-precision weights as the folder's model has.

        :param base: the task whose weights are evaluated, if any.
        :raises InvalidRequest: if the folder does not verify, has other weights, or could not hold the model.
        """
        if EarlierResult.read(self.path) is None:
            _require_loadable(bundles[0], self.unpaid)
            return list(bundles)
        try:
            certified = self._verify(evaluator.read_genesis()).certified
        except InvalidCertificate as error:
            raise refuse_folder(f"{self.path} does not verify: {error}", "choose another folder", self.unpaid) from None
        if certified.last.is_private and evaluator.publishes:
            raise InvalidRequest(f"the model in {self.path} is private, and this would publish it: give `readers`")
        if base == certified.last.id:
            return list(bundles)

        leaves = read_leaves(self.path)
        halves = find_halves({name: (leaf.dtype, leaf.shape) for name, leaf in leaves.items()})
        fitted = [bundle.with_halves(dict(halves.items() & bundle.halves.items())) for bundle in bundles]
        own = {name: Leaf(*kind, fitted[0].start_roots[name]) for name, kind in fitted[0].start_layout.items()}
        differing = sorted({name.removeprefix("model.") for name, _ in own.items() ^ leaves.items()})
        if differing:
            raise refuse_folder(
                f"{self.path} holds other weights than those to evaluate: {show_some(differing)} differ",
                "evaluate that model, or choose another folder",
                self.unpaid,
            )
        return fitted

    def _verify(self, genesis: bytes | None) -> Verified:
        if genesis is not None and claims_chain(self.path):  # a score must be from the same chain as the model
            return verify_folder(self.path, genesis, accept_unconfirmed=True)
        return verify_unanchored(self.path)

    def require_room(self, statements: Sequence[str | None]) -> None:
        """Raise `InvalidRequest` if the folder cannot take the scores with these paths. None stands for a new one."""
        new_evaluations = sum(path is None or not (self.path / path).exists() for path in statements)
        if len(list_evaluations(self.path)) + new_evaluations > MAX_EVALUATIONS:
            raise refuse_folder(
                f"a folder has at most {MAX_EVALUATIONS} evaluations",
                f"remove some from {self.path}, or choose another folder",
                self.unpaid,
            )

    def add(self, evaluated: Evaluated, score: ScoreRecord) -> None:
        """Write a score, and first the model if the folder is new. Raises `NoResult` if that fails."""
        try:
            if EarlierResult.read(self.path) is None:
                evaluated.write_model(self.destination)
            evaluated.write_score(self.destination, score)
        except SolventError as error:
            raise NoResult(evaluated.not_written.format(path=self.path, error=error)) from error

    def report(self) -> None:
        """Print how to check the folder."""
        print_line(f"Wrote the score and its certificate. {describe_verification(self.path)}")


def _require_loadable(bundle: Bundle, unpaid: str) -> None:
    """Transformers saves 4-bit scales in another form than a state has, so no certificate could cover its file."""
    if find_codes(bundle.start_layout) and MODEL_CONFIG in bundle.model_format.unfixed:
        raise refuse_folder(
            "a folder cannot hold a whole 4-bit model, only an adapter on it",
            "evaluate model.dequantize(), or leave out `certify`",
            unpaid,
        )
