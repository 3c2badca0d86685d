"""A small GPT, and sentences for it."""

from __future__ import annotations

import numpy as np
import torch
from torch import nn

from solvent.ml.training.datasets.data import Dataset
from tests.ml.capture.training import load_example

gpt = load_example("gpt")
LETTERS, LENGTH = 11, 8


def sentences(samples: int = 40) -> Dataset:
    tokens = np.random.default_rng(3).integers(0, LETTERS, (samples, LENGTH), dtype=np.int32)
    return Dataset({"tokens": tokens, "next": ((tokens * 3 + 1) % LETTERS).astype(np.int32)})


def small_gpt(layers: int = 2) -> nn.Module:
    torch.manual_seed(1)
    model: nn.Module = gpt.Gpt(LETTERS, LENGTH, 16, 2, layers)
    return model
