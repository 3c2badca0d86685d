"""A worker's configuration file opens with the keys that it was written with."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click
import pytest

from solvent.cli.worker.main import verifier


def read(folder: Path, text: str, *arguments: str) -> dict[str, Any]:
    (folder / "worker.toml").write_text(text)
    return verifier.make_context("verifier", ["--config", str(folder / "worker.toml"), *arguments]).params


def test_renamed_keys_set_their_options(tmp_path: Path) -> None:
    expected = read(tmp_path, 'from = "//Bob"\nnode-timeout = 7')
    assert read(tmp_path, 'suri = "//Bob"\npatience = 7') == expected
    assert read(tmp_path, 'suri = "//Bob"\nfrom = "//Bob"\npatience = 7') == expected
    assert read(tmp_path, 'suri = "//Eve"\npatience = 7', "--from", "//Bob") == expected


def test_two_values_for_one_option_are_refused_without_showing_them(tmp_path: Path) -> None:
    with pytest.raises(click.UsageError, match="suri is the old name of from") as refusal:
        read(tmp_path, 'suri = "//Bob"\nfrom = "//Eve"')
    assert "//" not in refusal.value.message
