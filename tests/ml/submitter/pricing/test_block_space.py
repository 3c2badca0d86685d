"""Whether blocks have room for a model's programs."""

from __future__ import annotations

import pytest

from solvent.ml.submitter.errors import TaskTooLarge
from solvent.ml.submitter.pricing.block_space import (
    Load,
    build_placeholder,
    describe_refusals,
    load_of,
    require_block_space,
)
from solvent.node.networks import CHAINS
from solvent.runtime.codec import encode
from solvent.runtime.genesis import build_parameters
from solvent.runtime.pallets import tasks
from solvent.runtime.parameters import DEV, PRESETS
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.market.market import SPEC
from tests.scenarios.market import DirectChain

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


def test_a_task_that_only_the_development_chain_refuses_is_sent_to_the_larger_one() -> None:
    submission = build_placeholder(encode(SPEC), encode(deep_program(100)), encode(deep_program(1)))
    recompute = tasks.Options(recompute=True)
    with pytest.raises(TaskTooLarge, match=r"a block has 375; .* `solvent dev --workers --chain dev-large`"):
        require_block_space(DirectChain(), submission, recompute)
    require_block_space(DirectChain(CHAINS["dev-large"]()["parameters"]), submission, recompute)


def test_a_task_that_no_chain_takes_is_not_sent_to_another() -> None:
    assert "use fewer layers" in Load(weight=10**9, length=1).advise(DEV.block)


def test_the_larger_development_chain_has_the_largest_blocks_of_any_preset() -> None:
    block = build_parameters("dev", CHAINS["dev-large"]()["parameters"]).block
    for limit in ("weight_limit", "length_limit", "normal_share"):
        assert getattr(block, limit) == max(getattr(preset.block, limit) for preset in PRESETS.values())


def test_a_placeholder_has_a_root_for_each_tensor_that_the_first_program_reads() -> None:
    one_layer, two_layers = encode(deep_program(1)), encode(deep_program(2))
    assert len(build_placeholder(b"", two_layers, b"").start) == 6 * TENSORS
    assert len(build_placeholder(b"", two_layers, one_layer).start) == 3 * TENSORS
