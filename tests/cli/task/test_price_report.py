"""A quote says why its price limit is not the one that the user gave."""

from __future__ import annotations

from unittest.mock import Mock

from solvent.cli.task.report import describe_price
from solvent.ml.submitter.request import Request


def test_a_raised_price_limit_is_reported_with_both_values() -> None:
    offer = Mock(spec=["needs", "spec"], needs=Mock(going=1))
    offer.spec.price_limit = 4983
    assert "price limit is raised from 25 to 4,983 nano-SOLV" in describe_price(offer, Request(price_limit=25))
    assert "raised" not in describe_price(offer, Request(price_limit=4983))
