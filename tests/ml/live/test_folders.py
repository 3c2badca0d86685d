"""The folder of a live training, whose rows are stored once, serves a reader as any other does."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from solvent.certificates.evidence import InvalidCertificate
from solvent.cli.root import solvent
from solvent.machine.directories import data_path
from solvent.ml.certificates.verifying import verify_by_replay
from tests.ml.live.loops import Loop, batch_at

pytestmark = [pytest.mark.extended, pytest.mark.thorough]


def certify(folder: Path, steps: int, include_data: bool = True) -> None:
    loop = Loop.of(certify=folder, include_data=include_data)
    loop.run(range(steps))
    loop.finish(folder=folder)
    loop.live.close()


def run(*words: object) -> str:
    return CliRunner().invoke(solvent, [*map(str, words)], catch_exceptions=False).output


def test_a_reader_sees_and_compares_the_rows(tmp_path: Path) -> None:
    certify(tmp_path / "short", 9)
    certify(tmp_path / "long", 12)

    shown = run("verify", tmp_path / "long", "--replay", "all", "--threads", "1", "--verbose")

    assert f"{batch_at(0).fields['x'][0, 0]:.4g}" in shown
    assert "72 rows in A, 96 in B" in run("diff", tmp_path / "short", tmp_path / "long")


def test_a_changed_row_fails_the_replay(tmp_path: Path) -> None:
    certify(tmp_path / "model", 9)
    (path,) = (tmp_path / "model/reproduce/inputs").glob("data-*.distinct.safetensors")
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)

    with pytest.raises(InvalidCertificate, match="has other samples than the certified task"):
        verify_by_replay(tmp_path / "model", threads=1)


def test_a_run_without_consent_takes_the_rows_back(tmp_path: Path) -> None:
    certify(tmp_path / "model", 9)
    certify(tmp_path / "model", 9, include_data=False)

    assert not list((tmp_path / "model/reproduce/inputs").glob("data-*"))


def test_only_a_model_that_the_training_has_not_passed_through_is_backed_up(tmp_path: Path) -> None:
    def run_block(checkpoint: tuple[object, object] | None, steps: range) -> tuple[object, object]:
        loop = Loop.of(certify=tmp_path / "model", include_data=True)
        if checkpoint is not None:
            loop.restore(checkpoint)
            assert loop.live.resume()
        loop.run(steps)
        checkpoint = loop.checkpoint()
        loop.live.finish(folder=tmp_path / "model")
        loop.live.close()
        return checkpoint

    first = run_block(None, range(1))
    run_block(first, range(1, 2))
    assert not data_path("replaced").exists()

    run_block(first, range(3, 5))
    assert len(list(data_path("replaced").glob("*/model.safetensors"))) == 1
