"""`SolventLM`: a model class for EleutherAI's lm-evaluation-harness, whose log-likelihoods the network computes.

It needs the ``lm-eval`` extra. The harness builds the prompts, tokenizes them and computes its metrics as usual.
"""

from __future__ import annotations

import copy
import os
import warnings
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from lm_eval.models.huggingface import HFLM
from peft import PeftModel

from solvent.certificates import InvalidCertificate, Unconfirmed, Verified, verify_folder
from solvent.certificates.claims import Standing
from solvent.certificates.evidence import count, show_hash
from solvent.certificates.findings import warn_of_pools
from solvent.certificates.score_findings import is_vouched, name_score
from solvent.certificates.scores import HARNESS_DATASET, Score
from solvent.certificates.standings import explain_unvouched
from solvent.formats.evaluation_format import TOKENS
from solvent.ml.capture.batches.padding import IGNORED
from solvent.ml.capture.evaluation.binding import NEXT_TOKENS
from solvent.ml.capture.evaluation.config import CannotEvaluate, EvaluationConfig, describe_evaluation
from solvent.ml.capture.evaluation.rows import TOKEN_IDS
from solvent.ml.certificates import spot_checks
from solvent.ml.certificates.loading import load_with_library
from solvent.ml.certificates.score_programs import has_data, require_program
from solvent.ml.submitter.compat.submitter import Submitter
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.evaluate_call.results import order_rows
from solvent.ml.submitter.evaluate_call.runs import Payment
from solvent.ml.submitter.evaluate_call.stages import open_folder, run_evaluations
from solvent.ml.submitter.inputs.start_state import FRESH
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request, parse_solv
from solvent.ml.submitter.train import _connected
from solvent.terminal import print_line

ALL_AT_ONCE = 2**62
"""The harness's batch size. It then passes all windows of a perplexity task together, so that they get one price."""
MIN_BUCKET_ROWS = 32
"""Fewer rows join the next longer ones: their padding costs less than a task of their own."""
DATASET = HARNESS_DATASET
NO_GENERATION = "Solvent proves log-likelihoods, not generated text: run tasks such as GSM8K with another model class"
Columns = Mapping[str, np.ndarray]


class _Row(NamedTuple):
    """The tokens that a model reads, and the continuation that their last positions must predict."""

    tokens: tuple[int, ...]
    continuation: tuple[int, ...]


