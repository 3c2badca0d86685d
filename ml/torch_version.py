"""The PyTorch version check. Capture relies on internals that any release may change."""

from __future__ import annotations

import logging
import re
from functools import cache
from importlib import metadata

NEWEST_TESTED = (2, 16)
"""Raise it when ``make test-newest-torch`` passes with a newer release."""


@cache
def warn_if_torch_is_untested() -> None:
    """Warn, once per process, if the installed PyTorch is newer than the tested ones, without importing it.

    The warning goes to stderr unless logging is configured.
    """
    try:
        installed = metadata.version("torch")
    except metadata.PackageNotFoundError:
        return
    if tuple(map(int, re.findall(r"\d+", installed)[:2])) > NEWEST_TESTED:
        tested = ".".join(map(str, NEWEST_TESTED))
        logging.getLogger(__name__).warning(
            "Warning: Solvent is tested with PyTorch up to %s, and this is %s; "
            "if a model is refused, try `pip install 'torch==%s.*'`.",
            tested,
            installed,
            tested,
        )
