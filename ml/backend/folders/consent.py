"""Consent to publishing a training's inputs in its folder."""

from __future__ import annotations

from solvent.ml.errors import InvalidRequest


def validate_consent(include_data: object) -> None:
    """Raise `InvalidRequest` unless ``include_data`` is a Boolean: the text ``"false"`` must not publish anything."""
    if not isinstance(include_data, bool):
        raise InvalidRequest(f"`include_data` is {include_data!r}; it must be True or False")
