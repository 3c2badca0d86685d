"""Train the page's example into the folder ``model``: the README's model, published with its rows."""

import torch
from torch import nn, optim

import solvent

if __name__ == "__main__":
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(784, 32), nn.ReLU(), nn.Linear(32, 10))
    optimizer = optim.Adam(model.parameters(), lr=0.01)
    loss = nn.CrossEntropyLoss()
    solvent.train(
        model, loss, optimizer, "mnist", steps=625, reinitialize=True, local=True, certify="model", include_data=True
    )
