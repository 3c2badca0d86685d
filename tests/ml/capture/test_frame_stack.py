"""Deep calls below an enlarged frame map no memory."""

import resource
import sys

import pytest

from solvent.ml.capture.host.frame_stack import with_large_frame_stack

CALLS = 200


def descend(depth):
    return descend(depth - 1) if depth else 0


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts a thread's page faults")
def test_repeated_deep_calls_cause_no_page_faults():
    @with_large_frame_stack
    def count_faults():
        before = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt
        for _ in range(CALLS):
            descend(500)  # more than one of CPython's own chunks
        return resource.getrusage(resource.RUSAGE_THREAD).ru_minflt - before

    assert count_faults() < CALLS / 2
