"""Submitting tasks that name a base model on the hub."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from solvent.bench.market.shard_faults import REQUEST
from solvent.ml.backend.inputs.kept_bundles import keep_bundle
from solvent.ml.submitter.engine.submission import prepare, submit_bundle
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.task_files import Hosting
from solvent.ml.training.bundle import Bundle
from tests.scenarios.market import SUBMITTER, Market
from tests.support.chain import secret_key_of
from tests.support.hub import Hub

FILE, INDEX = "model.safetensors", "model.safetensors.index.json"


def ask(hub: Hub, **terms: Any) -> Request:
    return replace(REQUEST, **{"hosting": Hosting(reach=hub.reach), "seed": 1, **terms})


def submit(chain: Any, given: Bundle, request: Request) -> bytes:
    offer, _, state = prepare(chain, given, request)
    name = submit_bundle(chain, secret_key_of(SUBMITTER), offer.bundle, offer.spec, (), state, options=offer.options)
    keep_bundle(given, name)
    return name


def list_uploaded(market: Market, bundle: Bundle) -> list[str]:
    return [name for name, root in bundle.start_roots.items() if root in market.chain.blobs]
