"""`Recipe`: the ingredients of one loop, drawn from a seed.

A new ingredient changes what every seed draws, so a test that needs a certain loop spells its recipe out.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, fields, replace

from tests.ml.loops.probes.idioms import EDITS, HABITS, IDIOMS

UPDATES = 12
MODELS = ("mlp", "mlp", "cnn", "gpt")
OPTIMIZERS = {
    "sgd": ("SGD", 0.1, ""),
    "momentum": ("SGD", 0.05, "momentum=0.9"),
    "nesterov": ("SGD", 0.05, "momentum=0.9, nesterov=True, weight_decay=1e-3, foreach=True"),
    "adam": ("Adam", 0.01, "weight_decay=1e-3"),
    "adamw": ("AdamW", 0.01, ""),
    "fused": ("AdamW", 0.01, "betas=(0.9, 0.95), fused=True"),
    "amsgrad": ("Adam", 0.01, "amsgrad=True"),
    "adamax": ("Adamax", 0.01, ""),
    "nadam": ("NAdam", 0.01, ""),
    "radam": ("RAdam", 0.05, ""),
    "rmsprop": ("RMSprop", 0.003, "momentum=0.5, centered=True"),
    "adagrad": ("Adagrad", 0.03, ""),
    "adadelta": ("Adadelta", 1.0, ""),
}
"""The class, the learning rate and the other arguments."""
CYCLE_MOMENTUM = {"momentum", "nesterov", "adam", "adamw", "fused"}
SCHEDULES = ("none", "none", "manual", "groups part", "cosine", "warm_up", "one_cycle", "plateau")
TARGETS = ("head.weight", "head.bias", "scale")
SIZES = (0.5, 0.5, 0.05, 0.005)


@dataclass(frozen=True)
class Recipe:
    """A loop. The defaults are the plainest one."""

    seed: int = 0
    """Decides the weights and the samples."""
    model: str = "mlp"
    dropout: float = 0.0
    optimizer: str = "sgd"
    schedule: str = "none"
    accumulation: int = 1
    clip_norm: float | None = None
    shapes: str = "equal"
    idiom: str = ""
    target: str = "head.weight"
    """The weight that the idiom edits."""
    size: float = 0.5
    at: int = 5
    """The update at which the idiom acts, from 0."""
    lasts: bool = False
    """Whether it also acts at every later update."""

    @classmethod
    def draw(cls, seed: int) -> Recipe:
        """Return a seed's recipe. Consecutive seeds take the idioms in turn, so that a range of them has all."""
        choose = random.Random(seed).choice
        names = [*HABITS, *EDITS]
        recipe = cls(
            seed=seed,
            model=choose(MODELS),
            dropout=choose((0.0, 0.2)),
            optimizer=choose([*OPTIMIZERS, "sgd", "momentum", "adamw", "adamw"]),
            schedule=choose(SCHEDULES),
            accumulation=choose((1, 1, 2)),
            clip_norm=choose((None, None, 0.5)),
            shapes=choose(("equal", "equal", "equal", "short", "lengths")),
            idiom=names[seed % len(names)],
            target=choose(TARGETS),
            size=choose(SIZES),
            at=choose(range(2, UPDATES - 2)),
            lasts=choose((False, True)),
        )
        return recipe.normalised()

    def normalised(self) -> Recipe:
        """Return the recipe with the choices that its idiom needs."""
        return replace(self, **IDIOMS[self.idiom].needs) if self.idiom else self

    def list_simpler(self) -> list[Recipe]:
        """Return the recipes that have one more default."""
        simpler = (replace(self, **{one.name: one.default}).normalised() for one in fields(self))
        return [recipe for recipe in simpler if recipe != self]

    def __str__(self) -> str:
        chosen = [one.name for one in fields(self) if getattr(self, one.name) != one.default]
        return f"Recipe({', '.join(f'{name}={getattr(self, name)!r}' for name in chosen)})"
