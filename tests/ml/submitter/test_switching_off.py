"""A submitter is told to stay on until others have its data, and then that it may switch off."""

from __future__ import annotations

from typing import Any

import pytest

from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import VALIDATORS
from solvent.bench.market.harness.tasks import TaskTerms
from solvent.ml.submitter.tasks.keepers import STAY_FOR_MODEL, AbsenceAdvice, advise_on_absence, read_missing_receipts
from solvent.runtime.pallets import tasks
from tests.runtime.pallets.blobs.preset_markets import SUBMITTER, playing

TERMS = TaskTerms()


class LaggingClient:
    """The submitter's view of a market, whose final block is the one of the last `finalize`. Mutable."""

    def __init__(self, market: PalletMarket) -> None:
        self.market = market
        self.finalize()

    def finalize(self) -> None:
        self.final = self.market.chain.fork().state

    def finalized_hash(self) -> bytes:
        return b"final"

    def read(self, storage: Any, key: bytes | None = None, at: bytes | None = None) -> Any:
        state = self.final if at else self.market.state
        return storage.get(state) if key is None else storage.get(state, key)


def connect(market: PalletMarket) -> Any:
    return LaggingClient(market)


def submit(market: PalletMarket, salt: int = 1) -> bytes:
    task = market.submit(SUBMITTER, TERMS._replace(salt=salt))
    market.step()
    return task


@pytest.mark.parametrize(("preset", "keepers"), [("testnet", "validators"), ("mainnet", "holders")])
def test_it_may_switch_off_once_the_receipts_are_final_and_is_told_again_for_the_next_task(
    preset: str, keepers: str
) -> None:
    with playing(preset) as market:
        client = connect(market)
        advice = AbsenceAdvice(client)
        for salt in (1, 2):
            task = submit(market, salt)
            (stay,) = advice.advise([task])
            assert stay.reason.startswith(f"Keep this machine and its node on until {keepers} have stored the data.")
            market.run(lambda task=task: tasks.has_data(market.state, task))  # type: ignore[misc]
            assert not list(advice.advise([task]))
            client.finalize()
            (leave,) = advice.advise([task])
            assert leave.reason.startswith("You may switch off now: the network has the data, and keeps the model")
            assert "until you fetch it after the task settles" in leave.reason
            assert not list(advice.advise([task]))


def test_a_task_without_receipts_says_what_it_waits_for() -> None:
    with playing("testnet") as market:
        for name in VALIDATORS:
            market.set_conduct(name, offline=True)
        task = submit(market)
        missing = read_missing_receipts(connect(market), task, market.task(task), None)
        assert str(missing).startswith("validators to store its data and reserve ")


def test_a_submission_that_was_interrupted_after_its_payment_says_how_to_complete_it() -> None:
    with playing("testnet") as market:
        order = market.order(SUBMITTER, TERMS)
        market.publish(order)
        assert market.step([(SUBMITTER, order.calls[0])])[0].ok
        missing = read_missing_receipts(connect(market), order.task, market.task(order.task), None)
        assert "`solvent task resume`" in str(missing)


def test_the_advice_names_what_only_a_url_serves() -> None:
    with playing("testnet") as market:
        task = submit(market)
        location = tasks.Location(market.task(task).spec.data_blob, "https://example.org/data")
        assert market.step([(SUBMITTER, tasks.Locate(task, (location,)))])[0].ok
        market.run(lambda: tasks.has_data(market.state, task))
        assert "the data that no hub or URL of yours serves" in advise_on_absence(connect(market), [task]).text


def test_on_runtime_7_it_must_stay_until_it_has_the_model() -> None:
    with playing("testnet", version=7) as market:
        task = submit(market)
        assert advise_on_absence(connect(market), [task]) == (STAY_FOR_MODEL, True)


def test_nothing_is_said_on_a_development_chain() -> None:
    with playing("dev") as market:
        assert not list(AbsenceAdvice(connect(market)).advise([submit(market)]))
