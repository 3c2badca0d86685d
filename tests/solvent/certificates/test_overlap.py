"""What ``solvent verify`` reports about test rows that may have been trained on."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader, TensorDataset

from solvent.certificates.findings import Findings
from solvent.ml.capture.evaluation.task_files import EvaluationFile
from solvent.ml.certificates.overlap import report_overlap

ROWS = torch.linspace(1, 2, 64).view(16, 4), torch.arange(16) % 2


@pytest.mark.parametrize(
    ("transform", "warning"),
    [
        (lambda image: image, "16 are also among"),
        (lambda image: image * (0.9 + torch.rand(()) / 5), "Cannot tell"),
        (lambda image: image.flip(0) if torch.rand(()) < 0.5 else image, "At least"),
        (lambda image: -image, ""),
    ],
)
def test_augmented_training_rows_are_not_called_held_out(
    transform: Callable[[Tensor], Tensor], warning: str, tmp_path: Path
) -> None:
    class Transformed(TensorDataset):
        def __getitem__(self, index: int) -> tuple[Tensor, Tensor]:
            image, label = super().__getitem__(index)
            return transform(image), label

    data = DataLoader(Transformed(*ROWS), 4, shuffle=True), DataLoader(TensorDataset(*ROWS), 4)
    file = EvaluationFile(tmp_path / "task.py", nn.Linear(4, 2), data, True, {}, data)
    findings = Findings()
    report_overlap(findings, file.describe(), [file])
    assert [warning in sentence for sentence in findings.warnings] == [True] * bool(warning)
    assert bool(findings.established) != bool(warning)
