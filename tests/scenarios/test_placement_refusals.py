"""A task whose data or model could not be placed is refused before it is paid."""

from types import SimpleNamespace

import pytest

from solvent.machine.atomic_files import write_atomically
from solvent.ml.privacy.encryption import sealed_size
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.errors import ChainRefused
from solvent.ml.submitter.tasks.private_tasks import Allowlist
from solvent.runtime.pallets import balances, blobs, tasks
from solvent.runtime.pallets.tasks.models import model_bytes
from solvent.runtime.pallets.tasks.programs import check_steps
from tests.scenarios.market import HOLDERS, SUBMITTER, DirectChain, Market
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.chain import account, secret_key_of


@pytest.fixture(params=["public", "private"])
def allowlist(request, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    return Allowlist("", (account("//Solver1"), account("//Verifier1"))) if request.param == "private" else None


def build_market(folder, holders, **limits):
    market = Market(folder, DirectChain({"blobs": {"receipts": 3, **limits}}))
    for name in HOLDERS[:holders]:
        market.holder(name)
    return market


def submit(market, allowlist):
    tiny = tiny_task()
    file = market.folder / "data.safetensors"
    write_atomically(file, tiny.data_blob)
    record = SimpleNamespace(train=program_bytes(tiny.program), init=program_bytes(tiny.init_program))
    bundle = SimpleNamespace(
        data_file=file,
        scalars=tiny.scalars_blob,
        record=record,
        programs=check_steps(record.train),
        start_layout={},
        start_roots={},
        start_task=b"",
    )
    return submit_bundle(market.chain, secret_key_of(SUBMITTER), bundle, tiny.spec, allowlist=allowlist)


def assert_refused_for_free(market, allowlist, message):
    before = market.chain.read(balances.ACCOUNTS, account(SUBMITTER))
    with pytest.raises(ChainRefused, match=message):
        submit(market, allowlist)
    assert market.chain.read(balances.ACCOUNTS, account(SUBMITTER)) == before


def test_a_task_is_refused_until_enough_holders_are_registered(tmp_path, allowlist):
    market = build_market(tmp_path, holders=2)
    assert_refused_for_free(market, allowlist, "needs 3 holders, but this network has 2")
    market.holder(HOLDERS[2])
    assert market.chain.read(blobs.PLACEMENTS, submit(market, allowlist)) is not None


def test_the_size_limit_is_the_chains_to_the_byte(tmp_path, allowlist):
    tiny = tiny_task()
    data_bytes = sealed_size(len(tiny.data_blob)) if allowlist else len(tiny.data_blob)
    size = data_bytes + len(tiny.scalars_blob)
    too_small = build_market(tmp_path / "small", holders=3, maximum_bytes=size - 1)
    assert_refused_for_free(too_small, allowlist, f"take {size:,} bytes")
    market = build_market(tmp_path / "exact", holders=3, maximum_bytes=size)
    assert sum(item.size for item in market.chain.read(blobs.ITEMS, submit(market, allowlist))) == size


def test_a_model_that_cannot_be_placed_is_refused_with_the_size_that_fits(tmp_path, allowlist):
    tiny = tiny_task()
    size = model_bytes(tiny.program, tiny.init_program)
    market = Market(tmp_path, DirectChain({"blobs": {"maximum_bytes": size - 1}}))
    before = market.chain.read(balances.ACCOUNTS, account(SUBMITTER))
    with pytest.raises(tasks.storage.InvalidSpec, match=f"changes {size:,} bytes .* at most {size - 1:,} bytes"):
        submit(market, allowlist)
    assert market.chain.read(balances.ACCOUNTS, account(SUBMITTER)) == before
