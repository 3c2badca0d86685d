"""Views of a task's assurance, with the pool of verifiers that it depends on."""

from __future__ import annotations

from solvent.amounts import restate_amounts
from solvent.rpc.answers.basic_types import ObjectJson
from solvent.rpc.views.render import render_record
from solvent.runtime.pallets import tasks

ASSUMPTION = "This assumes that the verifiers who are drawn are honest, and that the solver can be slashed."


def render_assurance(assurance: tasks.Assurance, pool: tasks.Pool | None = None) -> ObjectJson:
    """Render an assurance. Its text gets the true whole amounts, which the runtime pads with zeros, what it assumes,
    and the ``pool`` if that is known."""
    sentences = [restate_amounts(assurance.text, (assurance.loss, assurance.deterred), "down"), ASSUMPTION]
    if pool is not None:
        sentences.append(_describe_pool(pool))
    return render_record(assurance) | {"text": " ".join(sentences)}


def _describe_pool(pool: tasks.Pool) -> str:
    percent = 100 * pool.stake // pool.all_stake if pool.all_stake else 0
    about = "About " if pool.sampled else ""
    text = f"{about}{pool.verifiers} of {pool.all_verifiers} verifiers could be drawn, with {percent}% of all stake."
    if percent < 50:
        return f"{text} Warning: that is under half, so a small stake could decide the audit."
    return text
