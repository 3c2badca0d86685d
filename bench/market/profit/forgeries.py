"""The tactics ``copy`` and ``rotate``: the coalition's submitter takes fields of other tasks, or damages its own.

The chain accepts most of this, since it can open neither a key box nor a blob. The forger knows every hash, even those
in an encrypted manifest, but no key of another account.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.chain import Act, Sent
from solvent.bench.market.harness.tasks import RESUME, START, TRAINING, WIDTH, build_task, key_of, places_data
from solvent.bench.market.profit.strategies import COPIES, Copy, Strategy, Tactic
from solvent.bench.market.profit.world import LEADER, SUBMITTER, World
from solvent.errors import BlobFailed
from solvent.ml.privacy.blobs import SealedBlobs
from solvent.ml.privacy.keys import public_keys, seal_keys
from solvent.ml.training.hashing import list_roots
from solvent.ml.training.proof import read_manifest
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.pallets import blobs, caps, groups, proofs, tasks, workers
from solvent.runtime.pallets.groups.storage import KEY_BYTES
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named

REVEALING = replace(
    TRAINING,
    inputs=(TRAINING.inputs[0], Input("batch", "x", "f32", (1, WIDTH)), TRAINING.inputs[2]),
    metrics=(Named("loss", 1),),
)
"""A program whose public loss is the first value of a sample."""
FIRST_SALT = 3_000

Boxes = tuple[groups.SealedKeys, ...]


class Forger:
    """Plays these tactics in one game, and adds what the chain accepts to ``counts``. Mutable."""

    def __init__(self, world: World, strategy: Strategy, counts: Counter[str]) -> None:
        self.world = world
        self.market = world.market
        self.counts = counts
        self.tasks: list[bytes] = []
        """The tasks with copied fields."""
        self._tactics = [tactic for tactic in strategy.tactics if tactic.kind in ("copy", "rotate")]
        self._rng = Random(f"forgeries {strategy.seed}")
        self._pending: list[tuple[Tactic, list[Record]]] = []

    @property
    def has_calls(self) -> bool:
        """Whether it has calls for the next block."""
        return bool(self._pending)

    def act(self) -> list[Act]:
        """Return the calls for the next block."""
        return [(LEADER, call) for _, calls in self._pending for call in calls]

    def observe(self, events: Sequence[Any], sent: Sequence[Sent]) -> None:
        """Count the forgeries in a block, and prepare those that its events trigger. Each tactic is played once."""
        accepted = [extrinsic.call for extrinsic in sent if extrinsic.ok]
        for tactic, calls in self._pending:
            self.counts[f"{tactic.kind}: {tactic.how}"] += all(call in accepted for call in calls)
        self._pending = []
        for event in events:
            for tactic in [tactic for tactic in self._tactics if tactic.trigger == type(event).__name__]:
                forge = self._copy if tactic.kind == "copy" else self._rotate
                if calls := forge(event.task, tactic.how):
                    self._tactics.remove(tactic)
                    self._pending.append((tactic, calls))

    def _copy(self, victim_id: bytes, how: str) -> list[Record]:
        """Return the calls that submit a task with fields of an honest private task; none for another task."""
        readers = groups.READERS.get(self.market.state, victim_id)
        if readers is None or readers.submitter != account(SUBMITTER):
            return []
        copy = COPIES[how]
        try:
            spec, plain, start = self._build_copy(victim_id, copy)
        except BlobFailed:  # the model was on a machine that is gone
            return []
        counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, workers.parameters(self.market.state)))
        own_keys = (key_of(LEADER),)
        copied_boxes = tuple(box for box in readers.keys if box.account != readers.submitter)
        own_boxes = self._seal(own_keys, copied_boxes)
        submissions: dict[str, Record] = {
            "copied": tasks.SubmitFor(counted, "", copied_boxes, start, readers.publics[0]),
            "own": tasks.SubmitFor(counted, "", own_boxes, start, public_keys(own_keys)[0]),
            "damaged": tasks.SubmitFor(counted, "", self._flip_bits(copied_boxes), start, readers.publics[0]),
            "no": counted,
        }
        task_id = tasks.compute_task_id(spec)
        self.tasks.append(task_id)
        calls = [submissions[copy.boxes]]
        if places_data(self.market.state):
            calls.append(tasks.PlaceData(task_id, len(self.market.hosts.blobs[spec.data_blob])))
        return calls

    def _build_copy(self, victim_id: bytes, copy: Copy) -> tuple[tasks.TaskSpec, tasks.Submit, tuple[blobs.Item, ...]]:
        """Return a copy's spec, its submission without keys, and the encrypted blobs of its start."""
        market = self.market
        victim = market.task(victim_id).spec
        terms = self.world.plain_terms()._replace(salt=FIRST_SALT + len(self.tasks), price_limit=self.world.price)
        own = market.order(LEADER, terms)
        market.publish(own)
        if copy.part == "model":
            # The chain lets no outsider continue the task, so its last checkpoint poses as uploaded weights.
            model = market.final_state(SUBMITTER, victim_id)
            spec = build_task(terms, model).spec
            submission = tasks.Submit(encode(spec), encode(TRAINING), encode(RESUME), list_roots(model))
            return spec, submission, (self._find_last_checkpoint(victim_id),)
        program = TRAINING
        if copy.part == "data":
            program = REVEALING
            data = replace(victim.data, batch_size=1)
            spec = replace(own.spec, program=check_program(program).root, data=data, data_blob=victim.data_blob)
        else:  # the blob does not match the spec, but workers cache it under the same name as the victim's
            spec = replace(own.spec, data_blob=victim.data_blob)
        return spec, tasks.Submit(encode(spec), encode(program), encode(START), ()), ()

    def _find_last_checkpoint(self, task_id: bytes) -> blobs.Item:
        proof = proofs.PROOFS.get(self.market.state, task_id)
        assert proof is not None
        sealed = SealedBlobs(self.market.connection(SUBMITTER), lambda: (key_of(SUBMITTER),))
        root = read_manifest(sealed, proof.manifest).states[-1].blob
        return blobs.Item(root, len(self.market.hosts.blobs[root]))

    def _rotate(self, task_id: bytes, how: str) -> list[Record]:
        """Return the call that rotates the keys of one of the coalition's private tasks; none for another task."""
        readers = groups.READERS.get(self.market.state, task_id)
        if readers is None or readers.submitter != account(LEADER):
            return []
        new_key = self._rng.randbytes(KEY_BYTES) if how == "an untagged key" else key_of(LEADER)
        keys = (*[key_of(LEADER)] * len(readers.publics), new_key)
        boxes = self._seal(keys, readers.keys)
        public = public_keys(keys)[-1]
        if how == "damaged boxes":
            boxes = self._flip_bits(boxes)
        elif how == "a wrong public key":
            public = self._rng.randbytes(len(public))
        elif how == "no boxes for its workers":
            boxes = tuple(box for box in boxes if not workers.LOCKS.contains(self.market.state, (box.account, task_id)))
        if how not in ("a valid key", "an untagged key"):
            self.world.damaged_keys.add(task_id)
        return [groups.ChangeKeys(task_id, boxes, public)]

    def _seal(self, keys: Sequence[bytes], boxes: Boxes) -> Boxes:
        """Return boxes with these keys, for the accounts of other ``boxes``."""
        accounts = dict.fromkeys(box.account for box in boxes)
        proxies = {who: proxy.key for who in accounts if (proxy := caps.find(self.market.state, who, caps.WORK))}
        return seal_keys(keys, accounts, proxies)

    def _flip_bits(self, boxes: Boxes) -> Boxes:
        damaged = []
        for box in boxes:
            content = bytearray(box.box)
            content[self._rng.randrange(len(content))] ^= 1
            damaged.append(replace(box, box=bytes(content)))
        return tuple(damaged)
