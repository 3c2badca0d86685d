"""Somebody copies a submission out of the pool and comes first: the original gets another id."""

from __future__ import annotations

from pathlib import Path
from typing import cast

import pytest

from solvent.client import Client
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.pricing.task_terms import spec_of
from solvent.ml.submitter.tasks.task_files import capture
from solvent.runtime.codec import encode
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import compute_task_id
from tests.cli.task.commands import REQUEST, SOURCE
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import account, secret_key_of


@pytest.mark.extended
def test_a_copied_submission_is_sent_again_with_another_salt(tmp_path: Path) -> None:
    (tmp_path / "model.py").write_text(SOURCE)
    bundle, market = capture(tmp_path / "model.py", tmp_path / "out"), Market(tmp_path / "market")
    client = cast(Client, market.chain)
    spec = spec_of(client, bundle, REQUEST)
    market.chain.chain.submit("//Alice", tasks.Submit(encode(spec), bundle.record.train, bundle.record.init, ()))
    name = submit_bundle(client, secret_key_of(SUBMITTER), bundle, spec)
    assert name != compute_task_id(spec)
    assert market.task(name).submitter == account(SUBMITTER)
    assert market.task(compute_task_id(spec)).submitter == account("//Alice")
