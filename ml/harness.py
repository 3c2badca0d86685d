"""`SolventLM`: a model class for EleutherAI's lm-evaluation-harness, whose answers are exact and can be certified.

It needs the ``lm-eval`` extra. The harness builds the prompts, tokenizes them and computes its metrics as usual.
"""

from __future__ import annotations

import copy
import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from lm_eval.api.model import CacheHook
from lm_eval.models.huggingface import HFLM
from peft import PeftModel

from solvent.certificates import InvalidCertificate, Unconfirmed, Verified, verify_folder
from solvent.certificates.claims import Standing
from solvent.certificates.evidence import count, show_hash
from solvent.certificates.findings import warn_of_pools
from solvent.certificates.objections import AGAINST_WITNESSES
from solvent.certificates.score_findings import is_vouched, name_score
from solvent.certificates.scores import HARNESS_DATASET, Score
from solvent.certificates.standings import explain_unvouched
from solvent.certificates.texts import MAX_POSITIONS, Text, Tokens
from solvent.connection.interception import get_stand_in
from solvent.formats.evaluation_format import TOKENS
from solvent.ml.api.backends import UNPAID, connected, pruning_afterwards, read_device
from solvent.ml.backend.inputs.start_state import FRESH
from solvent.ml.backend.scores import order_rows
from solvent.ml.capture.evaluation.binding import NEXT_TOKENS
from solvent.ml.capture.evaluation.config import CannotEvaluate, EvaluationConfig, describe_evaluation
from solvent.ml.capture.evaluation.rows import TOKEN_IDS
from solvent.ml.capture.user_step.objective import IGNORED
from solvent.ml.certificates import spot_checks
from solvent.ml.certificates.loading import load_with_library
from solvent.ml.certificates.score_programs import has_data, require_program
from solvent.ml.certificates.verifying import verify_by_replay
from solvent.ml.generation.confirming import Texts, generate_texts
from solvent.ml.generation.prompts import Prompt, build_prompt, validate_positions
from solvent.ml.local.evaluator import LocalEvaluator
from solvent.ml.submitter.account import Submitter
from solvent.ml.submitter.accounting.task_names import TASK_ID
from solvent.ml.submitter.engine.early_refusal import require_task_runtime_unless_resumable
from solvent.ml.submitter.engine.publication import require_consent_unless_resumable, with_consent
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.evaluate_call.evaluator import NetworkEvaluator
from solvent.ml.submitter.evaluate_call.runs import Payment
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request, parse_solv
from solvent.ml.train.evaluation import open_folder, run_evaluations
from solvent.ml.turns import taking_turn
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

ALL_AT_ONCE = 2**62
"""The harness's batch size. It then passes all windows of a perplexity task together, so that they get one price."""
MIN_BUCKET_ROWS = 32
"""Fewer rows join the next longer ones: their padding costs less than a task of their own."""
DATASET = HARNESS_DATASET
DRAFT_BATCH_SIZE = 8
Columns = Mapping[str, np.ndarray]


class _Row(NamedTuple):
    """The tokens that a model reads, and the continuation that their last positions must predict."""

    tokens: tuple[int, ...]
    continuation: tuple[int, ...]


