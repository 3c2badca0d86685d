"""A training that many do at once: rounds of shards on the market, merged as they arrive.

Who decides is the submitter's program: it waits for enough shards of a round, merges what is there, and submits the
next round, which starts from the proofs themselves and not from their settlement. So it looks back, too. Where a proof
turns out to be false whose end was merged, the round after it is done again from what is true. The chain knows nothing
of rounds, only which tasks each task was made of. What was submitted is noted in the workload's folder, so that the
same command goes on after any interruption and pays for nothing twice.
"""

from __future__ import annotations

import json
import secrets
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from operator import mul
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from solvent.client import Client, NodeUnreachable
from solvent.ml.submitter.chosen import Chosen, find_chosen, kept_keys
from solvent.ml.submitter.errors import ChainRefused, NoResult, TooDear
from solvent.ml.submitter.files import tasks_folder
from solvent.ml.submitter.leavers import KeyWatch
from solvent.ml.submitter.names import keep_named
from solvent.ml.submitter.parts import Rule, Score
from solvent.ml.submitter.results import PROVEN, End, Trained, fetch_end, find_end
from solvent.ml.submitter.snapshots import Snapshot, take_snapshot
from solvent.ml.submitter.submission import complete_submission, prepare, seal_samples, submit_bundle
from solvent.ml.submitter.submitter import SubmittedTask
from solvent.ml.submitter.terms import Offer, Request, with_limit
from solvent.ml.submitter.training import paid_for
from solvent.ml.training.atomic_files import write_atomically
from solvent.ml.training.hashing import note_root
from solvent.ml.training.proof import INTERIM
from solvent.ml.workloads.course import Course, layout_of_state
from solvent.ml.workloads.kept import KeptEnds
from solvent.ml.workloads.merging import Base, trace_ends
from solvent.ml.workloads.prices import last_request, most_of_calls, offer_rounds
from solvent.ml.workloads.purse import Purse
from solvent.ml.workloads.shards import make_room
from solvent.runtime import codec
from solvent.runtime.codec import decode, encode
from solvent.runtime.crypto import public_key
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.proofs import ORIGINS
from solvent.runtime.pallets.tasks import TASKS, Cancel, Estimate, TaskSpec, task_id
from solvent.runtime.pallets.tasks.storage import OVER, POOLED
from solvent.sending import describe_refusal, send_all, send_and_wait

if TYPE_CHECKING:
    from solvent.ml.submitter.submitter import Submitter
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors

NOTES_FILE = "workload.json"
SEED, MERGED, ASIDE, ENDS, SENT, SETTLED = "seed", "merged", "aside", "ends-", "sent", "settled"
"""Parts of the notes beside the rounds: where the first weights come from, the last merge, tasks that were given up,
the states that were merged after each round, the spec of a task whose submission may have been interrupted, and what
merged tasks have cost that are settled: the chain forgets them in time."""
ENDED, FEES = "ended", "fees"
"""Those of what other tasks have cost that are over, and of what the chain took for calls."""
START = "start"
"""The name of the task that one trainer begins with, after the workload's."""
POLL_SECONDS = 0.5


class Fallen(Exception):
    """A proof of round ``number`` does not stand any more, and its end was merged."""

    def __init__(self, number: int) -> None:
        super().__init__(f"a proof of round {number} has fallen")
        self.number = number


@dataclass(frozen=True)
class Patience:
    """For whom a round waits: for ``quorum`` shards at any rate, then for the others as many times as long again as
    those took."""

    quorum: int
    again: float = 1.0


@dataclass(frozen=True)
class Round:
    """A round that is over: its tasks by shard, which of them arrived, and how good their mean is."""

    number: int
    tasks: Mapping[int, bytes]
    arrived: tuple[int, ...]
    score: Score
    seconds: float


Watch = Callable[[int, Mapping[int, Snapshot]], None]
"""Is told of a round's shards whenever the program has looked at them."""
Ends = Mapping[int, Base]
"""The tasks of a round that are merged, by shard."""
Merge = Sequence[Ends]
"""What a round begins with: the latest round, and the one before it where merges have momentum."""