class SolventLM(HFLM):  # type: ignore[misc]
    """A causal language model for ``lm_eval.simple_evaluate``, evaluated on the network. Mutable.

    Requests of similar lengths form one task. All tasks of a request type are priced before the first is paid.

    :param pretrained: a model's name or folder, or the loaded model, as for the harness's ``HFLM``.
    :param budget: the most that all evaluations through this object may take from the account, in SOLV.
    :param certify: the folder that gets the scores, as in `solvent.evaluate`.
    :param account: as in `solvent.train`.
    :param request: the terms of each task, as in `solvent.evaluate`.
    :param options: those of ``HFLM``, such as ``tokenizer``, ``peft`` and ``max_length``.
    """

    def __init__(
        self,
        pretrained: Any,
        *,
        budget: float | str,
        certify: str | os.PathLike[str] | None = None,
        account: Submitter | str | None = None,
        request: Request = DEFAULT_REQUEST,
        **options: Any,
    ) -> None:
        self._budget = parse_solv(budget, "budget")
        self._folder = open_folder(certify, DATASET)
        self._account = account
        self._request = request
        self._costs: dict[bytes, int] = {}
        self._reserved: dict[bytes, int] = {}
        self._answer: Callable[[Sequence[EvaluationConfig]], list[Columns]] = self._evaluate
        if request.start != FRESH or request.mode != DEFAULT_REQUEST.mode:
            raise InvalidRequest("SolventLM evaluates the model as it is, in exact mode: leave out `start` and `mode`")
        super().__init__(pretrained, **{"device": "cpu", **options, "batch_size": ALL_AT_ONCE})
        if self.backend != "causal":
            raise CannotEvaluate("SolventLM takes causal language models only")

    @classmethod
    def from_folder(
        cls, folder: str | os.PathLike[str], genesis: bytes, *, spot_check: int | None = None, **options: Any
    ) -> SolventLM:
        """Return a model that answers from a folder's certified results. It needs no node, and pays nothing.

        The harness's requests must have the root of a certified evaluation, and the folder's model must compile to its
        program. Otherwise running a task raises `InvalidCertificate`. The results then rest on the workers. If they are
        only the publisher's word, as with a private evaluation, running a task warns.

        :param genesis: the network's genesis hash, from a trusted source.
        :param spot_check: instead of compiling, run so many random rows of each evaluation in PyTorch. That also works
            with other versions of the libraries.
        :param options: those of ``HFLM`` that the first run had, such as ``max_length``.
        :raises InvalidCertificate: if the folder is not verified.
        """
        if spot_check is not None and spot_check < 1:
            raise InvalidRequest(f"`spot_check` is {spot_check}; it must be 1 or more")
        verified = verify_folder(Path(folder), genesis)
        options = {"tokenizer": str(verified.folder.absolute()), **options}
        model = cls(load_with_library(verified), budget=0, **options)
        model._answer = partial(_read_certified, verified, spot_check)
        return model

    def _create_model(self, *arguments: Any, peft: str | None = None, **options: Any) -> None:
        """Load an adapter that is to be certified as PEFT will load its folder.

        ``HFLM`` would shrink a padded embedding to the tokenizer's size, which PEFT's loader never does.
        """
        if not peft or self._folder is None or options.get("delta"):
            super()._create_model(*arguments, peft=peft, **options)
            return
        super()._create_model(*arguments, **options)
        base: Any = self.model
        padding = base.get_input_embeddings().weight.shape[0] - len(self.tokenizer)
        if padding < 0:
            base.resize_token_embeddings(len(self.tokenizer))
        try:
            self._model = PeftModel.from_pretrained(base, peft, revision=options.get("revision"))
        except RuntimeError as error:
            if padding <= 0 or "size mismatch" not in str(error):
                raise
            raise InvalidRequest(
                f"`certify`: the adapter {peft!r} does not fit its base's {padding + len(self.tokenizer):,} "
                "embeddings, so PEFT would not load its folder. Nothing was paid; merge the adapter into its resized "
                "base, and evaluate that model"
            ) from error
        if padding > 0:
            print_line(
                f"The base model keeps the {padding:,} embeddings that its tokenizer lacks, as it does when PEFT loads "
                "the folder. HFLM drops them, so its log-likelihoods are higher."
            )

    def generate_until(self, *_: Any, **__: Any) -> list[str]:
        """Raise `CannotEvaluate`: generation is not proven."""
        raise CannotEvaluate(NO_GENERATION)

    def _loglikelihood_tokens(self, requests: Sequence[Any], **_: Any) -> list[tuple[float, bool]]:
        rows = [self._build_row(context, continuation) for _, context, continuation in requests]
        buckets = _divide_by_length(rows)
        configs = [
            describe_evaluation(self.model, _build_fields(bucket), scorer=TOKENS, processor=self.tokenizer)
            for bucket in buckets
        ]
        answers = {}
        for bucket, columns in zip(buckets, self._answer(configs) if configs else [], strict=True):
            for place, row in enumerate(bucket):
                is_greedy = columns["correct"][place] == len(row.continuation)
                answers[row] = (float(columns["log_likelihood"][place]), bool(is_greedy))
        return [answers[row] for row in rows]

    def _build_row(self, context: list[int], continuation: list[int]) -> _Row:
        """Cut a request on the left, as ``HFLM`` does."""
        if not context or not 0 < len(continuation) <= self.max_length:
            raise CannotEvaluate(f"a request needs a context, and a continuation of 1 to {self.max_length:,} tokens")
        tokens = [*context, *continuation][-self.max_length - 1 : -1]
        return _Row(tuple(tokens), tuple(continuation))

    def _evaluate(self, configs: Sequence[EvaluationConfig]) -> list[Columns]:
        requests = b"".join(config.rows.data.root for config in configs)
        reserved = sum(amount for other, amount in self._reserved.items() if other != requests)
        remaining = max(0, self._budget - sum(self._costs.values()) - reserved)

        def reserve(maximum: int) -> None:  # if the call raises, its tasks go on
            self._reserved[requests] = self._reserved.get(requests, 0) + maximum

        with _connected(self._account) as (secret_key, client):
            payment = Payment(secret_key, client, remaining, confirm=reserve)
            evaluations = run_evaluations(payment, configs, self._request, self._folder)
        self._reserved.pop(requests, None)
        self._costs |= {evaluation.task: evaluation.cost for evaluation in evaluations}
        return [evaluation.rows for evaluation in evaluations]


