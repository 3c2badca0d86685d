"""The runtime versions for which docs/design/guarantees.md makes its promises."""

from __future__ import annotations

import pytest

from solvent.ml.workers.service.supported_runtimes import oldest_supported
from solvent.runtime.pallets import system


@pytest.fixture(params=sorted({oldest_supported(), system.RULES_VERSION}), ids="version {}".format)
def version(request: pytest.FixtureRequest) -> int:
    return int(request.param)
