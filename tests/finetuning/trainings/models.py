"""The model and the loss of a recipe, in plain PyTorch."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from tests.finetuning.trainings.recipes import Recipe

WIDTH = 6
CLASSES = 3
VOCABULARY = 10
PADDING = 0
MARKER = VOCABULARY - 1
"""The token that sends a row or a position to the second head."""
IGNORED = -100
HINGES = {"near_hinge": 1.0, "far_hinge": 2.5}
"""The size of a logit above which each of these terms is no longer 0."""
TERM_WEIGHT = 0.3


class Layer(nn.Module):
    """A layer over (rows, positions, WIDTH)."""

    def __init__(self, kind: str, is_causal: bool) -> None:
        super().__init__()
        self.kind = kind
        if kind == "layer_norm":
            self.inner = nn.LayerNorm(WIDTH)
        elif kind in ("batch_norm", "frozen_norm"):
            self.inner = nn.BatchNorm1d(WIDTH)
        elif kind == "conv":
            self.inner = nn.Conv1d(WIDTH, WIDTH, 3, padding=1)
        else:
            self.inner = nn.Linear(WIDTH, WIDTH)
        self.inner.requires_grad_(kind not in ("lora", "frozen", "frozen_norm"))

        if kind == "lora":
            self.down = nn.Parameter(torch.randn(WIDTH, 2))
            self.up = nn.Parameter(torch.zeros(2, WIDTH))
        elif kind == "zero_gate":
            self.gate = nn.Parameter(torch.zeros(WIDTH))
        elif kind == "running_centre":
            self.register_buffer("centre", torch.zeros(WIDTH))
        elif kind == "frozen_norm":
            self.inner.running_mean.fill_(0.3)
        if is_causal:  # by these Solvent knows a language model, whose sequences it may pack
            self.is_causal = True
            self.config = SimpleNamespace(hidden_size=1, max_position_embeddings=64)

    def forward(self, x: Tensor, visible: Tensor | None, is_marked: Tensor, is_base: bool) -> Tensor:
        """Apply the layer; if it ``is_base``, without its adapter. ``visible`` is (rows, queries or 1, keys)."""
        match self.kind:
            case "layer_norm":
                return self.inner(x)
            case "batch_norm" | "frozen_norm" | "conv":
                return x + self.inner(x.transpose(1, 2)).transpose(1, 2).tanh()
            case "attention":
                scores = self.inner(x) @ x.transpose(1, 2) / WIDTH
                return x + scores.masked_fill(~visible, -1e9).softmax(-1) @ x
            case "lora" if not is_base:
                return x + (self.inner(x) + x @ self.down @ self.up).tanh()
            case "zero_gate":
                return x if is_base else x + self.gate * self.inner(x).tanh()
            case "experts":
                added = torch.zeros_like(x)
                if is_marked.any():
                    added[is_marked] = self.inner(x[is_marked]).tanh()
                return x + added
            case "running_centre":  # as in DINO
                centred = x - self.centre.clone()
                self.centre.mul_(0.9).add_(0.1 * x.detach()[:, 0].mean(0))
                return x + self.inner(centred).tanh()
        return x + self.inner(x).tanh()


class Network(nn.Module):
    """The layers and heads that all tasks share."""

    def __init__(self, recipe: Recipe) -> None:
        super().__init__()
        self.recipe = recipe
        self.layers = nn.ModuleList(Layer(kind, recipe.task == "next_token") for kind in recipe.layers)
        head_count = 1 if recipe.head in ("one", "zero") else 2
        self.heads = nn.ModuleList(nn.Linear(WIDTH, CLASSES) for _ in range(head_count))
        with torch.no_grad():
            for parameter in self.heads.parameters():  # small logits, so that a hinge starts at 0
                parameter.mul_(0.0 if recipe.head == "zero" else 0.2)
        self.dropout = nn.Dropout(0.2)

    def encode(self, x: Tensor, visible: Tensor | None, is_marked: Tensor, is_base: bool = False) -> Tensor:
        for layer in self.layers:
            x = layer(x, visible, is_marked, is_base)
        return x

    def disturb(self, x: Tensor) -> Tensor:
        """Apply the recipe's random layer."""
        match self.recipe.randomness:
            case "dropout":
                return x + self.dropout(x.tanh())
            case "noise":
                return x + 0.1 * torch.randn_like(x)
            case "reused_noise":
                noise = torch.randn_like(x)
                return x + noise - noise
            case "fork_rng":
                with torch.random.fork_rng(devices=[]):
                    x = x + torch.randn_like(x)
                return x - torch.randn_like(x)
            case "set_rng_state":
                state = torch.get_rng_state()
                x = x + torch.rand_like(x)
                torch.set_rng_state(state)
                return x - torch.rand_like(x)
            case "manual_seed":
                torch.manual_seed(1)
                x = x + torch.rand_like(x)
                torch.manual_seed(1)
                return x - torch.rand_like(x)
        return x

    def classify(self, x: Tensor, is_marked: Tensor) -> Tensor:
        """Return the logits of (items, WIDTH)."""
        if self.recipe.head not in ("routed", "rare", "late"):
            return self.heads[0](x)
        logits = torch.zeros(len(x), CLASSES)
        for head, chosen in zip(self.heads, (~is_marked, is_marked), strict=True):
            if chosen.any():
                logits[chosen] = head(x[chosen])
        return logits


