"""A `Request` as the text that identifies a training: a fixed template, plus any other fields that are set.

Stored digests rest on this text. Never change it, or scripts that have paid will pay again.
"""

from __future__ import annotations

from dataclasses import fields, is_dataclass, replace
from typing import Any

from solvent.ml.backend.inputs.start_state import FRESH
from solvent.ml.submitter.request import Request

REQUEST_TEXT = (
    "Request(start=Start(continues=None, fine_tunes=None, first_step=None, until=None), "
    "hosting=Hosting(folder={folder!r}, data_urls={data_urls!r}, start_urls={start_urls!r}, "
    "reach=Reach(allowed={allowed!r}, gateway={gateway!r}, s3_endpoint={s3_endpoint!r})), mode={mode!r}, "
    "precision={precision!r}, tau_max={tau_max!r}, checkpoint_interval={checkpoint_interval!r}, audits={audits!r}, "
    "verifiers={verifiers!r}, price_limit={price_limit!r}, training_blocks={training_blocks!r}, seed={seed!r}, "
    "readers={readers!r})"
)
REQUEST_DEFAULTS = {
    "folder": "",
    "data_urls": (),
    "start_urls": (),
    "allowed": (),
    "gateway": "https://ipfs.io",
    "s3_endpoint": "",
    "mode": "exact",
    "precision": None,
    "tau_max": None,
    "checkpoint_interval": None,
    "audits": None,
    "verifiers": 1,
    "price_limit": None,
    "training_blocks": None,
    "seed": None,
    "readers": (),
}
"""The fields of the template, and what it says for one that is at its default."""


def describe_terms(request: Request) -> str:
    """Describe a request without its start and consent, as text that a new field changes only if it is set."""
    options = _find_non_default(replace(request, start=FRESH, public=False))
    text = REQUEST_TEXT.format_map(REQUEST_DEFAULTS | options)
    for name in sorted(options.keys() - REQUEST_DEFAULTS.keys()):
        text += f" {name}={options[name]!r}"
    return text


def _find_non_default(options: Any) -> dict[str, Any]:
    """Return the fields of a dataclass, and of nested ones, that differ from their defaults."""
    defaults = type(options)()
    non_default: dict[str, Any] = {}
    for field in fields(options):
        value = getattr(options, field.name)
        if value == getattr(defaults, field.name):
            continue
        if is_dataclass(value):
            non_default |= _find_non_default(value)
        else:
            non_default[field.name] = value
    return non_default