def _divide_by_length(rows: Sequence[_Row]) -> list[list[_Row]]:
    """Group the distinct rows by the power of two of their length. The result does not depend on their order."""
    buckets: list[list[_Row]] = []
    for row in sorted(set(rows), key=lambda row: (len(row.tokens), row)):
        is_longer = buckets and _rank_length(row) > _rank_length(buckets[-1][-1])
        if not buckets or (is_longer and len(buckets[-1]) >= MIN_BUCKET_ROWS):
            buckets.append([])
        buckets[-1].append(row)
    return buckets


def _rank_length(row: _Row) -> int:
    return (len(row.tokens) - 1).bit_length()


def _build_fields(bucket: Sequence[_Row]) -> dict[str, np.ndarray]:
    shape = (len(bucket), max(len(row.tokens) for row in bucket))
    tokens = np.zeros(shape, np.int64)
    targets = np.full(shape, IGNORED, np.int64)
    for place, row in enumerate(bucket):
        end = len(row.tokens)
        tokens[place, :end] = row.tokens
        targets[place, end - len(row.continuation) : end] = row.continuation
    return {TOKEN_IDS: tokens, NEXT_TOKENS: targets}


def _read_certified(verified: Verified, spot_check: int | None, configs: Sequence[EvaluationConfig]) -> list[Columns]:
    """Return the certified results of each evaluation, once they are confirmed. Raises `InvalidCertificate`."""
    answers: list[Columns] = []
    for config in configs:
        score = _find_confirmed(verified, spot_check, config)
        answers.append({name: table[:, 0] for name, table in order_rows(score.tables, score.task.spec.data).items()})
    return answers


def _find_confirmed(verified: Verified, spot_check: int | None, config: EvaluationConfig) -> Score:
    """Return the first score of these requests that the check confirms. Raises `InvalidCertificate` if none does."""
    refusal = InvalidCertificate(
        f"the folder has no evaluation of these {count(len(config.rows), 'request')}, with the root "
        f"{show_hash(config.rows.data.root)}: run the same tasks together, with the same settings"
    )
    candidates = [score for score in verified.scores if score.scorer == TOKENS and has_data(score, config)]
    for score in sorted(candidates, key=is_vouched, reverse=True):
        checked = replace(verified, findings=copy.deepcopy(verified.findings))
        try:
            if spot_check is None:
                require_program(checked, score, config)
            else:
                spot_checks.spot_check(checked, score, config, spot_check, spot_checks.OF_LIBRARY)
        except InvalidCertificate as error:
            refusal = error
            continue
        if checked.ok:
            _warn_of_standing(checked.findings.get_claim(score.path).standing, score)
            return score
        refusal = Unconfirmed(checked)
    raise refusal


def _warn_of_standing(standing: Standing, score: Score) -> None:
    doubts = list(warn_of_pools([score.task])) if standing is Standing.WORKERS else []
    if standing is Standing.WORKERS and score.task.drawn is None:
        doubts.append(f"The pool of verifiers is unknown for {name_score(score)}.")
    if standing is Standing.PUBLISHER:
        cause = "you ran only some of its rows" if is_vouched(score) else explain_unvouched(score.task)
        doubts.append(f"The results of {name_score(score)} are the publisher's word: {cause}.")
    for doubt in doubts:
        warnings.warn(f"{doubt} Pass spot_check={score.rows} to recompute all rows.", stacklevel=1)
