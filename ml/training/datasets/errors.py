"""The exceptions for missing or invalid training data.

::

    SolventError
    ├── DataMissing      the dataset, or the library that reads it, is not on this machine
    └── DataMalformed    the data is invalid, or its values cannot be represented; the message gives the location
"""

from __future__ import annotations

from solvent.runtime.errors import SolventError


class DataMissing(SolventError):
    """A dataset, or the library that reads it, is not on this machine."""


class DataMalformed(SolventError):
    """The data is invalid; the message gives the location and the value."""