class FeatureModel(Network):
    """Classifies sequences of vectors, which have no mask. Its loss is a separate function."""

    def forward(self, x: Tensor) -> Tensor:
        is_marked = x[..., -1] > 0
        visible = torch.ones(len(x), 1, x.shape[1], dtype=torch.bool)
        hidden = self.disturb(self.encode(x, visible, is_marked))
        return self.classify(hidden.mean(1), is_marked[:, 0])

    def loss(self, logits: Tensor, labels: Tensor) -> Tensor:
        return compute_loss(self.recipe, logits, labels)


class TokenModel(Network):
    """Classifies each row of tokens, or each next token, and returns its own loss as Transformers' models do."""

    def __init__(self, recipe: Recipe) -> None:
        super().__init__(recipe)
        self.embedding = nn.Embedding(VOCABULARY, WIDTH)
        self.embedding.requires_grad_("lora" not in recipe.layers)

    def forward(
        self,
        input_ids: Tensor,
        labels: Tensor,
        attention_mask: Tensor | None = None,
        position_ids: Tensor | None = None,
    ) -> dict[str, Tensor]:
        return self.run(input_ids, labels, attention_mask, position_ids)

    def run(
        self, tokens: Tensor, labels: Tensor, mask: Tensor | None, positions: Tensor | None, items: Any = None
    ) -> dict[str, Tensor]:
        recipe = self.recipe
        mask = torch.ones_like(tokens) if mask is None else mask
        visible = self._find_visible(mask, positions) if "attention" in recipe.layers else None
        is_marked = tokens == MARKER
        embedded = self.embedding(tokens)
        hidden = self.disturb(self.encode(embedded, visible, is_marked))

        if recipe.task == "next_token":
            features = hidden[:, :-1].reshape(-1, WIDTH)
            is_routed = is_marked[:, :-1].reshape(-1)
            labels = labels[:, 1:].reshape(-1)
        else:
            features = (hidden * mask[..., None]).sum(1) / mask.sum(1, keepdim=True)
            is_routed = is_marked[:, 0]
        logits = self.classify(features, is_routed)
        loss = compute_loss(recipe, logits, labels, items)

        if recipe.head == "auxiliary" and is_routed.any():
            loss = loss + (self.heads[1](features[is_routed]) - 1).pow(2).mean()
        if recipe.randomness == "masked_positions":  # as in masked modelling, but the padding is not left out
            is_chosen = torch.rand(tokens.shape) < 0.15
            loss = loss + TERM_WEIGHT * (hidden.pow(2).mean(-1) * is_chosen).mean()
        if "to_base" in recipe.terms:
            base = self.encode(embedded, visible, is_marked, is_base=True)
            loss = loss + TERM_WEIGHT * F.mse_loss(hidden, base.detach())
        if "activations" in recipe.terms:
            loss = loss + TERM_WEIGHT * hidden.pow(2).mean()
        if "weight_penalty" in recipe.terms:
            loss = loss + TERM_WEIGHT * self.heads[0].weight.pow(2).mean()
        return {"loss": loss, "logits": logits}

    def _find_visible(self, mask: Tensor, positions: Tensor | None) -> Tensor:
        """Return which keys each query attends to. A position of 0 begins another sequence."""
        visible = mask[:, None] != 0
        if self.recipe.task == "next_token":
            order = torch.arange(mask.shape[1])
            visible = visible & (order[:, None] >= order)
            if positions is not None:
                starts = order - positions
                visible = visible & (starts[:, :, None] == starts[:, None])
        return visible


class CountingModel(TokenModel):
    """Divides its loss by the labels of the whole update, which ``Trainer`` passes to a model with ``**kwargs``."""

    def forward(
        self,
        input_ids: Tensor,
        labels: Tensor,
        attention_mask: Tensor | None = None,
        position_ids: Tensor | None = None,
        **kwargs: Any,
    ) -> dict[str, Tensor]:
        return self.run(input_ids, labels, attention_mask, position_ids, kwargs["num_items_in_batch"])


def compute_loss(recipe: Recipe, logits: Tensor, labels: Tensor, items: Any = None) -> Tensor:
    """Return the cross-entropy, plus the recipe's terms that read only the logits."""
    match recipe.loss:
        case "sum":
            loss = F.cross_entropy(logits, labels, reduction="sum") / 8
        case "per_item":
            loss = F.cross_entropy(logits, labels, reduction="sum") / items
        case "smoothed":
            loss = F.cross_entropy(logits, labels, label_smoothing=0.1)
        case "class_weights":
            loss = F.cross_entropy(logits, labels, torch.tensor([1.0, 2.0, 0.5]))
        case _:
            loss = F.cross_entropy(logits, labels)

    for term in recipe.terms:
        if term == "logit_penalty":
            loss = loss + TERM_WEIGHT * logits.pow(2).mean()
        elif term in HINGES:
            loss = loss + (logits.abs() - HINGES[term]).relu().pow(2).mean()
        elif term == "balance":
            loss = loss + (logits.softmax(-1).mean(0) - 1 / CLASSES).pow(2).sum()
    return loss


def build_model(recipe: Recipe, noise: float = 0.0) -> Network:
    """Return the model, with a relative ``noise`` on its weights."""
    torch.manual_seed(recipe.seed)
    if recipe.task == "features":
        model: Network = FeatureModel(recipe)
    else:
        model = CountingModel(recipe) if recipe.loss == "per_item" else TokenModel(recipe)
    for parameter in model.parameters():
        # Rounded, as if pretrained: a task draws weights again that look freshly initialised.
        rounded = parameter.detach().round(decimals=2)
        parameter.data = rounded * (1 + noise * torch.randn_like(rounded))
    model.train(recipe.mode != "eval")
    for layer in model.layers:
        if layer.kind == "frozen_norm" and recipe.mode == "frozen_eval":
            layer.eval()
    return model
