"""The folder that gets an evaluation's score: checking it before anything is paid, and writing it afterwards."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from solvent.certificates import InvalidCertificate, Verified, verify_folder
from solvent.certificates.findings import show_some
from solvent.certificates.scores import MAX_EVALUATIONS, TEXTS_DATASET
from solvent.certificates.texts import Text
from solvent.certificates.verifying import claims_chain, verify_unanchored
from solvent.certificates.weights import Leaf
from solvent.client import Client
from solvent.formats.four_bit import find_codes
from solvent.formats.half_precision import find_halves
from solvent.formats.model_format import MODEL_CONFIG
from solvent.ml.backend.folders.folder_inputs import add_score_inputs
from solvent.ml.local.folders import LocalResult, add_local_score, write_local_folder
from solvent.ml.local.held_results import HeldResult
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import patiently
from solvent.ml.submitter.tasks.results import Trained, fetch_trained, write_folder
from solvent.ml.submitter.tasks.task_files import kept_bundle
from solvent.ml.submitter.train_call.paid_result import refuse_folder
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.saved_models.evaluations import add_evaluation, list_evaluations, read_leaves
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.saved_models.model_folder import write_model_folder
from solvent.ml.training.saved_models.suggestion import describe_verification
from solvent.ml.training.tensors import Tensors
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line


@dataclass(frozen=True)
class ScoreFolder:
    """A new folder, or the certified folder of the evaluated weights. ``dataset`` is the user's name for the data."""

    path: Path
    dataset: str
    include_data: bool = False
    is_local: bool = False

    def may_hold(self, task_id: bytes) -> bool:
        """Return whether the folder is new, or has a task's model."""
        earlier = EarlierResult.read(self.path)
        return earlier is None or earlier.task_id == task_id

    def fit(self, client: Client | None, bundles: Sequence[Bundle], request: Request) -> list[Bundle]:
        """Return the bundles with the same half-precision weights as the folder's model has.

        :param client: None for a local evaluation, which publishes no weights.
        :raises InvalidRequest: if the folder does not verify, has other weights, or could not hold the model.
        """
        if EarlierResult.read(self.path) is None:
            _require_loadable(bundles[0], self.is_local)
            return list(bundles)
        try:
            certified = self._verify(client).certified
        except InvalidCertificate as error:
            raise refuse_folder(
                f"{self.path} does not verify: {error}", "choose another folder", self.is_local
            ) from None
        if client is not None and certified.last.is_private and not request.readers:
            raise InvalidRequest(f"the model in {self.path} is private, and this would publish it: give `readers`")
        if request.start.base == certified.last.id:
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
                self.is_local,
            )
        return fitted

    def _verify(self, client: Client | None) -> Verified:
        if client is not None and claims_chain(self.path):  # a score must be from the same chain as the model
            return verify_folder(self.path, client.genesis_hash(), accept_unconfirmed=True)
        return verify_unanchored(self.path)

    def require_room(self, new_evaluations: int) -> None:
        """Raise `InvalidRequest` if the folder cannot take so many more evaluations."""
        if len(list_evaluations(self.path)) + new_evaluations > MAX_EVALUATIONS:
            raise refuse_folder(
                f"a folder has at most {MAX_EVALUATIONS} evaluations",
                f"remove some from {self.path}, or choose another folder",
                self.is_local,
            )

    def add(
        self,
        client: Client,
        evaluated: Trained,
        training: bytes,
        scorer: str,
        results: bytes,
        drafts: Sequence[Text] = (),
    ) -> None:
        """Write a score, and first the model if the folder is new: with the certificate of its ``training``, if any.

        :param drafts: the evaluated rows, if they are generated texts.
        :raises NoResult: if the folder cannot be written.
        """
        try:
            if EarlierResult.read(self.path) is None:
                self._write_model(client, evaluated, training)
            dataset = TEXTS_DATASET if drafts else self.dataset
            add_evaluation(client, evaluated.name, scorer, results, dataset, self.path, print_line, drafts)
            add_score_inputs(self.path, evaluated.name, evaluated.state, self.include_data, print_line)
        except SolventError as error:
            raise NoResult(
                f"the evaluation has settled, but {self.path} was not written: {error}. Repeating it pays nothing"
            ) from error

    def _write_model(self, client: Client, evaluated: Trained, training: bytes) -> None:
        if training:
            trained = patiently(client, partial(fetch_trained, client, training, kept_bundle(training)))
            write_folder(client, trained, self.path, self.include_data, warn=print_line)
        else:  # its inputs are those of the score
            write_model_folder(
                client,
                evaluated.name,
                evaluated.state,
                evaluated.bundle,
                self.path,
                warn=print_line,
                has_rows=self.include_data,
            )

    def add_local(
        self,
        training: HeldResult | None,
        evaluated: LocalResult,
        state: Tensors,
        scorer: str,
        results: bytes,
        drafts: Sequence[Text],
    ) -> None:
        """Do as `add` for a local evaluation that ended in ``state``."""
        lineage = [*(training.lineage if training else ()), evaluated]
        try:
            if training is not None and EarlierResult.read(self.path) is None:
                write_local_folder(training.lineage, training.state, self.path, self.include_data, warn=print_line)
            dataset = TEXTS_DATASET if drafts else self.dataset
            add_local_score(lineage, state, scorer, results, dataset, self.path, self.include_data, print_line, drafts)
        except SolventError as error:
            raise NoResult(f"the evaluation has finished, but {self.path} was not written: {error}") from error

    def report(self) -> None:
        """Print how to check the folder."""
        print_line(f"Wrote the score and its certificate. {describe_verification(self.path)}")


def _require_loadable(bundle: Bundle, is_local: bool) -> None:
    """Transformers saves 4-bit scales in another form than a state has, so no certificate could cover its file."""
    if find_codes(bundle.start_layout) and MODEL_CONFIG in bundle.model_format.unfixed:
        raise refuse_folder(
            "a folder cannot hold a whole 4-bit model, only an adapter on it",
            "evaluate model.dequantize(), or leave out `certify`",
            is_local,
        )
