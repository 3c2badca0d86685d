"""`PolicyLoss`: what a step program computes. It scores the completions, repeats their draws, and calls TRL's loss."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from types import ModuleType
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.formats.rollouts import ADVANTAGES, COMPLETIONS, FOREIGN_TOKENS, IS_SCORED
from solvent.ml.capture.frontends.trainers.libraries.unsupported_trainers import find_online_class
from solvent.ml.capture.frontends.trainers.metrics import UNLOGGED
from solvent.ml.capture.trace.reported_tensors import mark_reported
from solvent.ml.capture.user_step.devices import on_cpu
from solvent.ml.capture.user_step.liger import without_liger
from solvent.ml.capture.user_step.modes import keeping_modes
from solvent.ml.capture.user_step.side_effects import TraceableSideEffects
from solvent.ml.online.support import is_rloo
from solvent.ml.patching import assigning
from solvent.ml.rollouts import scoring
from solvent.ml.rollouts.drawing import draw_numbers
from solvent.ml.rollouts.settings import Sampling
from solvent.ml.samples.recording import seeded

PROMPTS = "prompts"
IS_PROMPT = "is_prompt"
TOKEN_COUNT = "token_count"
"""The trained tokens of the whole round."""
ACCUMULATION = "accumulation"
"""The batches of the update. An epoch's last update may have fewer."""

LOG_PROBABILITIES = "log_probabilities"
REFERENCE = "reference_log_probabilities"
ENTROPIES = "entropies"
DERIVATIVES = "derivatives"
"""The report with the loss's derivative by each token's log-probability."""
PENALTIES = "penalties"
"""The report with what RLOO's KL penalty takes from each advantage."""
REFERENCE_ADAPTER = "ref"
"""TRL's frozen copy of an adapter that was loaded before the trainer was built."""


@dataclass(frozen=True)
class PolicyLoss:
    """The loss of a `LiveBatch`. Each report but `PENALTIES` has a number for each row and possible token."""

    trainer: Any
    sampling: Sampling
    has_dropout: bool

    def __call__(self, model: nn.Module, fields: Mapping[str, Tensor]) -> Tensor:
        completions = fields[COMPLETIONS].long()
        numbers = draw_numbers(completions)
        is_trained = self._find_trained(completions) != 0
        prompts = fields[PROMPTS].long(), fields[IS_PROMPT].long()
        compute_logits = partial(scoring.compute_logits, model, self.sampling, *prompts, completions)

        def score(logits: Tensor) -> Tensor:
            return torch.where(is_trained, scoring.compute_log_probabilities(logits, completions), 0)

        with without_liger([model]):
            logits = compute_logits()
            scores = {LOG_PROBABILITIES: score(logits)}
            with torch.set_grad_enabled(bool(getattr(self.trainer, "entropy_coef", 0))):
                scores[ENTROPIES] = torch.where(is_trained, _compute_entropies(logits), 0)
            with torch.no_grad(), keeping_modes(model):
                model.eval()
                sampled = compute_logits() if self.has_dropout else logits
                fields[FOREIGN_TOKENS].add_(scoring.count_foreign(self.sampling, sampled, completions, numbers))
                if self.trainer.beta:
                    with self._using_reference(model):
                        scores[REFERENCE] = score(compute_logits())

        loss = self._compute_loss(model, fields, scores, is_trained.long())
        (scores[DERIVATIVES],) = torch.autograd.grad(loss, scores[LOG_PROBABILITIES], retain_graph=True)
        for name, tensor in scores.items():
            mark_reported(name, functional.pad(tensor.detach(), (0, self.sampling.max_length - tensor.shape[1])))
        return loss

    def _find_trained(self, completions: Tensor) -> Tensor:
        """Return TRL's ``completion_mask``. It counts a completion that ends in the padding token as whole."""
        mask = scoring.find_mask(self.sampling, completions)
        if not self.trainer.mask_truncated_completions:
            return mask
        longer = functional.pad(completions, (0, 1), value=self.sampling.pad_token)
        has_end = scoring.find_mask(self.sampling, longer)[:, -1:] == 0
        return mask * (has_end | (completions[:, -1:] == self.sampling.pad_token))

    def _using_reference(self, model: Any) -> Any:
        adapter = REFERENCE_ADAPTER if REFERENCE_ADAPTER in model.peft_config else None
        return find_module(self.trainer).use_adapter(model, adapter_name=adapter)

    def _compute_loss(
        self, model: nn.Module, fields: Mapping[str, Tensor], scores: Mapping[str, Tensor], mask: Tensor
    ) -> Tensor:
        """Call TRL's loss, which gets the scores in place of its own pass through the model."""
        trainer = self.trainer
        own = scores[LOG_PROBABILITIES]
        share = len(mask) // len(fields[PROMPTS])
        inputs = {
            "prompt_ids": fields[PROMPTS].long().repeat_interleave(share, 0),
            "prompt_mask": fields[IS_PROMPT].long().repeat_interleave(share, 0),
            "completion_ids": fields[COMPLETIONS].long(),
            "completion_mask": mask,
            "advantages": fields[ADVANTAGES],
        }
        counters = {}
        if is_rloo(trainer):
            inputs["old_logps"] = (own.detach() * mask).sum(1)
            if trainer.beta:
                penalties = self._compute_penalties(own.detach() - scores[REFERENCE], fields[IS_SCORED])
                mark_reported(PENALTIES, penalties)
                inputs["advantages"] = fields[ADVANTAGES] - penalties
        else:
            inputs["num_items_in_batch"] = fields[TOKEN_COUNT].float()
            counters["current_gradient_accumulation_steps"] = fields[ACCUMULATION].float()
            if trainer.beta:
                inputs["ref_per_token_logps"] = scores[REFERENCE]
        with giving_scores(trainer, own, scores[ENTROPIES]), assigning(trainer, **counters), _without_metrics(trainer):
            loss: Tensor = trainer._compute_loss(model, inputs)
        return loss

    def _compute_penalties(self, differences: Tensor, is_scored: Tensor) -> Tensor:
        """Leave one out of the KL penalties. That is linear, so the batch's advantages need only the rewards."""
        is_scored = is_scored.float().view(-1, self.trainer.num_generations)
        divergences = differences.sum(1).view_as(is_scored) * is_scored
        others = is_scored.sum(1, keepdim=True) - 1
        baselines = (divergences.sum(1, keepdim=True) - divergences) / others.clamp(min=1)
        penalties: Tensor = self.trainer.beta * (divergences - baselines) * is_scored * (others > 0)
        return penalties.flatten()


