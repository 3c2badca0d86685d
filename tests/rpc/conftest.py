from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.rpc.market_chains import DisputedTaskChain, HolderAndJackpotChain


@pytest.fixture(scope="package")
def disputed_chain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DisputedTaskChain]:
    disputed_chain = DisputedTaskChain(tmp_path_factory.mktemp("disputed"))
    yield disputed_chain
    disputed_chain.view.indexes.close()


@pytest.fixture(scope="package")
def holder_chain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[HolderAndJackpotChain]:
    chain = HolderAndJackpotChain(tmp_path_factory.mktemp("holders"))
    yield chain
    chain.view.indexes.close()
