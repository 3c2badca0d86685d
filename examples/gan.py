"""A generative adversarial network (GAN) for MNIST digits, trained with a custom step.

``step`` is the body of an ordinary training loop. It is called with what ``build`` returns, and a batch.
"""

from typing import Any

import torch
from torch import Tensor, nn, optim

DATA = "mnist"
BATCH_SIZE = 64
STEPS = 3000


def build() -> tuple[Any, ...]:
    """Return the generator, the critic, their loss, and an optimizer for each."""
    generator = nn.Sequential(nn.Linear(32, 128), nn.ReLU(), nn.Linear(128, 784), nn.Sigmoid())
    critic = nn.Sequential(nn.Linear(784, 128), nn.LeakyReLU(0.2), nn.Dropout(0.3), nn.Linear(128, 1))
    optimizers = [optim.Adam(model.parameters(), lr=2e-4, betas=(0.5, 0.999)) for model in (generator, critic)]
    return generator, critic, nn.BCEWithLogitsLoss(), optimizers


def step(
    generator: nn.Module, critic: nn.Module, criterion: nn.Module, optimizers: list[optim.Optimizer], pixels: Tensor
) -> Any:
    """Update the critic, then the generator."""
    real, fake = torch.ones(len(pixels), 1), torch.zeros(len(pixels), 1)
    drawn = generator(torch.randn(len(pixels), 32))

    optimizers[1].zero_grad()
    loss = criterion(critic(pixels), real) + criterion(critic(drawn.detach()), fake)
    loss.backward()
    optimizers[1].step()

    optimizers[0].zero_grad()
    criterion(critic(drawn), real).backward()
    optimizers[0].step()
    return loss