def _compute_entropies(logits: Tensor) -> Tensor:
    log_probabilities = logits.flatten(0, 1).log_softmax(-1)
    return -(log_probabilities.exp() * log_probabilities).sum(-1).view(logits.shape[:2])


def find_module(trainer: Any) -> ModuleType:
    """Return TRL's module that defines an online trainer."""
    kind = find_online_class(trainer)
    assert kind is not None
    return sys.modules[kind.__module__]


def giving_scores(trainer: Any, log_probabilities: Tensor, entropies: Tensor) -> Any:
    """Return a context in which TRL gets these values instead of running the model."""
    return assigning(trainer, _get_per_token_logps_and_entropies=lambda *_, **__: (log_probabilities, entropies, None))


def discarding_metrics(trainer: Any) -> Any:
    """Return a context after which the trainer has forgotten the metrics that it has collected in it."""
    return assigning(trainer, _metrics=defaultdict(partial(defaultdict, list)))


@contextmanager
def _without_metrics(trainer: Any) -> Iterator[None]:
    """Keep the metrics of TRL's loss out of a trace. Some of them branch on values."""
    with ExitStack() as stack:
        stack.enter_context(discarding_metrics(trainer))
        stack.enter_context(assigning(trainer.accelerator, gather=UNLOGGED, reduce=lambda *_, **__: [UNLOGGED] * 2))
        stack.enter_context(assigning(find_module(trainer), nanmin=UNLOGGED, nanmax=UNLOGGED))
        stack.enter_context(TraceableSideEffects({}))
        yield


def draws_numbers(model: nn.Module) -> bool:
    """Return whether a model uses random numbers in training mode, as dropout does. Attention's has no layer."""
    with on_cpu(model), keeping_modes(model), without_liger([model]), torch.no_grad(), seeded(0):
        model.train()
        before = torch.get_rng_state()
        model(input_ids=torch.zeros((1, 2), dtype=torch.long), use_cache=False)
        return not torch.equal(before, torch.get_rng_state())
