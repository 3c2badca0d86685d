"""The source files that a fingerprint hashes."""

from __future__ import annotations

import pytest

from solvent.ml.submitter.train_call.reuse.fingerprint import COMPILER, TRACER, digest_sources


@pytest.mark.parametrize("pattern", [*TRACER, *COMPILER])
def test_each_source_pattern_matches_a_file(pattern: str) -> None:
    """`digest_sources` skips a pattern without files, so changes to a moved module would go unnoticed."""
    assert digest_sources(pattern) != digest_sources()