class SolventLM(HFLM):  # type: ignore[misc]
    """A causal language model for ``lm_eval.simple_evaluate``, evaluated on the network or locally. Mutable.

    Requests of similar lengths form one task. All tasks of a request type are priced before the first is paid.

    Texts are drafted on this machine, and an evaluation confirms that each token is the argmax of the exact float32
    logits. Of equal logits, the lowest token id wins. Refuted drafts are corrected, and then priced and checked again.

    :param pretrained: a model's name or folder, or the loaded model, as for the harness's ``HFLM``.
    :param budget: the most that all evaluations through this object may take from the account, in SOLV. Only a
        ``local`` model needs none.
    :param certify: the folder that gets the scores, as in `solvent.evaluate`.
    :param include_data: as in `solvent.evaluate`.
    :param account: as in `solvent.train`.
    :param request: the terms of each task, as in `solvent.evaluate`.
    :param local: as in `solvent.evaluate`.
    :param name: the name of the runs on this machine. A new one pays although another release may have paid already.
    :param public: as in `solvent.evaluate`.
    :param options: those of ``HFLM``, such as ``tokenizer``, ``peft`` and ``max_length``. ``batch_size`` is that
        of the drafts, 8 by default and for ``auto``; it changes no result.
    """

    def __init__(  # noqa: PLR0913 - what to evaluate, and how to pay for it
        self,
        pretrained: Any,
        *,
        budget: float | str | None = None,
        certify: str | os.PathLike[str] | None = None,
        include_data: bool = False,
        account: Submitter | str | None = None,
        request: Request = DEFAULT_REQUEST,
        local: bool | str = False,
        name: str | None = None,
        public: bool = False,
        **options: Any,
    ) -> None:
        if budget is None and local is False:
            raise InvalidRequest("SolventLM needs a `budget` in SOLV for the network, or `local=True`")
        self._budget = 0 if budget is None else parse_solv(budget, "budget")
        self._local_device = None if get_stand_in() else read_device(local)  # a verifier may lack the script's GPU
        self._folder = open_folder(certify, DATASET, include_data=include_data, unpaid=UNPAID if local is False else "")
        self._account = account
        self._request = with_consent(request, public)
        if name and TASK_ID.fullmatch(name):
            raise InvalidRequest(f"`name` is the id {name}, but SolventLM has several tasks: give a new name")
        self._name = name
        self._costs: dict[bytes, int] = {}
        self._reserved: dict[bytes, int] = {}
        self._answer: Callable[[Sequence[EvaluationConfig]], list[Columns]] = self._evaluate
        self._answer_prompts: Callable[[Collection[Prompt]], Texts] = self._generate
        self._draft_batch_size = options.get("batch_size")
        if request.start != FRESH or request.mode != DEFAULT_REQUEST.mode:
            raise InvalidRequest("SolventLM evaluates the model as it is, in exact mode: leave out `start` and `mode`")
        super().__init__(pretrained, **{"device": "cpu", **options, "batch_size": ALL_AT_ONCE})
        if self.backend != "causal":
            raise CannotEvaluate("SolventLM takes causal language models only")

    @classmethod
    def from_folder(
        cls,
        folder: str | os.PathLike[str],
        genesis: bytes | None = None,
        *,
        spot_check: int | None = None,
        accept: Collection[str] = (),
        **options: Any,
    ) -> SolventLM:
        """Return a model that answers from a folder's certified results. It needs no node, and pays nothing.

        The harness's requests must have the root of a certified evaluation, and the folder's model must compile to its
        program. Otherwise running a task raises `InvalidCertificate`. The results then rest on the workers. If they are
        only the publisher's word, as after a spot check of some rows, running a task warns.

        Nothing is generated: each prompt needs a certified text that reaches the request's stop.

        :param genesis: the network's genesis hash, from a trusted source. Without it, and so for a local folder, all
            its tasks and scores are replayed first. The folder must then have their inputs.
        :param spot_check: instead of compiling, run so many random rows of each evaluation in PyTorch. That also works
            with other versions of the libraries.
        :param accept: the findings that you accept, as in `solvent.verify_folder`. A ``spot_check`` of all rows needs
            none of them.
        :param options: those of ``HFLM`` that the first run had, such as ``max_length``.
        :raises InvalidCertificate: if the folder is not verified.
        """
        if spot_check is not None and spot_check < 1:
            raise InvalidRequest(f"`spot_check` is {spot_check}; it must be 1 or more")
        verify = verify_by_replay if genesis is None else partial(verify_folder, genesis=genesis)
        verified = verify(Path(folder), accept=accept, accept_unconfirmed=True)
        _require_verified(verified, needs_witness=spot_check is None)  # a spot check may yet run all rows
        options = {"tokenizer": str(verified.folder.absolute()), **options}
        model = cls(load_with_library(verified), budget=0, **options)
        model._answer = partial(_read_certified, verified, spot_check)
        model._answer_prompts = partial(_read_texts, verified, spot_check, model._describe_texts)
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

    def generate_until(self, requests: Sequence[Any], disable_tqdm: bool = False) -> list[str]:
        """Return each request's greedy text. Raises `CannotEvaluate` before paying if one asks for anything else."""
        if not requests:
            return []
        prompts: set[Prompt] = set()

        def collect(prompt: Prompt) -> Tokens:
            prompts.add(prompt)
            return ()

        try:
            self._run_hflm(requests, collect, CacheHook(None))  # lm-eval must not cache these empty answers
            validate_positions(self.model, max(prompt.max_positions for prompt in prompts))
        except (CannotEvaluate, AssertionError) as error:  # HFLM asserts that max_gen_toks leaves room for a prompt
            kept = " Log-likelihoods and texts that were paid before are kept, and cost nothing again."
            raise CannotEvaluate(
                f"{str(error).rstrip('.')}. Nothing was paid for these texts.{kept if self._costs else ''}"
            ) from error
        if own_limit := self.model.generation_config.max_new_tokens:
            print_line(
                f"The model's generation_config has max_new_tokens={own_limit}. As in HFLM, that replaces each "
                "task's max_gen_toks, and so can change the score."
            )
        texts = self._answer_prompts(prompts)
        return self._run_hflm(requests, lambda prompt: texts[prompt].answer, self.cache_hook)

    def _run_hflm(self, requests: Sequence[Any], answer: Callable[[Prompt], Tokens], cache: CacheHook) -> list[str]:
        """Let ``HFLM`` encode, truncate and decode each request, with ``answer`` in place of the model."""

        def generate(context: torch.Tensor, stop: list[str], **settings: Any) -> torch.Tensor:
            del settings["attention_mask"]
            prompt = build_prompt(self.model, self.tokenizer, tuple(context[0].tolist()), stop, settings)
            return torch.tensor([prompt.tokens + answer(prompt)])

        stand_in: Any = copy.copy(self)
        # In a larger batch, a request's special tokens and its stop can depend on the other requests.
        stand_in.batch_size_per_gpu = 1
        stand_in.cache_hook = cache
        stand_in._model_generate = generate
        return list(HFLM.generate_until(stand_in, requests, disable_tqdm=True))

    def _generate(self, prompts: Collection[Prompt]) -> Texts:
        if not self._local_device and not get_stand_in():  # drafting takes long
            with connected(self._account) as (_, client):
                require_consent_unless_resumable(client, self._request)
                require_task_runtime_unless_resumable(client)
        return generate_texts(self.model, prompts, _parse_batch_size(self._draft_batch_size), self._find_refuted)

    def _find_refuted(self, texts: Collection[Text]) -> set[Text]:
        configs = [self._describe_texts(group) for group in _divide_texts(texts)]
        refuted = set()
        for config, columns in zip(configs, self._evaluate(configs), strict=True):
            for text, correct, scored in zip(config.drafts, columns["correct"], columns["tokens"], strict=True):
                if not correct == scored == len(text.answer):
                    refuted.add(text)
        return refuted

    def _describe_texts(self, texts: Sequence[Text]) -> EvaluationConfig:
        validate_positions(self.model, max(len(text.inputs) for text in texts))  # a folder may have longer ones
        config = self._describe([_Row(text.inputs, text.answer) for text in texts])
        return replace(config, drafts=tuple(texts))

    def _describe(self, rows: Sequence[_Row]) -> EvaluationConfig:
        return describe_evaluation(self.model, _build_fields(rows), scorer=TOKENS, processor=self.tokenizer)

    def _loglikelihood_tokens(self, requests: Sequence[Any], **_: Any) -> list[tuple[float, bool]]:
        rows = [self._build_row(context, continuation) for _, context, continuation in requests]
        buckets = _divide_by_length(rows)
        configs = [self._describe(bucket) for bucket in buckets]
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

    @taking_turn()
    def _evaluate(self, configs: Sequence[EvaluationConfig]) -> list[Columns]:
        if stand_in := get_stand_in():
            return [evaluation.rows for evaluation in stand_in.evaluate(configs)]
        if self._local_device:
            evaluator = LocalEvaluator(
                self._local_device, self._request.checkpoint_interval, bool(self._request.readers)
            )
            with pruning_afterwards():
                evaluations = run_evaluations(evaluator, configs, self._folder)
            return [evaluation.rows for evaluation in evaluations]
        requests = b"".join(config.rows.data.root for config in configs)
        reserved = sum(amount for other, amount in self._reserved.items() if other != requests)
        remaining = max(0, self._budget - sum(self._costs.values()) - reserved)

        def reserve(maximum: int) -> None:  # if the call raises, its tasks go on
            self._reserved[requests] = self._reserved.get(requests, 0) + maximum

        with connected(self._account) as (secret_key, client):
            payment = Payment(secret_key, client, remaining, confirm=reserve)
            evaluations = run_evaluations(NetworkEvaluator(payment, self._request, self._name), configs, self._folder)
        self._reserved.pop(requests, None)
        self._costs |= {evaluation.task: evaluation.cost for evaluation in evaluations}
        return [evaluation.rows for evaluation in evaluations]


