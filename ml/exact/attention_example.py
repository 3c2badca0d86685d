"""A program of attention and its gradients, as the compiler writes it, for checking the fused kernel."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.ml.exact.attention import MINUS_INFINITY, ONE, Result
from solvent.ml.exact.views import Shape, View
from solvent.runtime.vm.program import Input, Named, Node, Program

SOURCES = ("d_output", "keys", "mask", "queries", "values")
OUTPUTS = {"softmax": 3, "softmax_backward": 2}
"""The operators here that have more than one output. The main one is the last."""


@dataclass(frozen=True)
class AttentionExample:
    """Sizes and settings. It reads the state tensors `SOURCES`, and gives its ``results`` as metrics."""

    samples: int = 1
    heads: int = 1
    queries: int = 259
    keys: int = 83
    key_columns: int = 5
    value_columns: int = 49
    mask: Shape = ()
    """The shape of an added mask, if there is one."""
    is_causal: bool = False
    scale: int = 0x3E99999A
    results: tuple[Result, ...] = tuple(Result)

    def build(self) -> Program:
        """Return the program."""
        writer = _Writer(self)
        d_output, keys, mask, queries, values = range(len(SOURCES))
        scale, zero, lowest = (writer.emit("fill", (bits,)) for bits in (self.scale, 0, MINUS_INFINITY))
        scores = writer.multiply(queries, keys, transposed=keys, joins_heads=False)
        if self.mask:
            scores = writer.emit("add", (), writer.emit("mul", (), scores, scale), mask)
        softmax_scale = ONE if self.mask else self.scale
        weights = writer.emit("softmax", (softmax_scale, int(self.is_causal)), scores)
        if self.mask:
            largest = weights - 2
            weights = writer.emit("select", (), writer.emit("equal", (), largest, lowest), zero, weights)
        factors = {Result.OUTPUT: (weights, values, None), Result.VALUE_GRADIENT: (weights, d_output, weights)}
        if not factors.keys() >= set(self.results):
            d_weights = writer.multiply(d_output, values, transposed=values, joins_heads=False)
            d_scores = writer.emit("softmax_backward", (softmax_scale,), d_weights, weights)
            if self.mask:
                d_scores = writer.emit("mul", (), d_scores, scale)
            factors[Result.QUERY_GRADIENT] = (d_scores, keys, None)
            factors[Result.KEY_GRADIENT] = (d_scores, queries, d_scores)
        metrics = tuple(Named(f"result{result}", writer.multiply(*factors[result])) for result in sorted(self.results))
        return Program(1, writer.inputs, tuple(writer.nodes), (), metrics)


class _Writer:
    """Mutable: the nodes so far."""

    def __init__(self, example: AttentionExample) -> None:
        batch = (example.samples, example.heads)
        shapes = (
            (*batch, example.queries, example.value_columns),
            (*batch, example.keys, example.key_columns),
            example.mask,
            (*batch, example.queries, example.key_columns),
            (*batch, example.keys, example.value_columns),
        )
        self.inputs = tuple(Input("state", name, "f32", shape) for name, shape in zip(SOURCES, shapes, strict=True))
        self.scores_shape = (*batch, example.queries, example.keys)
        self.nodes: list[Node] = []
        self.last_value = len(SOURCES) - 1

    def emit(self, op: str, attributes: tuple[int, ...], *inputs: int) -> int:
        """Append a node, and return its main output."""
        self.nodes.append(Node(op, attributes, inputs))
        self.last_value += OUTPUTS.get(op, 1)
        return self.last_value

    def multiply(self, left: int, right: int, transposed: int | None, joins_heads: bool = True) -> int:
        """Append the matmul of two values, of which one may be ``transposed``."""
        a, b = (self._view(value, value == transposed) for value in (left, right))
        attributes = (*a.shape[:3], b.shape[3], a.shape[3], 0, *a.strides, 0, *b.strides, int(joins_heads))
        return self.emit("batch_matmul", attributes, left, right)

    def _view(self, value: int, is_transposed: bool) -> View:
        whole = View.whole(self.inputs[value].shape if value < len(SOURCES) else self.scores_shape)
        return whole.permute((0, 1, 3, 2)) if is_transposed else whole
