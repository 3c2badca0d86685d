"""A task file that every release accepts: 64 points with six coordinates, in three classes."""

import numpy as np
import torch
from torch import nn, optim

BATCH_SIZE = 16
STEPS = 12


def DATA():
    points = (np.arange(80 * 6).reshape(80, 6) ** 2 % 97 / 64).astype(np.float32)
    classes = points[:, :3].argmax(axis=1).astype(np.int32)
    return {"x": points[:64], "y": classes[:64]}, {"x": points[64:], "y": classes[64:]}


def build():
    torch.manual_seed(1)
    model = nn.Sequential(nn.Linear(6, 8), nn.GELU(), nn.Linear(8, 3))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1, momentum=0.5)
