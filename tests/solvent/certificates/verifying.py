"""Running ``solvent verify`` in this process, and reading its report."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from solvent.cli.verify import command
from solvent.ml.capture.compile_file import capture_file
from solvent.ml.capture.frontends.archives import Settings
from tests.solvent.certificates.chains import Site
from tests.support.verdicts import ACCEPTING


def verify(site: Site, folder: Path, *options: object) -> dict[str, Any]:
    arguments = [str(folder), "--json", "--genesis", site.genesis.hex(), *ACCEPTING, *map(str, options)]
    result = CliRunner().invoke(command, arguments, catch_exceptions=False)
    document = json.loads(result.stdout)
    assert result.exit_code == {"verified": 0, "unconfirmed": 3, "failed": 1, "unchecked": 4}[document["verdict"]]
    assert document["ok"] == (result.exit_code == 0) == ("error" not in document)
    return document


def list_standings(document: dict[str, Any]) -> dict[str, str]:
    return {claim["subject"]: claim["standing"] for claim in document["claims"]}


def capture_here(file: Path, arguments: list[str]) -> None:
    """Stand in for the subprocess that compiles a task file, which would import PyTorch again each time."""
    flags = ("--for-verification", "--cache-weights", "--as-script")
    folder, *words = (word for word in arguments if word not in flags)
    given = dict(zip(words[::2], words[1::2], strict=True))
    settings = Settings(**json.loads(given.pop("--archive", "{}")))
    options = {name: int(value) for name, value in given.items()}
    sizes = (options.get("--steps"), options.get("--batch-size"))
    caches_weights = "--cache-weights" in arguments
    as_script = "--as-script" in arguments
    shards = options.get("--shards", 1)
    capture_file(
        file,
        Path(folder),
        *sizes,
        settings if "--archive" in arguments else None,
        shards=shards,
        as_script=as_script,
        caches_weights=caches_weights,
    )
