"""Seeds for every test, so that it draws the same numbers alone, in any order and on any machine."""

from __future__ import annotations

import random
import zlib
from types import SimpleNamespace

import numpy as np
import torch
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants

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


def seed_hypothesis() -> None:
    """Make Hypothesis generate the same examples in every run, and ignore the machine's speed."""
    settings.register_profile(
        "solvent", derandomize=True, database=None, deadline=None, suppress_health_check=[HealthCheck.too_slow]
    )
    settings.load_profile("solvent")
    # Hypothesis also draws from the literals of all imported modules, and so depends on which tests ran before.
    # It has no setting for that.
    assert hasattr(providers, "_get_local_constants")
    no_constants = Constants()
    providers._get_local_constants = lambda: no_constants
