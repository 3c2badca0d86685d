"""MNIST with a small LeNet-5-style convolutional network, batch norm and Adam.

``solvent task submit examples/cnn.py`` captures what `build` returns. The file does not import Solvent.
"""

from torch import Tensor, nn, optim

DATA = "mnist"
BATCH_SIZE = 64
STEPS = 600
CHANNELS = 6
MORE_CHANNELS = 16


def PREPROCESS(pixels: Tensor) -> Tensor:
    """Reshape rows of 784 bytes to images with values in [0, 1]."""
    return pixels.view(-1, 1, 28, 28).float() * (1 / 255)


def build() -> tuple[nn.Module, nn.Module, optim.Optimizer]:
    """Return the model, the loss and the optimizer."""
    model = nn.Sequential(
        nn.Conv2d(1, CHANNELS, 5, padding=2),
        nn.BatchNorm2d(CHANNELS),
        nn.ReLU(),
        nn.MaxPool2d(2),
        nn.Conv2d(CHANNELS, MORE_CHANNELS, 5),
        nn.ReLU(),
        nn.MaxPool2d(2),
        nn.Flatten(),
        nn.Linear(MORE_CHANNELS * 5 * 5, 84),
        nn.ReLU(),
        nn.Dropout(0.1),
        nn.Linear(84, 10),
    )
    return model, nn.CrossEntropyLoss(), optim.Adam(model.parameters(), lr=1e-3)
