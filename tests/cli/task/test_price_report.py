"""A quote says why its price limit is not the one that the user gave, and what its escrow is for."""

from __future__ import annotations

import re
from pathlib import Path
from typing import cast

import pytest

from solvent.bench.market.harness.tasks import TaskTerms, build_task
from solvent.cli.task.report import _print_fees, describe_price
from solvent.client import Client
from solvent.ml.submitter.pricing.offer import Offer, make_offer
from solvent.ml.submitter.request import Request
from solvent.ml.training.bundle import Bundle, BundleRecord, ModelTensor, save_bundle
from solvent.runtime.codec import encode
from solvent.runtime.pallets import workers
from tests.rpc.state_node import StateNode
from tests.runtime.market.presence_market import PresenceMarket, key_of

FOR_FEES = "to cover its workers' transaction fees"
FOR_STAKE = "to allow the stake that --value needs"


def price_one_step(folder: Path, request: Request) -> Offer:
    tiny = build_task(TaskTerms(segments=1, interval=1), {})
    data = tiny.spec.data
    programs = (encode(tiny.program.program), encode(tiny.init_program.program), b"")
    sizes = (1, data.root, data.sample_count, 0, data.fields, data.batch_size, tiny.spec.steps)
    record = BundleRecord(*programs, *sizes, tiny.spec.scalar_names, (ModelTensor("w", "w"),))
    save_bundle(folder, record, tiny.inputs.fields, {}, tiny.scalars_blob, None)
    market = PresenceMarket(verifiers=3)
    market.step((name, workers.SetAsk(key_of(name)[1], 1, 8)) for name in market.online)
    return make_offer(cast(Client, StateNode(market)), Bundle.open(folder), request)


@pytest.mark.parametrize(("value", "purpose"), [(None, FOR_FEES), ("0.000001", FOR_FEES), ("30", FOR_STAKE)])
def test_a_raised_price_limit_is_reported_with_both_values_and_its_reason(
    value: str | None, purpose: str, tmp_path: Path
) -> None:
    offer = price_one_step(tmp_path, Request(price_limit=25, value=value))
    raised = f"raised from 25 to {offer.spec.price_limit:,} nano-SOLV per gas, {purpose}."
    assert describe_price(offer).endswith(raised)


def test_a_sufficient_price_limit_is_not_reported_as_raised(tmp_path: Path) -> None:
    offer = price_one_step(tmp_path, Request(price_limit=10**9))
    assert describe_price(offer) == "The --price-limit of 1,000,000,000 is above the market's price of 1."


def test_the_table_of_fees_adds_up_to_the_escrow(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    offer = price_one_step(tmp_path, Request())
    _print_fees(offer, is_private=False, shows_gas=False)
    table = capsys.readouterr().out
    *fees, escrow = (float(amount.replace(",", "")) for amount in re.findall(r"([\d,.]+) SOLV", table))
    assert "storing the trained model" in table
    assert sum(fees) == pytest.approx(escrow, rel=1e-3)
