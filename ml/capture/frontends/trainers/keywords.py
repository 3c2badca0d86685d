"""The arguments of ``trainer.train`` and ``fit``, which `solvent.train` passes on."""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from typing import Any

from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer


class UnknownKeyword(UnsupportedTrainer):
    """A keyword is neither Solvent's nor the library's."""


def name_arguments(
    trainer: Any, method_name: str, positional: Sequence[Any], keywords: Mapping[str, Any], skipped: int = 0
) -> dict[str, Any]:
    """Return the arguments for a trainer's method by name, without those that are None.

    :param skipped: how many of the method's first parameters the caller passes itself.
    :raises UnsupportedTrainer: if the method does not take an argument, or gets it twice.
    """
    names = _list_parameters(type(trainer), method_name, skipped)
    method = f"{type(trainer).__name__}.{method_name}"
    arguments = dict(zip(names, positional, strict=False))
    if len(arguments) < len(positional):
        raise UnsupportedTrainer(f"too many positional arguments: {method} takes {', '.join(names)}")
    for name, value in keywords.items():
        if name not in names:
            raise UnknownKeyword(
                f"solvent.train has no argument `{name}`; it takes those in help(solvent.train), and from {method} "
                f"{', '.join(names)}"
            )
        if name in arguments:
            raise UnsupportedTrainer(f"`{name}` is given both by position and by name: give it once")
        if value is not None:
            arguments[name] = value
    return arguments


def _list_parameters(kind: type, method_name: str, skipped: int) -> list[str]:
    """Return a method's named parameters. An override with ``**kwargs`` also has those of the method it overrides."""
    names: list[str] = []
    for owner in kind.__mro__:
        if method_name not in vars(owner):
            continue
        parameters = list(inspect.signature(getattr(owner, method_name)).parameters.values())
        named = [item.name for item in parameters if item.kind in (item.POSITIONAL_OR_KEYWORD, item.KEYWORD_ONLY)]
        names += [name for name in named[1 + skipped :] if name not in names]
        if all(item.kind != item.VAR_KEYWORD for item in parameters):
            break
    return names
