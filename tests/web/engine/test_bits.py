"""The browser computes the native bits. One wrong bit would accuse an honest publisher."""

from __future__ import annotations

import subprocess
import sys

import pytest

from solvent.ml.exact.instructions import NUMBERS
from tests.support.tiers import ROOT
from tests.web.engine import probes

pytestmark = pytest.mark.thorough

RECORDED = ("kernels*", "attention", "output_layer", "repeated_rows", "shortcuts", "step_setup", "hostile_programs")


def test_the_self_test_passes(engine):
    assert engine.ready["cannotReplay"] is None


@pytest.mark.timeout(1800)
def test_the_cases_of_the_native_kernels_tests_give_the_same_bits(engine, tmp_path):
    files = [path for name in RECORDED for path in sorted(ROOT.glob(f"tests/ml/exact/test_{name}.py"))]
    recording = tmp_path / "recording"
    plugin = ["-p", "tests.web.engine.recording", f"--recording={recording}"]
    # Near misses test the Python that chooses shortcuts. "instruction_set" needs the sets that the plugin hides.
    selection = ["-m", "not slow", "-k", "not near_miss and not instruction_set"]
    subprocess.run([sys.executable, "-m", "pytest", *plugin, *selection, *files], cwd=ROOT, check=True)

    outcome = engine.call("probes:replay_recording", "native/recording", {"native": tmp_path})
    assert outcome == {"different": [], "kernels": sorted(NUMBERS)}
    recording.unlink()


def test_element_wise_operations_agree_on_special_values_and_a_million_floats(engine):
    assert engine.call("probes:sweep_operations", 4099) == probes.sweep_operations(4099)


@pytest.mark.parametrize("count", [1, 2, 257, 60_000, 200_000])
def test_samples_have_the_same_order_although_numpy_has_32_bit_indices(engine, count):
    assert engine.call("probes:order_samples", count) == probes.order_samples(count)
