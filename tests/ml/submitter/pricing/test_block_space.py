"""Whether blocks have room for a model's programs."""

from __future__ import annotations

from solvent.ml.submitter.pricing.block_space import describe_refusals, load_of
from solvent.runtime.codec import encode
from solvent.runtime.pallets import tasks
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.market.market import SPEC

LAYERS, NODES, TENSORS = 48, 116, 12
"""As GPT-2's: nodes of a layer, backward pass and update included, and its trained tensors."""


def deep_program(layers: int) -> Program:
    """A program of as many nodes and bytes as a transformer with Adam has, a quarter of each layer's nodes distinct."""
    names = sorted(
        f"{kept}.transformer.h.{layer}.mlp.c_proj.weight{tensor}"
        for kept in ("mean", "model", "square")
        for layer in range(layers)
        for tensor in range(TENSORS)
    )
    inputs = tuple(Input("state", name, "f32", (64, 64)) for name in names)
    nodes: list[Node] = []
    for layer in range(layers):
        for number in range(NODES):
            constant = 10**9 + number // 4 + (number == 0) * layer
            nodes.append(Node("map", (1, constant, 1, 3, 0, 0, 1, 0, 2, 2), (len(inputs) + len(nodes) - 1,)))
    leaves = tuple(Named(name, len(inputs) + number) for number, name in enumerate(names))
    return Program(1, inputs, tuple(nodes), leaves, ())


def test_a_model_of_forty_eight_layers_fits_a_block_of_every_network() -> None:
    program = encode(deep_program(LAYERS))
    assert len(program) > 350_000
    init = encode(Program(1, (), tuple(Node("fill", (number,), ()) for number in range(600)), (Named("w", 0),), ()))
    bare = tasks.Submit(encode(SPEC), program, init, ())
    distinct = check_program(deep_program(LAYERS)).distinct_nodes + 600
    assert describe_refusals(load_of(bare, distinct)) == ""
    refused = describe_refusals(load_of(bare, tasks.most_distinct(bare)))
    assert "ms, and a block has 375; testnet, canary, mainnet: checking its programs takes" in refused
