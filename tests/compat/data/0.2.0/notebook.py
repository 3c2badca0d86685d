"""A notebook that trained two models with 0.2.0: one by name, and one that has dropout, a schedule and a request."""

import torch
from torch import nn, optim

import solvent
from solvent.ml.submitter import Request

points = torch.arange(48 * 5).reshape(48, 5) ** 2 % 89 / 64
classes = points[:, :2].argmax(dim=1)

torch.manual_seed(1)
named = nn.Sequential(nn.Linear(5, 6), nn.Tanh(), nn.Linear(6, 2))
adam = optim.Adam(named.parameters(), lr=0.02)
solvent.train(named, nn.CrossEntropyLoss(), adam, (points, classes), steps=6, limit=1, name="points")

unnamed = nn.Sequential(nn.Linear(5, 4), nn.ReLU(), nn.Dropout(0.25), nn.Linear(4, 2))
sgd = optim.SGD(unnamed.parameters(), lr=0.1, momentum=0.5)
more = {"scheduler": optim.lr_scheduler.ExponentialLR(sgd, 0.9), "request": Request(audits=2), "clip_norm": 1.0}
solvent.train(unnamed, nn.CrossEntropyLoss(), sgd, (points, classes), steps=6, batch_size=16, limit=1, **more)

first_biases = [model[0].bias.tolist() for model in (named, unnamed)]