class Workload:
    """One training of a submitter in shards. Mutable: it notes every task that it puts on the market."""

    def __init__(self, me: Submitter, name: str, course: Course, request: Request, patience: Patience) -> None:
        """``name`` is what its tasks are called, with their round and shard."""
        self.me, self.name, self.course, self.patience = me, name, course, patience
        self.request = with_limit(me.client, request)
        self.rest: Callable[[], None] = partial(time.sleep, POLL_SECONDS)
        """What is done between two looks at the chain."""
        self.keys = KeyWatch.of_readers(me.client, me.seed, request.readers)
        self.notes: dict[str, dict[str, str]] = _read_notes(course.folder / NOTES_FILE)
        """Round -> shard -> task, and the other parts."""
        fees, note = int(self.notes.get(FEES, {}).get("0", 0)), lambda units: self._note(FEES, "0", str(units))
        self.purse = Purse(me.client, fees, note, lambda: sum(self._costs()))
        self._line, self._coming = cast(Client, self.purse), dict[str, int]()
        """What all calls go through, and the escrow of a task that is being submitted."""
        self.kept = KeptEnds(course.folder / "ends", course.frozen)
        self.last: Ends = {}
        """The tasks that were merged last."""
        self._fetched: dict[tuple[bytes, bytes], Base] = {}
        """The ends that have arrived in this round, by task and root."""
        self._looks: Counter[tuple[bytes, bytes]] = Counter()
        """How often the others were found missing."""

    # --- what was submitted

    def known(self, number: int) -> dict[int, bytes]:
        """The tasks of a round that are on chain, by shard."""
        return {int(shard): bytes.fromhex(task) for shard, task in self.notes.get(str(number), {}).items()}

    def _note(self, part: str, key: str, value: str) -> None:
        self.notes.setdefault(part, {})[key] = value
        self._save()

    def _save(self) -> None:
        write_atomically(self.course.folder / NOTES_FILE, json.dumps(self.notes).encode())

    def _seed(self, number: int, shard: int) -> int:
        if SEED not in self.notes:
            first = secrets.randbits(62) if self.request.seed is None else self.request.seed
            self._note(SEED, "first", str(first))
        return self.course.scheme.seed(int(self.notes[SEED]["first"]), number, shard)

    def offers(self) -> list[Offer]:
        """See `offer_rounds`."""
        return offer_rounds(self.me.client, self.course, self.request)

    def price(self) -> list[Estimate]:
        """What each of these costs."""
        return [one.estimate for one in self.offers()]

    @cached_property
    def _calls(self) -> list[int]:
        return most_of_calls(self.me.client, self.course, self.request)

    def highest_fees(self, prices: Sequence[Estimate]) -> tuple[list[int], int]:
        """By `price`: what each round costs at most, all its shards together, and last the last merge; and what the
        chain and its holders take at most for the submission of all these."""
        counts = [*(len(self.course.scheme.shards_of(number)) for number in self.course.scheme.numbers), 1]
        return list(map(mul, counts, (price.escrow for price in prices))), sum(map(mul, counts, self._calls))

    def paid(self) -> int:
        """What the tasks that are over have cost."""
        return self._costs()[0]

    def _costs(self) -> tuple[int, int]:
        """The same, and the most that the others can. What is over is noted: the chain forgets it in time."""
        parts = [part for part in self.notes if part.isdecimal() or part in (MERGED, ASIDE)]
        costs, held = self.notes.get(ENDED, {}) | self.notes.get(SETTLED, {}), 0
        for name in {task for part in parts for task in self.notes[part].values()} - costs.keys():
            task = self.me.client.read(TASKS, bytes.fromhex(name))
            if task is not None and task.status in OVER:
                costs[name] = str(paid_for(task))
                self._note(ENDED, name, costs[name])
            else:
                held += task.estimate.escrow if task is not None else self._coming.get(name, 0)
        return sum(map(int, costs.values())), held

    def _is_on_chain(self, task: str) -> bool:
        """Not if its submission was interrupted before, or if it was over long ago."""
        return self.me.client.read(TASKS, bytes.fromhex(task)) is not None

    # --- the rounds

    def run(self, rule: Rule, watch: Watch = lambda *_: None) -> Iterator[Round]:
        """Every round as it is merged, from that on which an interruption came, until the model is good enough. Where a
        proof falls meanwhile, its round is merged again without it. `finish` comes after the last one."""
        while True:
            try:
                yield from self._go_on(rule, watch)
                return
            except Fallen as fallen:
                self._go_back(fallen.number)

    def _go_on(self, rule: Rule, watch: Watch) -> Iterator[Round]:
        self._has_settled()  # or one has fallen
        scheme = self.course.scheme
        begun = max((number for number in scheme.numbers if self.known(number)), default=0)
        ends = {one: self._read_ends(one) for one in scheme.read_by(begun)}
        for number in scheme.numbers[begun:]:
            began = time.monotonic()
            merge = [ends[one] for one in scheme.read_by(number)]
            for shard in scheme.shards_of(number):
                if not self._is_submitted(str(number), str(shard)):
                    self._submit_shard(number, shard, merge)
            arrived = self._wait(number, merge, watch)
            ends = {one: ends[one] for one in ends if one == number - 1}  # no later merge reads the others
            ends[number] = self.last = self._read_ends(number, arrived)
            self._fetched.clear()
            self.kept.leave([root for one in ends for root in self.notes[ENDS + str(one)].values()])
            score = rule.measure(self.course.whole, self.course.merged(_ends_of(self.last)))
            yield Round(number, self.known(number), tuple(arrived), score, time.monotonic() - began)
            if rule.is_met(score):
                return

    def finish(self) -> bytes:
        """Put the last merge on the market as a task of its own; returns its id."""
        if not self._is_submitted(MERGED, "0"):
            bundle = self.course.final_bundle(_ends_of(self.last))
            self._submit(bundle, last_request(self.request), MERGED, [self.last], (MERGED, "0"))
        return bytes.fromhex(self.notes[MERGED]["0"])

    def holds(self, merged: bytes) -> bool:
        """Wait until the last merge is over, and all proofs that it rests on. If one of them falls, that is false, and
        `run` goes on from its round."""
        try:
            while not (self._has_settled() and take_snapshot(self.me.client, merged).over):
                self.keys.look()
                self.rest()
        except Fallen as fallen:
            self._go_back(fallen.number)
            return False
        return True

    def result(self, merged: bytes) -> Trained:
        """The model of the last merge, once that `holds`. Raises `NoResult`."""
        return SubmittedTask(merged, self.me).result(have=self.kept.common)

    def _is_submitted(self, part: str, key: str) -> bool:
        """Whether all has been done for a task, so that it is on chain with what shows where it came from."""
        task = self.notes.get(part, {}).get(key)
        return task is not None and task not in self.notes.get(SENT, {})

    def _submit_shard(self, number: int, shard: int, merge: Merge) -> None:
        scheme = self.course.scheme
        bundle = self.course.bundle(number, shard, *map(_ends_of, merge))
        request = replace(self.request, seed=self._seed(number, shard))
        name = START if scheme.is_start(number) else f"{scheme.count(number)}.{shard + 1}"
        self._submit(bundle, request, name, merge, (str(number), str(shard)))

    def _submit(self, bundle: Bundle, request: Request, name: str, merge: Merge, place: tuple[str, str]) -> None:
        """Put a task on the market. It is noted before, with its spec: whoever is interrupted finds it on chain, or
        submits the very same again, which the chain takes only once."""
        client, seed, (part, key) = self._line, self.me.seed, place
        offer, locations, state = prepare(client, bundle, request)
        if part != MERGED:
            offer = offer._replace(spec=codec.replace(offer.spec, salt=INTERIM + offer.spec.salt[len(INTERIM) :]))
        spec, chosen = self._choose_readers(offer, request, self.notes.get(part, {}).get(key))
        task = task_id(spec)
        if client.read(TASKS, task) is None:
            self._coming, calls = {}, self._calls[-1 if part == MERGED else int(part)]
            self.purse.require(offer.estimate.escrow + calls, "the next task")  # so that none is left half submitted
            self._coming = {task.hex(): offer.estimate.escrow}
            self.notes[SENT] = {task.hex(): encode(spec).hex()}
            self._note(part, key, task.hex())
            task = submit_bundle(client, seed, offer.bundle, spec, locations, state, chosen)
            self._note(part, key, task.hex())
        else:
            complete_submission(client, seed, offer.bundle, task)
        shutil.rmtree(tasks_folder() / task.hex(), ignore_errors=True)  # what was kept before an interruption
        kept, _ = keep_named(client, bundle, task, f"{self.name}.{name}")
        if merge:
            make_room(bundle, kept)
            self._trace(task, bundle, merge, int(key))
        del self.notes[SENT]
        self._save()

    def _choose_readers(self, offer: Offer, request: Request, begun: str | None) -> tuple[TaskSpec, Chosen | None]:
        """The spec of a task and who may read it, with the keys: as they were noted if its submission has ``begun``."""
        chosen = find_chosen(self.me.client, request.readers, public_key(self.me.seed))
        if begun is not None:
            spec: TaskSpec = decode(bytes.fromhex(self.notes[SENT][begun]), TaskSpec)
            return spec, chosen and chosen._replace(keys=kept_keys(task_id(spec)))
        if chosen is None:
            return offer.spec, None
        return seal_samples(self.me.client, self.me.seed, offer.bundle, offer.spec, chosen)

    def _trace(self, task: bytes, bundle: Bundle, merge: Merge, shard: int) -> None:
        """Tell the chain which proofs a task was made of, in one block if they find room there: all that it does not
        know yet. It listens as long as the task is open."""
        if take_snapshot(self.me.client, task).over:
            return
        told = len(self.me.client.read(ORIGINS, task) or ())
        calls = trace_ends(task, layout_of_state(bundle), *self.course.order(merge, shard))[told:]
        for call, outcome in zip(calls, send_all(self._line, self.me.seed, "proofs", calls), strict=False):
            if not outcome.ok:
                raise ChainRefused(
                    f"task 0x{task.hex()} is on chain, but the chain refused what shows that it was made of task "
                    f"0x{call.base.hex()}: {describe_refusal(outcome)}"
                )

    def _wait(self, number: int, merge: Merge, watch: Watch) -> list[int]:
        """The shards that are merged: all, or those that have come in time. One that nobody has trained is put on the
        market once more. Raises `Fallen`, or `NoResult` where too few can come."""
        began, enough, given_again = time.monotonic(), None, set[int]()
        quorum = min(self.patience.quorum, len(self.course.scheme.shards_of(number)))
        while True:
            self._has_settled()
            seen = {shard: take_snapshot(self.me.client, task) for shard, task in self.known(number).items()}
            watch(number, seen)
            arrived = [shard for shard, one in seen.items() if self._has_arrived(one)]
            lost = [shard for shard, one in seen.items() if one.over and shard not in arrived]
            if enough is None and len(arrived) >= quorum:
                enough = time.monotonic() + self.patience.again * (time.monotonic() - began)
            for shard in [one for one in lost if enough is None and one not in given_again]:
                self._set_aside(str(number), str(shard))
                self._submit_shard(number, shard, merge)
                given_again.add(shard)
                lost.remove(shard)
            is_open = len(arrived) + len(lost) < len(seen)
            if not is_open or (enough is not None and time.monotonic() > enough):
                break
            self.keys.look()
            self.rest()
        if len(arrived) < quorum:
            reasons = [f"shard {shard + 1} {_describe_loss(seen[shard])}" for shard in lost]
            title = self.course.scheme.title(number)
            raise NoResult(f"{title} has {len(arrived)} of at least {quorum} shards: {', '.join(reasons)}")
        return arrived

    def _has_arrived(self, shard: Snapshot) -> bool:
        """Return whether a shard's end is here. A proof is not enough, since its solver may withhold the state. A
        failed download is repeated less and less often, and once more when the task has settled."""
        task = task_id(shard.task.spec)
        end = find_end(self.me.client, task) if shard.task.status in PROVEN else None
        if end is None:
            return False
        key = (task, end.root)
        self._looks[key] += 1
        if key not in self._fetched and (end.is_settled or self._looks[key].bit_count() == 1):
            try:
                self._fetch(task, end)
            except NodeUnreachable:
                raise
            except SolventError:
                return False
        return key in self._fetched

    def _fetch(self, task: bytes, end: End) -> Base:
        """Return a task's end, downloading it unless it is on this machine."""
        base = self._fetched.get((task, end.root)) or self.kept.read(task, end.root.hex())
        if base is None:
            have = self.kept.common or self.course.brought
            state, roots = fetch_end(self.me.client, task, end, have, self.course.layout)
            base = Base(task, {name: note_root(array, roots[name]) for name, array in state.items()}, roots)
            self.kept.keep(base, end.root.hex())
        self._fetched[task, end.root] = base
        return base

    # --- what was merged

    def _read_ends(self, number: int, shards: list[int] | None = None) -> dict[int, Base]:
        """The ends of some shards of a round, which are noted as merged; without any, of those that were merged before.
        Raises `Fallen`."""
        tasks, noted = self.known(number), self.notes.get(ENDS + str(number), {})
        if shards is None:
            shards = [int(shard) for shard in noted] or [one for one in tasks if find_end(self.me.client, tasks[one])]
        return {shard: self._read_end(number, shard, tasks[shard], noted.get(str(shard))) for shard in shards}

    def _read_end(self, number: int, shard: int, task: bytes, noted: str | None) -> Base:
        """Where a task ended: from this disk if it was merged before, else from who has it."""
        kept = noted and self.kept.read(task, noted)
        if kept:
            return kept
        end = find_end(self.me.client, task)
        if end is None or noted not in (None, end.root.hex()):
            raise Fallen(number)
        base = self._fetch(task, end)
        self._note(ENDS + str(number), str(shard), end.root.hex())
        return base

    def _has_settled(self) -> bool:
        """Whether every proof has settled that was merged. Raises `Fallen` for the first round of which one does not
        stand."""
        for number in self.course.scheme.numbers:
            for shard, root in self.notes.get(ENDS + str(number), {}).items():
                task = self.notes[str(number)][shard]
                if task in self.notes.get(SETTLED, {}):
                    continue
                end = find_end(self.me.client, bytes.fromhex(task))
                if end is None or end.root.hex() != root:
                    raise Fallen(number)
                if end.is_settled:
                    self._note(SETTLED, task, str(paid_for(take_snapshot(self.me.client, bytes.fromhex(task)).task)))
        merged = [task for part in self.notes if part.startswith(ENDS) for task in self._tasks_of(part)]
        return self.notes.get(SETTLED, {}).keys() >= set(merged)

    def _tasks_of(self, part: str) -> list[str]:
        return [self.notes[part.removeprefix(ENDS)][shard] for shard in self.notes[part]]

    def _go_back(self, number: int) -> None:
        """Give up what was made of a round, to merge it again; nobody trains what nobody has begun."""
        for part in [MERGED, *(str(later) for later in self.course.scheme.numbers[number + 1 :])]:
            for shard in list(self.notes.get(part, {})):
                task = self._set_aside(part, shard)
                if self._is_on_chain(task.hex()) and take_snapshot(self.me.client, task).task.status == POOLED:
                    with suppress(TooDear):  # then it is trained, for what has been counted of it
                        send_and_wait(self._line, self.me.seed, "tasks", Cancel(task))  # unless a solver is drawn now
        for later in self.course.scheme.numbers[number:]:
            self.notes.pop(ENDS + str(later), None)
        self._save()

    def _set_aside(self, part: str, shard: str) -> bytes:
        task = self.notes[part].pop(shard)
        self._note(ASIDE, task, task)
        return bytes.fromhex(task)


def _describe_loss(shard: Snapshot) -> str:
    return "settled, but its model cannot be fetched" if shard.task.status in PROVEN else shard.task.status


def _ends_of(ends: Ends) -> dict[int, Tensors]:
    return {shard: base.end for shard, base in ends.items()}


def _read_notes(path: Path) -> dict[str, Any]:
    return dict(json.loads(path.read_bytes())) if path.is_file() else {}
