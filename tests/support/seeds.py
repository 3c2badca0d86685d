"""Seeds for every test, so that it draws the same numbers alone, in any order and on any machine."""

from __future__ import annotations

import random
import zlib
from types import SimpleNamespace

import numpy as np
import torch

from solvent.ml.submitter import run, terms


def seed_generators(name: str) -> None:
    """Seed the global generators of Python, NumPy and PyTorch from a name."""
    seed = zlib.crc32(name.encode())
    random.seed(seed)
    np.random.seed(seed)
    torch.default_generator.manual_seed(seed)  # torch.manual_seed also records a stack trace for CUDA, which is slow


def seed_submitter(name: str) -> None:
    """Seed what a submitter in this process draws unless it is given a seed: weights, sample order and salt."""
    generator = random.Random(name)
    secrets = SimpleNamespace(randbits=generator.getrandbits, token_bytes=generator.randbytes)
    run.secrets = secrets
    terms.secrets = secrets
