"""`Rounds`: sampling the completions of one of TRL's generation batches, scoring them, and training on them."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from solvent.formats.rollouts import ADVANTAGES, COMPLETIONS, FOREIGN_TOKENS, IS_SCORED
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.patching import bind_late
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.errors import NoResult
from solvent.ml.live.interface import LiveBatch, LiveTraining
from solvent.ml.online import step
from solvent.ml.online.prompts import read_sampling, validate_rows
from solvent.ml.online.shapes import Shape, ShapeChooser, estimate_compile_tokens
from solvent.ml.online.support import is_rloo
from solvent.ml.patching import assigning
from solvent.ml.rollouts.sampler import Sampler
from solvent.ml.rollouts.scoring import find_mask
from solvent.ml.rollouts.settings import Sampling
from solvent.ml.training.checkpoints.metric_log import select_reports
from solvent.ml.training.program_limit import get_program_limit
from solvent.ml.training.updates import GRADIENT_NORM
from solvent.runtime.vm.plan import MAX_ORDER

Rows = list[dict[str, Any]]
Fields = dict[str, np.ndarray]
SCORE = "_generate_and_score_completions"
FOREIGN = (
    "update {update} has {count:,.0f} tokens that its step does not draw again, so no replay would accept it. The "
    "model must give a token the same logits alone and within its sequence, and none of them NaN. If it is a model of "
    "Transformers that has not diverged, please report this as a bug"
)


@dataclass(frozen=True)
class Scored:
    """A round's completions with their advantages."""

    inputs: dict[str, Any]
    """What TRL has prepared for its loss."""
    fields: Fields
    """One entry for each row, with the longest prompts and completions that the training can have."""


@dataclass(frozen=True)
class Trained:
    """What the steps of a round have reported."""

    reports: Mapping[str, Tensor]
    """Those of `solvent.ml.online.step`, with one entry for each row."""
    weight: float
    """The factor of each step's loss."""
    gradient_norm: float | None
    """That of the update, if the round ends one."""


