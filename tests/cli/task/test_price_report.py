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


def test_the_value_of_a_one_step_task_is_named_as_a_reason_for_its_raised_limit() -> None:
    offer = Mock(spec=["needs", "spec"], needs=Mock(going=1))
    offer.spec.price_limit = 4983
    offer.spec.steps = 1
    assert "the stake that --value needs" in describe_price(offer, Request(value=1))
    assert "--value" not in describe_price(offer, Request())
