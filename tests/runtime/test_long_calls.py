"""The work of decoding a call is covered by its weight. These tests count; `bench weights` measures."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from solvent.bench.weights.shapes import list_shapes
from solvent.runtime import codec, registry
from solvent.runtime.block import Call
from solvent.runtime.codec import Record, encode
from solvent.runtime.executive import apply_extrinsic, validate_extrinsic
from solvent.runtime.pallets import caps, proofs, proxy, reports, system, utility, workers
from solvent.runtime.parameters import TOKEN
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import MAX_INPUTS
from solvent.runtime.weights import LONGEST_ARGUMENTS, SHORT_ARGUMENTS, compute_extrinsic_weight
from tests.support.chain import TestChain, account, build_call

HASH = bytes(32)
LEAST_PER_ITEM = 100
"""Nanoseconds that an item of a long list must weigh."""


def batch(*calls: Record) -> utility.BatchAll:
    return utility.BatchAll(tuple(map(build_call, calls)))


@pytest.fixture
def decodes(monkeypatch: pytest.MonkeyPatch) -> Counter[type]:
    """How often the decoder has read arguments of each type."""
    counts = Counter[type]()

    def decode(data: bytes, kind: Any, max_bytes: int) -> Any:
        counts[kind] += len(data) <= max_bytes
        return codec.decode(data, kind, max_bytes)

    monkeypatch.setattr(utility, "decode", decode)
    return counts


def test_every_call_in_a_proxys_batch_is_decoded_once(decodes: Counter[type]) -> None:
    chain = TestChain()
    chain.submit("//Alice", proxy.AddProxy(account("//Key"), caps.WORKER, TOKEN))
    asks = batch(workers.SetAsk("solver", 7, 2), workers.SetAsk("solver", 8, 2))
    raw = chain.sign("//Key", proxy.Proxied(account("//Alice"), build_call(asks)))
    once = {proxy.Proxied: 1, utility.BatchAll: 1, workers.SetAsk: 2}
    decodes.clear()
    validate_extrinsic(chain.state, chain.head, raw)
    assert decodes == once
    decodes.clear()
    assert apply_extrinsic(chain.start_block(), raw).error.code == "NotRegistered"
    assert decodes == once


@pytest.mark.extended
def test_a_verdict_of_millions_of_segments_is_refused_unread(decodes: Counter[type]) -> None:
    chain = TestChain()
    verdict = proofs.SubmitVerdict(HASH, HASH, (0,) * 3_900_000, ())
    for args in (verdict, batch(verdict)):
        chain.refuse(chain.sign("//Alice", args), "malformed")
    assert decodes[proofs.SubmitVerdict] == 0


def test_a_batch_of_a_vast_number_of_calls_is_refused_unread(decodes: Counter[type]) -> None:
    chain = TestChain()
    chain.refuse(chain.sign("//Alice", utility.BatchAll((Call("", "", b""),) * 2**16)), "malformed")
    assert decodes[utility.BatchAll] == 0


@pytest.mark.extended
def test_every_list_that_can_be_long_is_weighed_by_its_items() -> None:
    state = TestChain().state
    shapes = [shape for shape in list_shapes(4 * SHORT_ARGUMENTS) if len(shape.call.arguments) > SHORT_ARGUMENTS]
    lists = [shape for shape in shapes if shape.items and (shape.call.pallet, shape.call.name) != utility.BATCH]
    assert len(lists) > 20
    light = []
    for name, call, items in lists:
        definition = registry.find_call(call.pallet, call.name)
        assert definition is not None
        own = definition.compute_weight(state, utility.decode_arguments(definition, call.arguments))
        if compute_extrinsic_weight(len(call.arguments), own) < LEAST_PER_ITEM * items:
            light.append(name)
    assert light == []


def test_the_calls_that_may_be_long_exist() -> None:
    assert [name for name in LONGEST_ARGUMENTS if registry.find_call(*name.split(".")) is None] == []


def test_the_largest_report_is_not_too_long() -> None:
    """One program compares all states of a report, and has an input for each of their tensors."""
    roots = (HASH,) * (MAX_INPUTS // 4)
    figures = bytes(4 * MAX_INPUTS)
    report = reports.Submit(HASH, HASH, 2**32 - 1, roots, roots, roots, (roots,), figures)
    assert len(encode(report)) < min(LONGEST_ARGUMENTS["reports.submit"], LONGEST_ARGUMENTS["profiles.submit"])


def test_the_longest_remark_is_made() -> None:
    chain = TestChain()
    data = bytes(system.MAX_REMARK_BYTES)
    chain.submit("//Alice", system.Remark(data))
    assert [event.hash for event in chain.events(system.Remarked)] == [hash_tagged(b"solvent:remark", data)]
