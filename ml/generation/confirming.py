"""From prompts to texts of which an evaluation has confirmed every token, in at most two rounds of evaluations."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory

from torch import nn

from solvent.certificates.evidence import count
from solvent.certificates.texts import Text, Tokens
from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.machine.directories import data_path
from solvent.ml.capture.evaluation.config import CannotEvaluate
from solvent.ml.generation.drafting import draft_answers
from solvent.ml.generation.exact_model import ExactModel
from solvent.ml.generation.prompts import Prompt
from solvent.ml.progress import stage
from solvent.text.terminal import print_line

Texts = dict[Prompt, Text]
Check = Callable[[Collection[Text]], set[Text]]
"""Evaluates some texts, and returns those with a wrong token."""


def generate_texts(model: nn.Module, prompts: Collection[Prompt], batch_size: int, find_refuted: Check) -> Texts:
    """Return each prompt's greedy text, once an evaluation has confirmed it. Raises as `solvent.evaluate`."""
    max_positions = max(prompt.max_positions for prompt in prompts)
    with TemporaryDirectory(prefix="solvent-") as scratch:
        drafter = _Drafter(model, ExactModel(model, max_positions, Path(scratch)), batch_size)
        texts = drafter.draft_once(sorted(prompts))
        refuted = find_refuted(texts.values())
        if not refuted:
            return texts
        print_line(f"The evaluation refuted {count(len(refuted), 'draft')}. Correcting with the exact kernels ...")
        corrected = drafter.correct({prompt: text for prompt, text in texts.items() if text in refuted})

    # A text that the exact kernels left as it was is not paid for again.
    disputed = refuted.intersection(corrected.values()) or find_refuted(corrected.values())
    if disputed:
        raise CannotEvaluate(
            f"the evaluation refuted {count(len(disputed), 'text')} that the exact kernels confirm on this machine. "
            "Either the model's logits depend on the padding after a text, or a false result has settled"
        )
    return texts | corrected


class _Drafter:
    """Drafts texts in PyTorch, and corrects them with the exact model."""

    def __init__(self, model: nn.Module, exact: ExactModel, batch_size: int) -> None:
        self._model = model
        self._exact = exact
        self._batch_size = batch_size

    def draft_once(self, prompts: Sequence[Prompt]) -> Texts:
        """Return the drafts of an earlier call, or else draft, decide the near ties, and save the result.

        A new draft could differ in a token, and would then be paid as another evaluation.
        """
        key = blake2b(repr((self._exact.digest, prompts)).encode(), digest_size=16).hexdigest()
        path = data_path("drafts") / f"{key}.json"
        if saved := _read_drafts(path, prompts):
            return saved
        drafts = draft_answers(self._model, dict.fromkeys(prompts, ()), self._batch_size)
        texts = {draft.prompt: Text(draft.prompt.tokens, draft.answer) for draft in drafts}
        if tied := {draft.prompt: texts[draft.prompt] for draft in drafts if draft.has_near_tie}:
            print_line(f"Deciding near ties in {count(len(tied), 'draft')} with the exact kernels ...")
            texts |= self.correct(tied)
        write_atomically(path, json.dumps([texts[prompt].answer for prompt in prompts]).encode(), PRIVATE)
        return texts

    def correct(self, texts: Texts) -> Texts:
        """Return the exact model's texts for these drafts. Each pass fixes one more token of every wrong draft."""
        corrected = dict(texts)
        unchecked = texts
        fixed: dict[Prompt, Tokens] = {}
        while beginnings := self._find_corrections(unchecked):
            if any(len(answer) <= len(fixed.get(prompt, ())) for prompt, answer in beginnings.items()):
                raise CannotEvaluate("the model's best token depends on later positions: only causal models generate")
            fixed = beginnings
            drafts = draft_answers(self._model, beginnings, self._batch_size)
            unchecked = {draft.prompt: Text(draft.prompt.tokens, draft.answer) for draft in drafts}
            corrected |= unchecked
        self._exact.release_memory()
        return corrected

    def _find_corrections(self, texts: Mapping[Prompt, Text]) -> dict[Prompt, Tokens]:
        longest_first = sorted(texts, key=lambda prompt: len(texts[prompt].inputs), reverse=True)  # for a single trace
        corrections = {}
        with stage("checking drafts", len(texts), "texts") as advance:
            for done, prompt in enumerate(longest_first, 1):
                if correction := self._exact.find_correction(texts[prompt]):
                    corrections[prompt] = correction
                advance(done)
        return corrections


def _read_drafts(path: Path, prompts: Sequence[Prompt]) -> Texts | None:
    """Return the saved drafts; None if there are none, or they are damaged."""
    with suppress(FileNotFoundError, ValueError, TypeError):
        answers = json.loads(path.read_bytes())
        texts = {prompt: Text(prompt.tokens, tuple(answer)) for prompt, answer in zip(prompts, answers, strict=True)}
        # An evaluation checks the tokens, but not where they stop.
        if all(prompt.cut_at_stop(text.answer) == text.answer for prompt, text in texts.items()):
            return texts
    return None