def _parse_batch_size(size: int | str | None) -> int:
    if size is None or str(size).startswith("auto"):
        return DRAFT_BATCH_SIZE
    if not str(size).isdecimal() or int(size) < 1:
        raise InvalidRequest(f"`batch_size` is {size!r}; it must be a positive integer, or 'auto'")
    return int(size)


def _divide_texts(texts: Collection[Text]) -> Iterator[list[Text]]:
    """Group texts as `_divide_by_length` does, but within the size that a folder's reader accepts."""
    by_row = {_Row(text.inputs, text.answer): text for text in texts}
    for bucket in _divide_by_length(list(by_row)):
        max_rows = MAX_POSITIONS // len(bucket[-1].tokens)
        for first in range(0, len(bucket), max_rows):
            yield [by_row[row] for row in bucket[first : first + max_rows]]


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
        try:
            _confirm(verified, spot_check, score, config)
        except InvalidCertificate as error:
            refusal = error
        else:
            return score
    raise refusal


def _read_texts(
    verified: Verified,
    spot_check: int | None,
    describe: Callable[[Sequence[Text]], EvaluationConfig],
    prompts: Collection[Prompt],
) -> Texts:
    """Return each prompt's text from a score that the check confirms. Raises `InvalidCertificate` if one has none."""
    texts: Texts = {}
    refusal = None
    for score in sorted(verified.scores, key=is_vouched, reverse=True):
        offered = _match_texts(score, set(prompts) - texts.keys())
        if not offered:
            continue
        try:
            _confirm(verified, spot_check, score, describe(score.drafts))
        except InvalidCertificate as error:
            refusal = error
        else:
            texts |= offered
    if unanswered := set(prompts) - texts.keys():
        raise refusal or InvalidCertificate(
            f"the folder has no certified text for {len(unanswered):,} of {count(len(prompts), 'prompt')}. "
            f"{_explain_unanswered(verified.scores, min(unanswered))}"
        )
    return texts


