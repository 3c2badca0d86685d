"""The models that ``solvent bench exact`` trains on both sides, each with its data, loss and optimizer.

Samples are random: a step's cost depends only on their padding and on which labels are ignored.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import pairwise

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from solvent.bench.training import bert
from solvent.bench.training.lora_llama import Heads, LoraLlama
from solvent.bench.training.models import build_model, random_samples
from solvent.ml.training.datasets.data import Dataset

Loss = Callable[[Tensor, Tensor], Tensor]
PADDING_TOKEN = 0
IGNORED_LABEL = -100


@dataclass(frozen=True)
class Architecture:
    """One model of the benchmark. ``steps`` is how many make one measurement, and ``pairs`` how many measurements."""

    name: str
    build: Callable[[], nn.Module]
    data: Callable[[], Dataset]
    loss: Loss
    optimizer: Callable[[nn.Module], torch.optim.Optimizer]
    batch: int
    steps: int
    pairs: int = 15

    @property
    def has_gelu(self) -> bool:
        with torch.device("meta"):
            return any(isinstance(layer, nn.GELU) for layer in self.build().modules())


class Residual(nn.Module):
    """The basic block of a ResNet (He et al. 2016)."""

    def __init__(self, inner: int, outer: int, stride: int) -> None:
        super().__init__()
        self.first, self.norm = nn.Conv2d(inner, outer, 3, stride, 1, bias=False), nn.BatchNorm2d(outer)
        self.second, self.norm_again = nn.Conv2d(outer, outer, 3, 1, 1, bias=False), nn.BatchNorm2d(outer)
        self.shortcut: nn.Module = nn.Identity()
        if stride > 1 or inner != outer:
            self.shortcut = nn.Sequential(nn.Conv2d(inner, outer, 1, stride, bias=False), nn.BatchNorm2d(outer))

    def forward(self, x: Tensor) -> Tensor:
        y = functional.relu(self.norm(self.first(x)))
        return functional.relu(self.norm_again(self.second(y)) + self.shortcut(x))


class Bottleneck(nn.Module):
    """The block of the deeper ResNets: narrow, 3 x 3, and wide again."""

    def __init__(self, inner: int, width: int, stride: int) -> None:
        super().__init__()
        outer = 4 * width
        self.narrow = nn.Sequential(nn.Conv2d(inner, width, 1, bias=False), nn.BatchNorm2d(width), nn.ReLU())
        self.middle = nn.Sequential(nn.Conv2d(width, width, 3, stride, 1, bias=False), nn.BatchNorm2d(width), nn.ReLU())
        self.wide = nn.Sequential(nn.Conv2d(width, outer, 1, bias=False), nn.BatchNorm2d(outer))
        self.shortcut: nn.Module = nn.Identity()
        if inner != outer:
            self.shortcut = nn.Sequential(nn.Conv2d(inner, outer, 1, stride, bias=False), nn.BatchNorm2d(outer))

    def forward(self, x: Tensor) -> Tensor:
        return functional.relu(self.wide(self.middle(self.narrow(x))) + self.shortcut(x))


class Block(nn.Module):
    """Attention, causal or not, then a two-layer network; each adds to its input."""

    def __init__(self, width: int, heads: int, causal: bool) -> None:
        super().__init__()
        self.heads, self.causal = heads, causal
        self.norm, self.norm_again = nn.LayerNorm(width), nn.LayerNorm(width)
        self.inner, self.merge = nn.Linear(width, 3 * width), nn.Linear(width, width)
        self.network = nn.Sequential(nn.Linear(width, 4 * width), nn.GELU(), nn.Linear(4 * width, width))

    def forward(self, x: Tensor) -> Tensor:
        batch, length, width = x.shape
        projections = self.inner(self.norm(x)).split(width, dim=2)
        q, k, v = (
            projection.view(batch, length, self.heads, width // self.heads).transpose(1, 2)
            for projection in projections
        )
        mixed = functional.scaled_dot_product_attention(q, k, v, is_causal=self.causal)
        x = x + self.merge(mixed.transpose(1, 2).reshape(batch, length, width))
        change: Tensor = self.network(self.norm_again(x))
        return x + change


class Gpt(nn.Module):
    """Tokens to logits of the next one. ``tied``: the output layer is the token embedding, as in GPT-2."""

    def __init__(self, tokens: int, length: int, width: int, layers: int, head: int = 32, tied: bool = False) -> None:
        super().__init__()
        self.token, self.place = nn.Embedding(tokens, width), nn.Embedding(length, width)
        self.blocks = nn.Sequential(*(Block(width, width // head, True) for _ in range(layers)))
        self.norm, self.output = nn.LayerNorm(width), nn.Linear(width, tokens, bias=False)
        if tied:
            self.output.weight = self.token.weight
            # GPT-2's scale. PyTorch's default gives subnormal probabilities, which are very slow on some CPUs.
            for table in (self.token, self.place):
                nn.init.normal_(table.weight, std=0.02)

    def forward(self, tokens: Tensor) -> Tensor:
        x = self.token(tokens) + self.place(torch.arange(tokens.shape[1]))
        logits: Tensor = self.output(self.norm(self.blocks(x)))
        return logits


class VisionTransformer(nn.Module):
    """Patches of 4 x 4 of an image of 32 x 32, and the mean over all positions."""

    def __init__(self, width: int, layers: int) -> None:
        super().__init__()
        self.patches = nn.Conv2d(3, width, 4, stride=4)
        self.place = nn.Parameter(torch.zeros(1, 64, width))
        self.blocks = nn.Sequential(*(Block(width, width // 32, False) for _ in range(layers)))
        self.norm, self.output = nn.LayerNorm(width), nn.Linear(width, 10)

    def forward(self, x: Tensor) -> Tensor:
        embedded = self.patches(x).flatten(2).transpose(1, 2) + self.place
        scores: Tensor = self.output(self.norm(self.blocks(embedded)).mean(dim=1))
        return scores


def _lenet() -> nn.Module:
    return nn.Sequential(
        nn.Conv2d(1, 6, 5, padding=2),
        nn.ReLU(),
        nn.MaxPool2d(2),
        nn.Conv2d(6, 16, 5),
        nn.ReLU(),
        nn.MaxPool2d(2),
        nn.Flatten(),
        nn.Linear(400, 120),
        nn.ReLU(),
        nn.Linear(120, 84),
        nn.ReLU(),
        nn.Linear(84, 10),
    )


def _resnet() -> nn.Module:
    """ResNet-8 for images of 32 x 32."""
    stem = [nn.Conv2d(3, 16, 3, 1, 1, bias=False), nn.BatchNorm2d(16), nn.ReLU()]
    blocks = [Residual(16, 16, 1), Residual(16, 32, 2), Residual(32, 64, 2)]
    return nn.Sequential(*stem, *blocks, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(64, 10))


def _build_stem() -> list[nn.Module]:
    """The first layers of a ResNet for images of 224 x 224."""
    return [nn.Conv2d(3, 64, 7, 2, 3, bias=False), nn.BatchNorm2d(64), nn.ReLU(), nn.MaxPool2d(3, 2, 1)]


def _resnet18() -> nn.Module:
    """ResNet-18 (11.7 million parameters) for images of 224 x 224 and a thousand classes."""
    layers = _build_stem()
    for inner, outer in pairwise((64, 64, 128, 256, 512)):
        layers += [Residual(inner, outer, outer // inner), Residual(outer, outer, 1)]
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(512, 1000))


def _vgg11() -> nn.Module:
    """The convolutions of VGG-11 with batch norm (Simonyan and Zisserman 2015), and one linear layer."""
    layers: list[nn.Module] = []
    inner = 3
    for stage in ((64,), (128,), (256, 256), (512, 512), (512, 512)):
        for outer in stage:
            layers += [nn.Conv2d(inner, outer, 3, padding=1), nn.BatchNorm2d(outer), nn.ReLU()]
            inner = outer
        layers.append(nn.MaxPool2d(2))
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(inner, 10))


def resnet50(depths: tuple[int, ...] = (3, 4, 6, 3)) -> nn.Module:
    """ResNet-50 (25.6 million parameters) for images of 224 x 224 and a thousand classes."""
    layers = _build_stem()
    inner = 64
    for width, blocks in zip((64, 128, 256, 512), depths, strict=True):
        for number in range(blocks):
            layers.append(Bottleneck(inner, width, 2 if number == 0 and width > 64 else 1))
            inner = 4 * width
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(inner, 1000))


def _images(channels: int, size: int, count: int = 256) -> Dataset:
    generator = np.random.default_rng(0)
    image = generator.standard_normal((count, channels, size, size), np.float32)
    return Dataset({"image": image, "label": generator.integers(0, 10, count, dtype=np.int32)})


def _texts(length: int, vocabulary: int = 96) -> Dataset:
    tokens = np.random.default_rng(0).integers(0, vocabulary, (256, length + 1), dtype=np.int32)
    return Dataset({"tokens": tokens[:, :-1].copy(), "next": tokens[:, 1:].copy()})


def _labelled_texts(length: int) -> Dataset:
    random = np.random.default_rng(0)
    tokens = random.integers(0, bert.TOKENS, (256, length), dtype=np.int32)
    return Dataset({"tokens": tokens, "label": random.integers(0, bert.CLASSES, 256, dtype=np.int32)})


def build_chats(length: int, vocabulary: int) -> Dataset:
    """Return chats that fill 7/8 to all of a row. The first half of each is a prompt, which has no labels."""
    random = np.random.default_rng(0)
    tokens = random.integers(PADDING_TOKEN + 1, vocabulary, (256, length + 1), dtype=np.int32)
    ends = random.integers(length * 7 // 8, length + 1, (256, 1))
    places = np.arange(length)
    labels = np.where((ends // 2 <= places) & (places < ends), tokens[:, 1:], IGNORED_LABEL)
    return Dataset({"tokens": np.where(places < ends, tokens[:, :-1], PADDING_TOKEN), "next": labels})


def _next_token(logits: Tensor, target: Tensor) -> Tensor:
    return functional.cross_entropy(logits.flatten(0, 1), target.flatten())


def _sgd(model: nn.Module) -> torch.optim.Optimizer:
    return torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)


def _adamw(model: nn.Module) -> torch.optim.Optimizer:
    return torch.optim.AdamW([parameter for parameter in model.parameters() if parameter.requires_grad], lr=1e-3)


_LAYERS = (784, 128, 64, 10)
_CLASSES = functional.cross_entropy

ARCHITECTURES = (
    Architecture(
        "MLP 784-128-64-10",
        lambda: build_model(_LAYERS),
        lambda: random_samples(2048, 784, 10),
        _CLASSES,
        _sgd,
        64,
        100,
    ),
    Architecture("LeNet-5, 28x28", _lenet, lambda: _images(1, 28), _CLASSES, _sgd, 64, 10),
    Architecture("ResNet-8, 32x32", _resnet, lambda: _images(3, 32), _CLASSES, _sgd, 32, 2),
    Architecture("ViT 2x64, 32x32", lambda: VisionTransformer(64, 2), lambda: _images(3, 32), _CLASSES, _adamw, 16, 5),
    Architecture("GPT 2x64, 64 tokens", lambda: Gpt(96, 64, 64, 2), lambda: _texts(64), _next_token, _adamw, 16, 5),
    Architecture("GPT 4x128, 128 tokens", lambda: Gpt(96, 128, 128, 4), lambda: _texts(128), _next_token, _adamw, 8, 2),
)
LARGE = (
    Architecture("ResNet-50, 224x224", resnet50, lambda: _images(3, 224, 32), _CLASSES, _sgd, 4, 1, 5),
    Architecture(
        "GPT-2 small, 128 tokens",
        lambda: Gpt(50257, 128, 768, 12, 64, True),
        lambda: _texts(128, 50257),
        _next_token,
        _adamw,
        4,
        1,
        3,
    ),
)
"""Models of realistic size. Compiling and measuring them takes minutes."""
LLAMA = Architecture(
    name="Llama 135M with LoRA, 128 tokens",
    build=lambda: LoraLlama(49152, 576, 1536, 30, 3),
    data=lambda: _texts(128, 49152),
    loss=_next_token,
    optimizer=_adamw,
    batch=4,
    steps=1,
    pairs=3,
)
"""The shape of SmolLM2-135M."""
LONG_TEXTS = replace(LLAMA, name="Llama 135M with LoRA, 2048 tokens", data=lambda: _texts(2048, 49152), batch=1)
CHATS = replace(
    LLAMA,
    name="Llama 135M with LoRA, chats of 1024 tokens",
    build=lambda: LoraLlama(49152, 576, 1536, 30, 3, PADDING_TOKEN),
    data=lambda: build_chats(1024, 49152),
    batch=2,
)
LLAMAS = (LLAMA, LONG_TEXTS, CHATS)
QWEN3 = replace(
    LLAMA,
    name="Qwen3 2x1024 with LoRA, 1700 tokens",
    build=lambda: LoraLlama(4096, 1024, 3072, 2, 8, heads=Heads(16, 128, are_normalized=True)),
    data=lambda: _texts(1700, 4096),
    batch=1,
)
"""Two layers of Qwen3-0.6B. The vocabulary is small, so that the output layer does not dominate."""
RESNET18 = Architecture("ResNet-18, 224x224", _resnet18, lambda: _images(3, 224, 32), _CLASSES, _sgd, 8, 1, 5)
BERT = Architecture(
    name="BERT 4x768, 128 tokens",
    build=lambda: bert.BertClassifier(768, 12, 4),
    data=lambda: _labelled_texts(128),
    loss=_CLASSES,
    optimizer=_adamw,
    batch=8,
    steps=1,
    pairs=5,
)
FINE_TUNED = (
    QWEN3,
    replace(
        QWEN3,
        name="Decoder 2x960 with LoRA, 512 tokens",  # two layers of SmolLM2-360M
        build=lambda: LoraLlama(4096, 960, 2560, 2, 5),
        data=lambda: _texts(512, 4096),
        batch=4,
    ),
    RESNET18,
    replace(RESNET18, name="VGG-11, 96x96", build=_vgg11, data=lambda: _images(3, 96, 32)),
    BERT,
    replace(
        BERT,
        name="MiniLM 6x384, 64 tokens",
        build=lambda: bert.BertClassifier(384, 12, 6),
        data=lambda: _labelled_texts(64),
        batch=32,
    ),
)
"""Decoders, CNNs and encoders as users fine-tune them. The kernels were tuned to the first of each kind only."""
TINY_LLAMA = replace(
    LLAMA,
    name="Llama 1x128 with LoRA, 32 tokens",
    build=lambda: LoraLlama(96, 128, 64, 1, 1),
    data=lambda: _texts(32),
    batch=1,
)
"""The model of a quick check of a GPU."""


def find_architecture(name: str) -> Architecture:
    """Return the model with that name, large or not."""
    known = (*ARCHITECTURES, *LARGE, *LLAMAS, *FINE_TUNED, TINY_LLAMA)
    return next(architecture for architecture in known if architecture.name == name)
