"""Lowering of random permutations."""

from __future__ import annotations

from dataclasses import replace

from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.lowering.base import Application, lowers
from solvent.ml.capture.lowering.orders import sort


@lowers("aten.randperm.default", "aten.randperm.generator")
def permutation(builder: Builder, node: Application) -> Ref:
    """Return the indices that sort a tensor of random numbers."""
    drawn = builder.uniform(0.0, 1.0, node.shape)
    indices: Ref = sort(builder, replace(node, name="aten.sort.default", args=(drawn, 0), kwargs={}))[1]
    return indices
