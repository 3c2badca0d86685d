"""A guard against a race in MKL, with which PyTorch computes cos, exp, sqrt and others on x86 CPUs."""

from __future__ import annotations

import torch


def initialize_vector_math() -> None:
    """Have MKL detect the CPU now, on one thread.

    MKL 2024.2 does so at the first call of any such function, without a lock. A second thread may then get a kernel of
    low accuracy for that call, with errors of 1e-4 (https://github.com/pytorch/pytorch/issues/188792).
    """
    torch.ones(1, dtype=torch.float32, device="cpu").cos()
