"""`ReaderRun`: the live training that a script gets from `solvent verify --task`.

The script's loop must see each update's weights, so this machine computes them, with the script's own programs. Where
the script's first weights, batches and scalars are the folder's up to rounding, it takes the folder's. It then has the
publisher's bits at every update, and ends in the same task.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch

from solvent.certificates.claims import TOKENS, TRAINING
from solvent.certificates.evidence import count
from solvent.certificates.findings import show_some
from solvent.formats.rollouts import ADVANTAGES, COMPLETIONS, FOREIGN_TOKENS, IS_SCORED
from solvent.ml.backend.inputs.kept_bundles import copy_bundle
from solvent.ml.backend.objects.seeds import find_user_seed
from solvent.ml.capture.host.tensor_copies import copy_to_tensor
from solvent.ml.certificates.rounding import Distance, measure_distance
from solvent.ml.certificates.scripts.rewards import RewardTally
from solvent.ml.certificates.scripts.stored_recording import StoredRecording, find_completions, find_rows
from solvent.ml.live.interface import LiveBatch, LiveSetup
from solvent.ml.live.layout import Cut, cut_fields
from solvent.ml.live.mirrors import find_different, list_mirrors
from solvent.ml.live.plan import LiveProgram
from solvent.ml.live.training import LiveRun
from solvent.ml.local.saved_states import SavedStates
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.tensors import Tensors
from solvent.text.terminal import print_line

OTHER_START = (
    "the script's first weights differ in {}. If they are random, PyTorch needs a seed before they are drawn. If the "
    "script has resumed from a checkpoint, run it where it finds none"
)
OTHER_BATCH = (
    "The script or its data may have changed. Or that comes from another CPU, from a missing seed, or from a loop that "
    "resumed from a checkpoint without the state of its random generators"
)
OTHER_SCALAR = (
    "in update {update:,}, the script has another learning rate or other setting. A value that is computed from those, "
    "with any bias correction, is {own:.7g}, not {published} (the step scalar `{name}`)"
)
LATER = "That may come from an evaluation or a restart of the publisher's, which your run has left out"
GOES_ON = "The folder ends after update {:,}. The script goes on, since it may return to those weights."


class Mismatch(NamedTuple):
    """How a script differs from a folder. Unless it ``contradicts`` that, an honest folder may differ so."""

    cause: str
    contradicts: bool = False
    subject: str = TRAINING
    own: bytes = b""
    """The root of what the script gave, which a second run must repeat."""


class Ending(NamedTuple):
    """The task that a script gives up to the folder's last step.

    :ivar planned: None if the script ends there too. Otherwise its own number of updates, or 0 if that is unknown.
    """

    bundle: Bundle
    root: bytes
    planned: int | None


class ReaderRun(LiveRun):
    """Follows a folder until the first `mismatch` or its `ending`, and is then an ordinary training. Mutable.

    :param on_outcome: is called at either, and may end the script.
    :ivar rounded: The kinds of input, such as "the data", for which the folder's values stood in.
    :ivar followed_steps: The steps that were done at its mismatch.
    :ivar is_short: Whether its mismatch is only that the script's block ended early. Another block may continue it.
    """

    def __init__(
        self, setup: LiveSetup, stored: StoredRecording, folder: Path, on_outcome: Callable[[ReaderRun], None]
    ) -> None:
        self.stored = stored
        self.own_seed = find_user_seed(setup.seed, None)
        self.samples_tokens = FOREIGN_TOKENS in setup.kept
        self.rewards = RewardTally()
        self.rounded: set[str] = set()
        self.mismatch: Mismatch | None = None
        self.ending: Ending | None = None
        self.followed_steps = 0
        self.is_short = False
        self._folder = folder
        self._on_outcome = on_outcome
        self._other_weights = self._take_first_weights(setup)  # before the training copies the buffers
        is_other_stage = self.samples_tokens and bool(self._other_weights)
        seed = setup.seed if is_other_stage else stored.spec.seed
        super().__init__(replace(setup, seed=seed, certify=None, include_data=False), is_kept=False)

    @property
    def _is_following(self) -> bool:
        return self.mismatch is None and self.ending is None

    def _differ(self, mismatch: Mismatch) -> None:
        self.mismatch = mismatch
        self.followed_steps = self.steps
        self._on_outcome(self)

    # -- The start ----------------------------------------------------------------------------------------------------

    def resume(self) -> bool:
        differing = [] if self.steps else self._take_first_weights(self.setup)  # the block may have set them
        if differing and self._is_following:
            self._differ(Mismatch(OTHER_START.format(show_some(differing))))
        return bool(self.steps)

    def continues_in(self, setup: LiveSetup) -> bool:
        """Prepare to serve a later block of the script, if that has this training's objects and state."""
        is_same = setup.model is self.setup.model and setup.optimizer is self.setup.optimizer
        if not self.is_short or not is_same or find_different(list_mirrors(setup.model, setup.optimizer), self.state()):
            return False
        self.mismatch = None
        self.is_short = False
        return True

    def _take_first_weights(self, setup: LiveSetup) -> list[str]:
        """Give the objects the folder's values where theirs are those up to rounding. Return the other tensors."""
        differing = []
        for name, tensor in list_mirrors(setup.model, setup.optimizer).items():
            published = self.stored.first_weights.get(name)
            if published is None or tensor.dtype != torch.float32:
                continue
            distance = measure_distance(name, tensor.detach().cpu().numpy(), published)
            if distance is Distance.ROUNDING:
                tensor.data.copy_(copy_to_tensor(published))
                self.rounded.add("the first weights")
            elif distance is not Distance.EQUAL:
                differing.append(name)
        return differing

    def _begin(self, program: LiveProgram) -> None:
        super()._begin(program)
        assert self._engine is not None
        self._engine.saved = SavedStates(self._journal.folder / "states")  # and not in the reader's cache
        listed = self.stored.first_roots
        own = hash_tensors({name: tensor for name, tensor in self.state().items() if name in listed})
        differing = sorted(name for name in listed if own.get(name) != listed[name])
        if differing and self._is_following:
            self._differ(Mismatch(OTHER_START.format(show_some(differing))))

    # -- Steps --------------------------------------------------------------------------------------------------------

    def recorded(self, step: int) -> Tensors | None:
        """Return a step that has run, or else only the folder's completions of a later one."""
        if step < self.steps:
            return super().recorded(step)
        if self._other_weights and self._is_following:  # as in an earlier stage, which must sample for itself
            self._differ(Mismatch(OTHER_START.format(show_some(self._other_weights))))
        if step >= self.stored.steps and self._is_following:  # sampling the rest would confirm nothing
            self._conclude(self.updates, is_cut_off=True)
        batch = self.stored.read_batch(step) if self._is_following else None
        if batch is None:
            return None
        completions = find_completions(batch)
        if completions is None:
            self._differ(Mismatch("the folder's batches have no completions", contradicts=True))
            return None
        self.rewards.watch()
        return {COMPLETIONS: completions}

    def step(self, batch: LiveBatch, position: int = 0, count: int = 1) -> Tensors:
        self.rewards.stop_watching()
        update = self.updates + 1
        if self._is_following and self.steps == self.stored.steps:
            print_line(GOES_ON.format(self.updates))
        metrics = super().step(batch, position, count)
        if self.samples_tokens and self._is_following:
            self._validate_tokens(update)
        return metrics

    def _validate_tokens(self, update: int) -> None:
        foreign = int(self.state()[FOREIGN_TOKENS].item())
        if foreign:
            cause = f"update {update:,} has {count(foreign, 'token')} that the script's model does not sample"
            self._differ(Mismatch(cause, self.stored.has_batches, TOKENS))
        elif self.rewards.has_enough:
            self._differ(self._describe_rewards())

    def _admit(self, fields: Tensors, scalars: dict[str, float]) -> tuple[Tensors, dict[str, float]]:
        if not self._is_following or self.steps >= self.stored.steps:
            return fields, scalars
        batch = self.stored.read_batch(self.steps)
        if batch is not None:
            fields = self._take_fields(fields, batch)
        published = self.stored.read_scalars(self.steps)
        if published is not None and self._is_following:
            scalars = self._take_scalars(scalars, published)
        return fields, scalars

    def _take_fields(self, fields: Tensors, batch: Tensors) -> Tensors:
        taken = dict(fields)
        has_other_rewards = False
        for cut in cut_fields(fields):
            own = cut.to_rows(fields[cut.name])
            published = find_rows(batch, cut)
            distance = Distance.FAR if published is None else measure_distance(cut.name, own, published)
            is_reward = self.samples_tokens and cut.name in (ADVANTAGES, IS_SCORED)
            if published is None or (distance > Distance.ROUNDING and not is_reward):
                self._differ(self._describe_field(cut, own, published))
                return fields
            if is_reward and cut.name == ADVANTAGES:
                self.rewards.add(own, published)
            if distance is Distance.ROUNDING:
                self.rounded.add("the data")
            has_other_rewards |= distance > Distance.ROUNDING
            if distance is not Distance.EQUAL:  # with the folder's advantages, its later tokens can still be checked
                taken[cut.name] = cut.from_rows(published)
        if has_other_rewards:
            self.rewards.add_difference(self.updates + 1)
        return taken

    def _take_scalars(self, scalars: dict[str, float], published: dict[str, float]) -> dict[str, float]:
        for name, number in scalars.items():
            own = np.array([number], np.float32)
            distance = measure_distance(name, own, np.array([published.get(name, np.nan)], np.float32))
            if distance > Distance.ROUNDING:
                theirs = f"{published[name]:.7g}" if name in published else "none"
                cause = OTHER_SCALAR.format(update=self.updates + 1, name=name, own=number, published=theirs)
                is_far = self.samples_tokens and distance is Distance.FAR
                self._differ(Mismatch(f"{cause}. {LATER}") if is_far and self.updates else Mismatch(cause, is_far))
                return scalars
            if distance is Distance.ROUNDING:
                self.rounded.add("the learning rates")
        return {name: published[name] for name in scalars}

    def _describe_field(self, cut: Cut, own: np.ndarray, published: np.ndarray | None) -> Mismatch:
        cause = f"in update {self.updates + 1:,}, the script's batch differs in {show_some([cut.name])}"
        if not cut.shape and published is not None:
            cause += f", a number of its loss: it is {own.item():.7g}, not {published.item():.7g}"
        if not self.samples_tokens:
            return Mismatch(f"{cause}. {OTHER_BATCH}")
        if self.updates and cut.name != COMPLETIONS:
            return Mismatch(f"{cause}. {LATER}")
        return Mismatch(cause, contradicts=True, own=hash_tensors({cut.name: own})[cut.name])

    def _describe_rewards(self) -> Mismatch:
        rewards = self.rewards
        cause = (
            f"the script's rewards give other advantages than the folder has, in {rewards.differing:,} of its first "
            f"{count(self.steps, 'batch', 'batches')}, from update {rewards.first_update:,} on"
        )
        if rewards.excuse:
            cause += f". {rewards.excuse}"
        return Mismatch(cause, rewards.contradicts, own=rewards.checksum.to_bytes(4))

    # -- The end ------------------------------------------------------------------------------------------------------

    def finish(self, update: int | None = None, folder: Path | None = None) -> None:
        if self._is_following:
            self._conclude(self.updates if update is None else update)

    def _conclude(self, update: int, is_cut_off: bool = False) -> None:
        """Compare the length of a script that ends after an update, and keep its task up to the folder's last step."""
        ends = self._journal.list_update_ends().tolist()[:update]
        if self.rewards.differing:
            self._differ(self._describe_rewards())
        elif self.stored.steps not in ends:
            done = ends[-1] if ends else 0
            self.is_short = done < self.stored.steps
            self._differ(
                Mismatch(
                    f"the script ends with the weights after {count(done, 'batch', 'batches')}, and the folder has "
                    f"those after {self.stored.steps:,}. If it stops early by a score, another CPU may decide otherwise"
                )
            )
        else:
            last = ends.index(self.stored.steps) + 1
            finished = super().finish(last)
            assert finished is not None
            task, bundle = finished.result
            copy_bundle(bundle, self._folder)
            planned = 0 if is_cut_off else None if last == update else update
            self.ending = Ending(Bundle(self._folder, bundle.record), task.final_root, planned)
            self._on_outcome(self)

    def close(self) -> None:
        self.rewards.stop_watching()
        if not self.is_short:
            super().close()