class Rounds:
    """The rounds of one training. Mutable."""

    def __init__(self, trainer: Any, training: LiveTraining, sampling: Sampling) -> None:
        self._trainer = trainer
        self._training = training
        self._sampling = sampling
        self._model = unwrap(trainer.model)
        self._own_score = bind_late(trainer, SCORE)
        self._rows: int = trainer.args.per_device_train_batch_size
        self._steps: int = trainer.args.steps_per_generation
        self._share = math.gcd(self._rows, trainer.num_generations)
        """The neighbouring rows of a step that surely have one prompt."""
        self._largest = Shape(sampling.prompt_width, sampling.max_length)
        self.loss = step.PolicyLoss(trainer, sampling, step.draws_numbers(self._model))
        self._sampler: Sampler | None = None
        self._shapes = self._build_chooser()
        for number in range(training.steps):  # those before a checkpoint
            self._shapes.choose(self._measure(self._read_stored(range(number, number + 1))))

    def _build_chooser(self) -> ShapeChooser:
        trainer = self._trainer
        layers = getattr(self._model.config.get_text_config(), "num_hidden_layers", 1)
        compile_tokens = estimate_compile_tokens(layers, self._model.num_parameters())
        has_order = trainer.state.max_steps * trainer.args.gradient_accumulation_steps <= MAX_ORDER
        max_programs = get_program_limit().max_lengths if has_order else 1
        return ShapeChooser(self._largest, self._rows // self._share, self._rows, compile_tokens, max_programs)

    # -- Sampling and scoring -----------------------------------------------------------------------------------------

    def score(self, rows: Rows) -> Scored:
        """Sample the next round's completions, and have TRL score them."""
        return self._score(rows, self._sample)

    def is_scored_as_before(self, rows: Rows) -> bool:
        """Return whether these ``rows`` and the present rewards give the batches of the last round that is done."""
        stored = self._read_stored(range(self._training.steps - self._steps, self._training.steps))
        fields = self._score(rows, lambda *_: stored[COMPLETIONS]).fields
        has_prompts = np.array_equal(fields[step.PROMPTS] * fields[step.IS_PROMPT], stored[step.PROMPTS])
        return has_prompts and np.allclose(fields[ADVANTAGES], stored[ADVANTAGES], rtol=1e-3, atol=1e-3)

    def read_advantages(self) -> Tensor:
        """Return the advantages with which the last round's steps have run."""
        steps = range(self._training.steps - self._steps, self._training.steps)
        return torch.from_numpy(self._read_stored(steps)[ADVANTAGES])

    def _score(self, rows: Rows, complete: Callable[[np.ndarray, np.ndarray], np.ndarray]) -> Scored:
        trainer = self._trainer
        validate_rows(rows)
        if read_sampling(trainer, self._sampling.prompt_width) != self._sampling:
            raise UnsupportedTrainer("the generation settings change during training; keep them constant")
        fields: Fields = {}
        own_rewards = bind_late(trainer, "_calculate_rewards")

        def generate(input_ids: Tensor, attention_mask: Tensor, **_: Any) -> Tensor:
            prompts, is_prompt = self._widen_prompts(input_ids.cpu().numpy(), attention_mask.cpu().numpy())
            completions = complete(prompts, is_prompt)
            fields.update({step.PROMPTS: prompts, step.IS_PROMPT: is_prompt, COMPLETIONS: completions})
            return torch.cat([input_ids, torch.from_numpy(completions).to(input_ids)], 1)

        def calculate_rewards(*args: Any, **kwargs: Any) -> Tensor:
            with assigning(self._model, generate=own_generate):  # a reward function may ask the model itself
                rewards: Tensor = own_rewards(*args, **kwargs)
            fields[IS_SCORED] = (~rewards.isnan().all(1)).int().cpu().numpy()
            # In float32, another CPU would get other advantages. Apple's GPUs have nothing wider.
            return rewards if rewards.device.type == "mps" else rewards.double()

        def skip_model(_: Any, tokens: Tensor, __: Tensor, length: int, *___: Any, **____: Any) -> Any:
            return torch.zeros(len(tokens), length, device=tokens.device), None, None

        own_generate = self._model.generate
        hooks = {"_calculate_rewards": calculate_rewards, "_get_per_token_logps_and_entropies": skip_model}
        with assigning(self._model, generate=generate), assigning(trainer, **hooks):
            inputs = self._own_score(rows)
        inputs["advantages"] = inputs["advantages"].float()
        fields[ADVANTAGES] = inputs["advantages"].cpu().numpy()
        return Scored(inputs, fields)

    def _widen_prompts(self, prompts: np.ndarray, is_prompt: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        """Return prompts that are padded on the left, with zeros, to the training's width."""
        lengths = is_prompt.sum(1)
        width = self._largest.width
        if lengths.min() < 1 or lengths.max() > width:
            raise UnsupportedTrainer(
                f"the prompts of update {self._trainer.state.global_step + 1} have {lengths.min():,} to "
                f"{lengths.max():,} tokens. Each needs at least 1, and at most the {width:,} that the longest had "
                "before training"
            )
        widened = [_pad_left(array, width) for array in (prompts * is_prompt, is_prompt)]
        if any((array != array[:: self._share].repeat(self._share, 0)).any() for array in widened):
            raise UnsupportedTrainer(
                "the rows of one group have different prompts. If the dataset makes them at random, store them first"
            )
        return widened[0], widened[1]

    def _sample(self, prompts: np.ndarray, is_prompt: np.ndarray) -> np.ndarray:
        training = self._training
        steps = range(training.steps, training.steps + self._steps)
        if stored := [fields for number in steps if (fields := training.recorded(number))]:  # only a reader has them
            return np.concatenate([self._widen_completions(fields[COMPLETIONS]) for fields in stored])
        if self._sampler is None:
            self._sampler = Sampler(self._model, self._sampling, len(prompts), torch.get_num_threads())
            if not training.steps:  # only a program gives the state its form
                training.prepare(self._build_example(), self._trainer.current_gradient_accumulation_steps)
        group = self._trainer.num_generations
        has_groups = np.array_equal(prompts, prompts[::group].repeat(group, 0))
        distinct = slice(None, None, group if has_groups else self._share)
        seed = training.setup.seed
        assert seed is not None
        return self._sampler.sample(training.state(), prompts[distinct], is_prompt[distinct], seed, steps)

    def _read_stored(self, steps: range) -> Fields:
        """Return the prompts, completions and advantages of steps that are done, as `Scored` has them."""
        stored = [self._training.recorded(number) or {} for number in steps]
        fields = {
            name: np.concatenate([_pad_left(own[name], self._largest.width) for own in stored]).repeat(self._share, 0)
            for name in (step.PROMPTS, step.IS_PROMPT)
        }
        fields[ADVANTAGES] = np.concatenate([own[ADVANTAGES] for own in stored])
        return fields | {COMPLETIONS: np.concatenate([self._widen_completions(own[COMPLETIONS]) for own in stored])}

    def _widen_completions(self, stored: np.ndarray) -> np.ndarray:
        """Return a step's stored completions as the sampler has given them. A folder's may have any shape."""
        completions = np.full((self._rows, self._largest.length), self._sampling.pad_token, np.int32)
        known = stored[: self._rows, : self._largest.length]
        completions[: len(known), : known.shape[1]] = known
        completions[self._find_mask(completions) == 0] = self._sampling.pad_token
        return completions

    def _find_mask(self, completions: np.ndarray) -> np.ndarray:
        return find_mask(self._sampling, torch.from_numpy(completions)).numpy()

    # -- Training -----------------------------------------------------------------------------------------------------

    def train(self, scored: Scored, position: int) -> Trained:
        """Run a round's steps, the first of which has this ``position`` in its update. Raises `NoResult`."""
        count = self._trainer.current_gradient_accumulation_steps
        token_count = int(scored.inputs["completion_mask"].sum())
        reports = []
        for index in range(self._steps):
            fields = {name: np.split(array, self._steps)[index] for name, array in scored.fields.items()}
            batch = self._build_batch(fields, self._shapes.choose(self._measure(fields)), token_count)
            reports.append(select_reports(self._training.step(batch, position + index, count)))
        if foreign := self._training.state()[FOREIGN_TOKENS].item():
            raise NoResult(FOREIGN.format(update=self._trainer.state.global_step + 1, count=foreign))

        names = (step.LOG_PROBABILITIES, step.ENTROPIES, step.DERIVATIVES, step.REFERENCE, step.PENALTIES)
        by_row = {
            name: torch.from_numpy(np.concatenate([report[name].reshape(self._rows, -1) for report in reports]))
            for name in names
            if name in reports[0]
        }
        ends_update = position + self._steps == count
        return Trained(by_row, batch.weight, reports[-1][GRADIENT_NORM].item() if ends_update else None)

    def _measure(self, fields: Fields) -> Shape:
        return Shape(int(fields[step.IS_PROMPT].sum(1).max()), int(self._find_mask(fields[COMPLETIONS]).sum(1).max()))

    def _build_batch(self, rows: Fields, shape: Shape, token_count: int) -> LiveBatch:
        trainer = self._trainer
        count = trainer.current_gradient_accumulation_steps
        fields = {name: rows[name][:: self._share, -shape.width :] for name in (step.PROMPTS, step.IS_PROMPT)}
        fields |= {COMPLETIONS: rows[COMPLETIONS][:, : shape.length], ADVANTAGES: rows[ADVANTAGES]}
        if not is_rloo(trainer):
            fields |= {step.TOKEN_COUNT: np.array(token_count, np.int32), step.ACCUMULATION: np.array(count, np.int32)}
        elif trainer.beta:
            fields[IS_SCORED] = rows[IS_SCORED]
        weight = 1 / count if is_rloo(trainer) else 1.0  # GRPO's loss divides by itself
        clip_norm = trainer.args.max_grad_norm
        return LiveBatch("policy", self.loss, fields, clip_norm if clip_norm > 0 else None, weight)

    def _build_example(self) -> LiveBatch:
        """Return a batch of the largest shape. No program depends on its values."""
        width, length = self._largest
        shapes = {step.PROMPTS: (width,), step.IS_PROMPT: (width,), COMPLETIONS: (length,), IS_SCORED: ()}
        rows = {name: np.ones((self._rows, *shape), np.int32) for name, shape in shapes.items()}
        return self._build_batch(rows | {ADVANTAGES: np.ones(self._rows, np.float32)}, self._largest, 1)


def _pad_left(array: np.ndarray, width: int) -> np.ndarray:
    """Return the last ``width`` columns of an array, after zeros if it has fewer."""
    return np.pad(array, ((0, 0), (width, 0)))[:, -width:].astype(np.int32)