def _match_texts(score: Score, prompts: Collection[Prompt]) -> Texts:
    """Return the certified texts that have these prompts and reach their stops. Any tokens after a stop are dropped."""
    shortest_first = sorted(score.certified_texts, key=lambda text: len(text.answer))
    longest_answers = {text.prompt: text.answer for text in shortest_first}
    answers = {prompt: prompt.cut_at_stop(longest_answers.get(prompt.tokens, ())) for prompt in prompts}
    return {prompt: Text(prompt.tokens, answer) for prompt, answer in answers.items() if answer}


def _explain_unanswered(scores: Sequence[Score], prompt: Prompt) -> str:
    name = f"the prompt that ends in {prompt.tokenizer.decode(list(prompt.tokens[-16:]))!r}"
    if any(text.prompt == prompt.tokens for score in scores for text in score.certified_texts):
        return f"The answer to {name} is cut before its stop: compare `until` and `max_gen_toks` with the first run's"
    if any(text.prompt == prompt.tokens for score in scores for text in score.drafts):
        return f"An evaluation refuted the answer to {name}"
    return f"No text has {name}: use the tasks, few-shot examples, chat template and lengths of the first run"


def _confirm(verified: Verified, spot_check: int | None, score: Score, config: EvaluationConfig) -> None:
    """Confirm a score of these rows by its program or by a spot check. Raises `InvalidCertificate`."""
    checked = replace(verified, findings=copy.deepcopy(verified.findings))
    if spot_check is None:
        require_program(checked, score, config)
    else:
        spot_checks.spot_check(checked, score, config, spot_check, spot_checks.OF_LIBRARY)
    standing = checked.findings.get_claim(score.path).standing
    _require_verified(checked, needs_witness=standing is not Standing.CHECKED)
    is_replayed = not verified.findings.is_anchored
    if spot_check is not None or not is_replayed:  # otherwise this machine has run its own program on its own rows
        _warn_of_standing(standing, score, is_replayed)


def _require_verified(verified: Verified, needs_witness: bool) -> None:
    """Raise `Unconfirmed`. Results of which this machine computes every row rest on no chain and no verifier."""
    findings = verified.findings
    accept = findings.accept if needs_witness else findings.accept.union(AGAINST_WITNESSES)
    if not replace(verified, findings=replace(findings, accept=accept)).ok:
        raise Unconfirmed(verified)


def _warn_of_standing(standing: Standing, score: Score, is_replayed: bool) -> None:
    doubts = list(warn_of_pools([score.task])) if standing is Standing.WORKERS else []
    if standing is Standing.WORKERS and score.task.drawn is None:
        doubts.append(f"The pool of verifiers is unknown for {name_score(score)}.")
    if standing is Standing.PUBLISHER:
        cause = "you ran only some of its rows" if is_replayed or is_vouched(score) else explain_unvouched(score.task)
        doubts.append(f"The results of {name_score(score)} are the publisher's word: {cause}.")
    for doubt in doubts:
        warn_user(f"{doubt} Pass spot_check={score.rows} to recompute all rows.")
