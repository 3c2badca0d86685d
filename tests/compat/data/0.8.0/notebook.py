"""The training that `tests.compat.record` has a release pay for and certify. Each release keeps its own copy."""

import torch
from torch import nn, optim

import solvent

points = torch.arange(48 * 5).reshape(48, 5) ** 2 % 89 / 64
classes = points[:, :2].argmax(dim=1)

torch.manual_seed(1)
model = nn.Sequential(nn.Linear(5, 6), nn.Tanh(), nn.Dropout(0.25), nn.Linear(6, 2))
optimizer = optim.Adam(model.parameters(), lr=0.02)
solvent.train(model, nn.CrossEntropyLoss(), optimizer, (points, classes), steps=6, batch_size=16, budget=1)

first_biases = [model[0].bias.tolist()]
