"""The runtime's exception hierarchy. Each branch shows who is at fault and what happens next.

::

    SolventError
    ├── CodecError            these bytes are not the canonical encoding of the type asked for
    ├── ProgramError          this graph program is malformed; it is refused before anything is paid
    ├── InvalidBlock          reject the block, and score the peer that sent it
    ├── InvalidExtrinsic      not includable: the block author skips it, a block that holds it is invalid
    ├── DispatchError         included and charged: the fee is kept, every write of the call is undone
    └── VmHalt                a party's bytes or operands are impossible: that party loses the dispute

Every error carries the values that explain it in its message, and says what a person can do about it.
"""

from __future__ import annotations


class SolventError(Exception):
    """Base class of Solvent's exceptions."""


class CodecError(SolventError):
    """The bytes are not the canonical encoding of a value of the expected type."""


class ProgramError(SolventError):
    """A program is invalid (see ``solvent.runtime.vm.program``). The message names the rule that it breaks."""


class InvalidBlock(SolventError):
    """The block breaks a consensus rule and is rejected."""


class InvalidExtrinsic(SolventError):
    """The extrinsic cannot be included in a block. ``code`` is the machine-readable reason.

    Codes: ``malformed``, ``bad_signature``, ``stale_nonce``, ``future_nonce``, ``expired``, ``unaffordable``,
    ``too_long``, ``too_heavy``, ``unknown_call``, ``inherent``, ``block_full`` (it fits into a later block),
    ``not_proxy`` (the signer is not a proxy that may make this call), ``cap_exceeded`` (the proxy's cap does not cover
    the fee).
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class DispatchError(SolventError):
    """A call failed: its writes are reverted, but its fee is charged. ``pallet`` and ``code`` identify the error.

    A pallet declares its errors as subclasses, with ``pallet`` and ``code`` as class attributes.
    """

    pallet = "system"
    code = "Other"


class VmHalt(SolventError):
    """The interpreter met code, registers or operands that no honest party can produce.

    The message becomes part of a dispute's verdict, so it is consensus data.
    """


DEFECTS = (
    CodecError,
    ProgramError,
    DispatchError,
    VmHalt,
    AssertionError,
    ArithmeticError,
    AttributeError,
    LookupError,
    StopIteration,
    TypeError,
    ValueError,
)
"""Exceptions that a bug in the runtime raises identically on every machine. The executive contains them, so that no bug
can halt the chain. Local errors (disk, memory) are not included: they must stop the node."""
