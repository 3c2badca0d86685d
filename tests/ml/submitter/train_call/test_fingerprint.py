"""The source files that a fingerprint hashes."""

from __future__ import annotations

import pytest

from solvent.ml.submitter.train_call.reuse.fingerprint import COMPILER, TRACER, digest_sources


@pytest.mark.parametrize("pattern", [*TRACER, *COMPILER])
def test_each_source_pattern_matches_a_file(pattern: str) -> None:
    assert digest_sources(pattern) != digest_sources()


def test_a_moved_source_file_is_an_error() -> None:
    with pytest.raises(FileNotFoundError, match="ml/capture/moved"):
        digest_sources(*TRACER, "ml/capture/moved.py")
