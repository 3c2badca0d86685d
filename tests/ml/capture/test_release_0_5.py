"""`Fault` and `Quirk` are the whole list of what compiling as release 0.5.0 changes."""

import re
from pathlib import Path

from solvent.ml.capture import release_0_5
from solvent.ml.capture.release_0_5 import Fault, Quirk, compiling_as_0_5, withholding_faults

CAPTURE = Path(release_0_5.__file__).parent


def search_compiler(pattern: str) -> list[str]:
    paths = [path for path in CAPTURE.rglob("*.py") if path.name != "release_0_5.py"]
    return [match for path in paths for match in re.findall(pattern, path.read_text("utf-8"))]


def test_the_listed_differences_are_those_that_the_compiler_imitates() -> None:
    assert set(search_compiler(r"(\w+\.[A-Z_\d]+)\.applies")) == set(map(str, [*Fault, *Quirk]))
    assert set(search_compiler(r"(Fault\.\w+)\.note\(")) == set(map(str, Fault))


def test_only_the_child_process_and_the_comparison_cache_ask_for_the_mode_itself() -> None:
    lines = search_compiler(r"is_compiling_as_0_5\(\).*")
    assert len(lines) == 2, "name the difference as a Fault or a Quirk, and ask whether that applies"


def test_withholding_faults_keeps_the_mode() -> None:
    with withholding_faults():
        assert not Fault.LOST_WRITE.applies
    with compiling_as_0_5() as faults, withholding_faults() as withheld:
        Fault.NAN_WEIGHTS.note()
    assert faults == []
    assert withheld == [Fault.NAN_WEIGHTS.value]
