"""What Solvent claims about a compiled training, before it is paid. It claims only what its comparison ran."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

RANDOM_DRAWS = "apart from random draws such as dropout"
DRAWN_ORDER = {"trainer.fit()": " and a shuffled order"}
"""Lightning's dropout and callbacks draw from the stream that shuffles its later epochs, and Solvent's do not."""


def describe_training(bundle: Bundle) -> list[str]:
    """Return the lines that say what a training runs, how that compares with PyTorch, and what else to know."""
    return [line for line in (bundle.summary, _describe_agreement(bundle), bundle.comparison_note) if line]


def _describe_agreement(bundle: Bundle) -> str:
    steps = bundle.compared_steps
    if not steps:
        return bundle.difference
    agreement = "1 update agrees" if steps == 1 else f"{steps} updates agree"
    if bundle.compared_loop:
        if bundle.difference:
            return f"{bundle.difference} Apart from that, {agreement}."
        draws = RANDOM_DRAWS + DRAWN_ORDER.get(bundle.compared_loop, "")
        return f"Solvent would train the same as {bundle.compared_loop}, {draws}: {agreement}."

    updates = "1 compared update" if steps == 1 else f"{steps} compared updates"
    if bundle.difference:
        claim = f"{bundle.difference} Apart from that, the step agrees with PyTorch's in {updates}."
    else:
        subject = "This step" if bundle.summary else "The compiled step"
        claim = f"{subject} agrees with PyTorch's in {updates}, {RANDOM_DRAWS}."
    if bundle.assumption:
        return f"{claim} Solvent does not see your own loop, and assumes that it {bundle.assumption}."
    return f"{claim} Solvent does not see your own loop." if bundle.summary else claim
