"""Seeds for every test, so that it draws the same numbers alone, in any order and on any machine."""

from __future__ import annotations

import random
import zlib
from types import SimpleNamespace

import numpy as np
import torch

from solvent.extrinsics import salt
from solvent.ml.submitter import run
from solvent.ml.submitter.engine import submission
from solvent.ml.submitter.pricing import task_terms
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.ml.workers.tolerant import training


def seed_generators(name: str) -> None:
    """Seed the global generators of Python, NumPy and PyTorch from a name."""
    seed = zlib.crc32(name.encode())
    random.seed(seed)
    np.random.seed(seed)
    start_unseeded(seed)


def start_unseeded(number: int) -> None:
    """Give PyTorch a seed that counts as a new process's. It draws the same numbers as with the seed ``number``."""
    # torch.manual_seed also records a stack trace for CUDA, which is slow.
    torch.default_generator.manual_seed(2**32 + number)


def seed_secrets(name: str) -> None:
    """Seed what submitters and workers in this process take from `secrets`: weights, sample order, salts and noise."""
    generator = random.Random(name)
    secrets = SimpleNamespace(
        randbits=generator.getrandbits, randbelow=generator.randrange, token_bytes=generator.randbytes
    )
    for module in (run, submission, task_terms, training, withheld_checkpoints):
        module.secrets = secrets
    # Extrinsics' salts have a generator of their own, since the number of their draws depends on timing.
    salt.secrets = SimpleNamespace(token_bytes=random.Random(name).randbytes)
