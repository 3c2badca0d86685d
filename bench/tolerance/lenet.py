"""LeNet-5 on digits, as a task file for ``solvent bench tolerance``: convolutions without a batch norm."""

from torch import Tensor, nn, optim

DATA = "mnist"
BATCH_SIZE = 64


def PREPROCESS(pixels: Tensor) -> Tensor:
    """Rows of 784 bytes as images of numbers in [0, 1]."""
    return pixels.view(-1, 1, 28, 28).float() * (1 / 255)


def build() -> tuple[nn.Module, nn.Module, optim.Optimizer]:
    """Return the model, its loss and its optimizer."""
    first = nn.Conv2d(1, 6, 5, padding=2), nn.ReLU(), nn.MaxPool2d(2), nn.Conv2d(6, 16, 5), nn.ReLU(), nn.MaxPool2d(2)
    last = nn.Flatten(), nn.Linear(400, 120), nn.ReLU(), nn.Linear(120, 84), nn.ReLU(), nn.Linear(84, 10)
    model = nn.Sequential(*first, *last)
    return model, nn.CrossEntropyLoss(), optim.SGD(model.parameters(), lr=0.02, momentum=0.9)
