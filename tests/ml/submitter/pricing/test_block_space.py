"""Whether blocks have room for a model's programs."""

from __future__ import annotations

import re
from typing import Any

import pytest

from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.pricing.block_space import (
    Load,
    build_placeholder,
    describe_refusals,
    get_preset_block,
    load_of,
    require_block_space,
    validate_depth,
)
from solvent.node.networks import CHAINS
from solvent.runtime.codec import encode
from solvent.runtime.genesis import build_parameters
from solvent.runtime.pallets import system, tasks
from solvent.runtime.parameters import DEV, PRESETS
from solvent.runtime.releases.versions import draft_version, import_runtime, newest_sealed
from solvent.runtime.vm.check import MAX_INPUTS, check_program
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
    uncounted = tasks.most_distinct(bare)
    assert describe_refusals(load_of(bare, uncounted)).startswith("dev, testnet, canary, mainnet: checking")


@pytest.mark.extended
def test_a_development_chain_has_the_blocks_of_a_network() -> None:
    chain: Any = LedgerConnection({}, {}, draft_version())
    chain.skip(2)
    programs = encode(deep_program(100)), encode(deep_program(1))
    require_block_space(chain, encode(SPEC), *programs, tasks.Options(recompute=True))
    assert chain.read(system.PARAMETERS).block.weight_limit == get_preset_block("dev").weight_limit


@pytest.mark.extended
def test_a_sealed_chain_is_asked_by_its_own_weights() -> None:
    submission = build_placeholder(encode(SPEC), encode(deep_program(10)), b"")
    sealed = load_of(submission, 40, tasks.Options(recompute=True), newest_sealed())
    byte_weight = import_runtime(newest_sealed(), "weights").CALLS["tasks.submit.byte"]
    assert sealed.weight >= byte_weight * len(submission.program)


def test_a_task_that_no_chain_takes_needs_fewer_layers() -> None:
    assert "use fewer layers" in Load(weight=10**9, length=1).advise(DEV.block)


@pytest.mark.extended
def test_the_advised_share_of_layers_fits_although_their_distinct_nodes_stay() -> None:
    def weigh(layers: int) -> Load:
        return load_of(build_placeholder(b"", encode(deep_program(layers)), b""), distinct=1800)

    percent = int(re.search(r"about (\d+)% of them fit", weigh(50).advise(DEV.block))[1])
    assert weigh(50).excess(DEV.block)
    assert not weigh(50 * percent // 100).excess(DEV.block)


def test_a_deep_program_needs_exact_mode() -> None:
    inputs = tuple(Input("state", f"{number:04}", "f32", ()) for number in range(MAX_INPUTS + 1))
    deep = encode(Program(1, inputs, (), (Named("w", 0),), ()))
    validate_depth((deep, b""), tasks.EXACT)
    validate_depth((encode(deep_program(1)), b""), tasks.TOLERANT)
    with pytest.raises(InvalidRequest, match="4,097 inputs, and tolerant mode allows 4,096: use exact mode"):
        validate_depth((deep, b""), tasks.TOLERANT)


def test_the_larger_development_chain_has_the_largest_blocks_of_any_preset() -> None:
    block = build_parameters("dev", CHAINS["dev-large"]()["parameters"]).block
    for limit in ("weight_limit", "length_limit", "normal_share"):
        assert getattr(block, limit) == max(getattr(preset.block, limit) for preset in PRESETS.values())


def test_a_placeholder_has_a_root_for_each_tensor_that_the_first_program_reads() -> None:
    one_layer, two_layers = encode(deep_program(1)), encode(deep_program(2))
    assert len(build_placeholder(b"", two_layers, b"").start) == 6 * TENSORS
    assert len(build_placeholder(b"", two_layers, one_layer).start) == 3 * TENSORS
