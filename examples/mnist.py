"""MNIST with a 784-128-64-10 MLP, trained with momentum SGD.

``solvent task submit examples/mnist.py`` captures what `build` returns. The file does not import Solvent.
"""

from torch import nn, optim

DATA = "mnist"
BATCH_SIZE = 64
STEPS = 1000


def build() -> tuple[nn.Module, nn.Module, optim.Optimizer]:
    """Return the model, the loss and the optimizer."""
    model = nn.Sequential(nn.Linear(784, 128), nn.ReLU(), nn.Linear(128, 64), nn.ReLU(), nn.Linear(64, 10))
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.1, momentum=0.9)
