"""Worst cases of full audits: one verifier has nearly all of the most segments that a task can have."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights.weighing import NUMBER, Case, World, call
from solvent.runtime.codec import replace
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs.shares import sample_of
from solvent.runtime.pallets.proofs.witness import INNER_STEPS
from solvent.runtime.state import State
from solvent.runtime.trees import Tree

LAST = fat.verifier(fat.BOARD - 1)
LEAVES = (fat.WITNESS,) * INNER_STEPS
SEGMENTS = tuple(range(fat.SEGMENTS + 1))
UNIT = "proofs.submit_verdict.segment"


def full_audits(world: World) -> Iterator[Case]:
    """Yield the cases of a verdict on a share, of opening its sample, and of taking over another share."""
    for salt, count in ((180, 64), (181, fat.SEGMENTS)):
        name = _put(world, salt, "auditing", "opened", {"required": SEGMENTS[1 : count + 1]}, segments=count)
        verdict = call(LAST, proofs.SubmitVerdict(name, fat.SECRET, (), (fat.WITNESS, fat.OTHER)))
        yield Case(f"proofs.submit_verdict.share.{count}", verdict, unit=UNIT, units=count + 1)
    tree = Tree([Tree(LEAVES if segment else ()).root for segment in SEGMENTS])
    for case, audits in (("proofs.open_sample", 1), ("proofs.open_sample.wide", 64)):
        whole = {"required": SEGMENTS[1:], "segments": SEGMENTS}
        name = _put(world, 182 + audits, "auditing", "called", whole, tree.root, audits=audits)
        spec = replace(fat.fat_spec(fat.wide_program(fat.SMALL_NODES), 0, fat.SEGMENTS), audits=audits)
        sample = sample_of(spec, SEGMENTS, bytes(32))
        witnesses = tuple(proofs.SegmentWitness(LEAVES if index else (), tree.path(index)) for index in sample)
        opening = call(LAST, proofs.OpenSample(name, tree.root, fat.SECRET, witnesses))
        yield Case(case, opening, unit="proofs.open_sample.segment", units=len(sample))
    name = _put(world, 182, "searching", "passed", {"required": SEGMENTS[1:800], "segments": SEGMENTS[:800]})
    world.write(lambda state: fat.change_board(state, name, since=NUMBER))
    yield Case("proofs.take_share", call(LAST, proofs.TakeShare(name, fat.SECRET)))


def _put(
    world: World, salt: int, phase: str, status: str, changes: dict[str, Any], root: bytes = fat.WITNESS, **spec: int
) -> bytes:
    """Store a fully audited task whose last audit has these ``changes`` and has sealed ``root``; return its id."""
    steps = spec.pop("segments", fat.SEGMENTS) * (INNER_STEPS + 1)
    spec |= {"checkpoint_interval": INNER_STEPS + 1, "steps": steps, "scalar_rows": steps}
    name = fat.put_audited(world, salt, phase, (status,), None, **spec)

    def prepare(state: State) -> None:
        tasks.OPTIONS.put(state, name, tasks.Options(full_audit=True))
        *others, last = proofs.require_board(state, name)[2].audits
        seals = (proofs.witness_seal(root, fat.SECRET, LAST, name),) * 2
        fat.change_board(state, name, audits=(*others, replace(last, seals=seals, **changes)))

    world.write(prepare)
    return name
