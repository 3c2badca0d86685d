"""A submitter tries to get a certificate for a model that descends from a refuted proof."""

from __future__ import annotations

import pytest

from solvent.bench.market.harness.tasks import TaskTerms
from solvent.certificates import InvalidCertificate
from solvent.certificates.records import NotSettled, read_lineage
from solvent.runtime.pallets import workers
from tests.runtime.pallets.blobs.preset_markets import SOLVER, STRANGER, SUBMITTER, phase, playing


@pytest.mark.extended
def test_weights_of_a_refuted_proof_have_no_lineage_even_after_their_task_has_settled(version: int) -> None:
    with playing("testnet", version) as market:
        market.set_conduct(SOLVER, trains=False)
        base = market.submit(SUBMITTER, TaskTerms())
        market.run(lambda: bool(phase(market, base)))
        heir = market.submit(SUBMITTER, TaskTerms(base=base, salt=1))
        market.step([(SOLVER, workers.SetAsk("solver", market.price, 0))])
        market.run(lambda: phase(market, base) == "void")
        with pytest.raises(NotSettled):
            read_lineage(market.state, heir)

        market.solver(STRANGER)
        market.run_until(base, "settled")
        market.run_until(heir, "settled")

        assert list(read_lineage(market.state, base)) == [base]
        with pytest.raises(InvalidCertificate, match="that was refuted"):
            read_lineage(market.state, heir)
