from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.rpc.story import DisputedTaskChain, HolderAndJackpotChain


@pytest.fixture(scope="package")
def story(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DisputedTaskChain]:
    story = DisputedTaskChain(tmp_path_factory.mktemp("story"))
    yield story
    story.view.indexes.close()


@pytest.fixture(scope="package")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[HolderAndJackpotChain]:
    story = HolderAndJackpotChain(tmp_path_factory.mktemp("guarded"))
    yield story
    story.view.indexes.close()
