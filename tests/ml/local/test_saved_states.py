"""A saved state is used only if it is whole."""

from pathlib import Path

import numpy as np

from solvent.ml.local.saved_states import SavedStates


def test_a_later_run_reads_a_state_and_deletes_a_damaged_one(tmp_path: Path) -> None:
    weights = np.arange(4, dtype=np.float32)
    for step in (1, 2):
        SavedStates(tmp_path).write(step, {"weights": weights * step})
    saved = SavedStates(tmp_path)
    damaged = saved.files[2]
    damaged.write_bytes(damaged.read_bytes()[:-1] + b"\x01")

    assert saved.read(1)["weights"].tolist() == weights.tolist()
    assert saved.read(2) is None
    assert list(SavedStates(tmp_path).files) == [1]
