"""The claim that a training's completions were sampled from its own model, as far as its certificate shows that.

Each step draws its tokens again, and counts those that differ. The publisher chose the program that counts. So a count
above 0 refutes the claim, but a count of 0 confirms nothing until the reader's script has given the same program.
"""

from __future__ import annotations

from solvent.certificates.claims import TOKENS, Check, Standing, examining
from solvent.certificates.evidence import require
from solvent.runtime.commitments import tensor_root

STATED_TOKENS = Check(TOKENS, Standing.PUBLISHER, "only --task can confirm that", "sampled by the model in training")
ZERO = bytes(4)


def validate_counter(root: bytes | None) -> None:
    """Raise `InvalidCertificate` unless the counter with this ``root`` is 0. A state without one has None."""
    with examining(TOKENS):
        require(
            root in (None, tensor_root(ZERO)),
            "the training's own counter shows tokens in its completions that the model did not sample",
        )
