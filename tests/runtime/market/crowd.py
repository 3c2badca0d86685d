"""A random market of honest and dishonest actors, with several tasks at once.

Nobody computes. What is true is known from the start: which segments a solver has wrong, which verifiers made up what
they say. Whoever is honest does in the next block what is asked of it, by what is true. The others do it when they feel
like it, rightly or not, and much that nobody has asked for (`people.mischief`). Disputes between two who answer end as
the game would end them (`people.court`); who does not answer has a clock.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from random import Random
from typing import Any

from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.crypto import public_key
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, jackpot, proofs, system, tasks, workers
from solvent.runtime.pallets.workers.consent import ANY_STAKE
from solvent.runtime.trees import hash_tagged
from tests.runtime.market.market import BOND, PEOPLE, SHORT, SPEC, SUBMITTER, TOKEN, WHISTLEBLOWERS, bits, checked
from tests.runtime.market.market import SOLVERS as ALL_SOLVERS
from tests.runtime.market.market import VERIFIERS as ALL_VERIFIERS
from tests.runtime.market.tolerant import TOLERANT, init_program, training_program
from tests.runtime.pallets.private_market import keys_for
from tests.runtime.pallets.tasks.continued import identity_init
from tests.support.chain import CountedChain, account

SOLVERS, VERIFIERS, WATCHMAN = ALL_SOLVERS[:5], ALL_VERIFIERS, WHISTLEBLOWERS[0]
HOLDERS = [f"//Holder{number}" for number in range(6)]
HONEST = {*SOLVERS[:2], *VERIFIERS[:3], *HOLDERS[:5], WATCHMAN}
OTHERS = [suri for suri in PEOPLE if suri not in HONEST and suri != SUBMITTER]
NAMES = {account(suri): suri for suri in (*PEOPLE, *HOLDERS, "//Alice")}
READERS = [suri for suri in PEOPLE if suri != WHISTLEBLOWERS[1]]
"""Who can read the tasks that are not for everybody."""
SECRET = b"s" * 32
"""What these seal demanded states with."""
SALT = bytes(range(32))
FALSE = b"f" * 32
LAG = 5
"""The most blocks by which finality is behind."""

MARKET = SHORT | {
    "minimum_training_blocks": 3,
    "acceptance_blocks": 16,
    "audit_acceptance_blocks": 16,
    "verdict_blocks": 40,
    "dispute_opening_blocks": 16,
    "accusation_blocks": 8,
    "challenge_blocks": 10,
    "profile_blocks": 10,
    "reveal_blocks": 24,
    "pool_blocks": 60,
    "verifier_search_blocks": 12,
    "forced_rarity": 3,
    "largest_audits": 1,
}
BLOBS = {"receipts": 3, "placement_blocks": 16, "answer_blocks": 16}
"""Of every other crowd. In the others' network the validator holds demanded states."""
PROGRAMS = {"program": checked(training_program()).root, "init_program": checked(init_program()).root}

Act = tuple[str, Record]


def heights(seed: int) -> list[int]:
    """The last final block for each height of a chain: it lags, stands still, and goes on with leaps."""
    dice, final = Random(seed), [0]
    while len(final) < 5_000:
        final.append(min(len(final), max(final[-1] + dice.choice((0, 0, 0, 1, 1, 3)), len(final) - LAG)))
    return final


class Crowd(CountedChain):
    """Mutable, as every chain. Everything that happens follows from the ``seed``."""

    __test__ = False

    def __init__(self, seed: int) -> None:
        self.seed, self.dice, self.issuance, self.is_watched = seed, Random(seed), 0, True
        self.seen: set[str] = set()
        """Names of all events so far."""
        self.hidden: dict[bytes, partial[Record]] = {}
        """Commitment -> what opens it, but for its number."""
        figures = {"market": MARKET, "disputes": {"clock_blocks": 30, "reveal_blocks": 12}}
        figures |= {"blobs": BLOBS} if seed % 2 else {}
        super().__init__(balances=dict.fromkeys((*PEOPLE, *HOLDERS), 100_000 * TOKEN), parameters=figures)
        self.author(*[(suri, workers.Register("solver", BOND, 400_000, 8)) for suri in SOLVERS])
        self.author(*[(suri, workers.Register("verifier", BOND, 400_000, 8)) for suri in VERIFIERS])
        self.author(*[(suri, workers.Declare("solver", system.RULES_VERSION)) for suri in SOLVERS])
        self.author(*[(suri, workers.Declare("verifier", system.RULES_VERSION)) for suri in VERIFIERS])
        for role, names in (("solver", SOLVERS), ("verifier", VERIFIERS)):
            # Or nobody is drawn for private tasks, or for tolerant ones.
            self.author(*[(suri, workers.SetTerms(role, ANY_STAKE, True)) for suri in names])
            self.author(*[(suri, workers.TakeTolerant(role, True)) for suri in names])
        self.author(*[(suri, blobs.RegisterHolder(10_000 * TOKEN)) for suri in HOLDERS])

    def finish_block(self, ctx: Context, author: str = "//Alice") -> Any:
        receipts = super().finish_block(ctx, author)
        events = self.events()
        self.seen |= {type(event).__name__ for event in events}
        for event in events if self.is_watched else ():
            self.require_fair_outcome(event)
        return receipts

    def seeded_random(self, *what: object) -> Random:
        """Dice that fall the same way whenever they are thrown about this."""
        return Random(repr((self.seed, *what)))

    def will_act(self, suri: str) -> bool:
        """Whether somebody does now what is asked of it."""
        return suri in HONEST or self.dice.random() < 0.5

    # --- what is true

    def wrong(self, name: bytes) -> frozenset[int]:
        """The segments that end elsewhere than the solver of a task says."""
        task = tasks.require_task(self.state, name)
        fate = self.seeded_random("wrong", name, task.attempt)
        if NAMES[task.solver] in HONEST or fate.random() < 0.3:
            return frozenset()
        segments = range(tasks.first_segment(task.spec), tasks.segment_count(task.spec))
        return frozenset(segment for segment in segments if fate.random() < 0.3)

    def misstated(self, name: bytes) -> frozenset[int]:
        """The segments that moved the state of a tolerant task by another way than its solver says."""
        task = tasks.require_task(self.state, name)
        fate = self.seeded_random("misstated", name, task.attempt)
        if task.spec.mode == tasks.EXACT or NAMES[task.solver] in HONEST or fate.random() < 0.6:
            return frozenset()
        return frozenset({1 + fate.randrange(tasks.segment_count(task.spec) - 1)})

    def is_lost(self, name: bytes) -> bool:
        """Whether the solver of a task never comes back from its training."""
        task = tasks.require_task(self.state, name)
        return NAMES[task.solver] not in HONEST and self.seeded_random("lost", name, task.attempt).random() < 0.1

    def withholds(self, name: bytes) -> bool:
        """Whether the solver of a task answers no demand for a state."""
        task = tasks.require_task(self.state, name)
        return NAMES[task.solver] not in HONEST and self.seeded_random("withholds", name, task.attempt).random() < 0.5

    def is_lazy(self, name: bytes, verifier: bytes) -> bool:
        """Whether a verifier has made up its witness."""
        attempt = tasks.require_task(self.state, name).attempt
        return NAMES[verifier] not in HONEST and self.seeded_random("lazy", name, attempt, verifier).random() < 0.4

    def tensors(self, name: bytes) -> list[bytes]:
        """The root of the only tensor of each state that a solver registers. Now and then the state stands still."""
        task = tasks.require_task(self.state, name)
        fate = self.seeded_random("tensors", name, task.attempt)
        first = self.tensors(task.spec.base)[-1] if task.spec.base else fate.randbytes(32)
        roots = [first, *(fate.randbytes(32) for _ in range(tasks.segment_count(task.spec) - 1))]
        if NAMES[task.solver] not in HONEST and fate.random() < 0.2:
            roots[3] = roots[2]
        return roots

    def witness(self, name: bytes, verifier: bytes, audit: proofs.Audit, as_it_is: bool) -> tuple[bytes, ...]:
        """The roots behind the true witness of an audit, or behind what its verifier stands by."""
        kind = "true" if as_it_is or not self.is_lazy(name, verifier) else "made up"
        count = len(proofs.witnessed_steps(tasks.require_task(self.state, name).spec, audit.segments))
        return tuple(hash_tagged(b"test:root", f"{kind} {number}".encode()) for number in range(count))

    # --- what must never happen

    def require_fair_outcome(self, event: Any) -> None:
        """Nobody honest loses a dispute, a bond or a stake, and no false proof settles that somebody could refute."""
        kind = type(event).__name__
        if kind == "Slashed" and hasattr(event, "job"):
            assert NAMES[event.account] not in HONEST, event
        if kind == "DisputeDecided":
            loser = event.challenger if event.winner == "defender" else event.defender
            assert NAMES[loser] not in HONEST, event
        if kind == "CommitmentEnded" and event.how == "forfeited":
            assert NAMES[event.challenger] not in HONEST, event
        if kind == "WitnessForfeited":
            assert NAMES[event.account] not in HONEST, event
        if kind == "ProfileStood":
            assert event.fit, "the watchman has refuted it"
        if kind == "Settled":
            self.require_true_claims(event.task)

    def require_true_claims(self, name: bytes) -> None:
        """A task has settled: nothing that its solver says exactly is false, and no audit that was paid."""
        task, board = tasks.require_task(self.state, name), proofs.AUDITS.get(self.state, name)
        assert board is not None
        wrong = self.wrong(name)
        assert not self.misstated(name)
        if task.spec.mode == tasks.EXACT:
            assert not wrong
        for audit in board.audits:
            if audit.status == "passed":
                assert not wrong.intersection(audit.segments)
                assert not self.is_lazy(name, audit.verifier)

    # --- what everybody needs to do something

    def board(self, name: bytes) -> proofs.Board | None:
        """The board of a proof that is at stake."""
        found: proofs.Board | None = proofs.AUDITS.get(self.state, name)
        task = tasks.require_task(self.state, name)
        return found if found is not None and task.status in proofs.LIVE_STATUSES else None

    def submission(self) -> Act:
        """A new task of any kind, for everybody or not; one that continues another where there is a settled one."""
        number, dice = self.number, self.dice
        settled = [name for name, task in tasks.TASKS.items(self.state) if task.status == "settled"]
        default = TOLERANT if dice.random() < 0.5 else replace(SPEC, **PROGRAMS)
        drawn = {"audits": dice.randint(1, 4), "verifiers": dice.randint(1, 2), "training_blocks": 20}
        spec, init, start = replace(default, salt=number.to_bytes(32, "big"), **drawn), encode(init_program()), ()
        if settled and dice.random() < 0.7:
            base = dice.choice(settled)
            root = tasks.require_task(self.state, base).final_root
            takes = identity_init(training_program())
            init, named = (encode(takes), checked(takes).root) if number % 2 else (b"", b"")
            spec, start = replace(spec, init_program=named, base=base, start=root), (self.tensors(base)[-1],)
        submission = tasks.Submit(encode(spec), encode(training_program()), init, start)
        if self.seeded_random("readers", number).random() < 0.6:
            return SUBMITTER, submission
        counted = tasks.SubmitCounted(submission, tasks.count_distinct(submission, workers.parameters(self.state)))
        return SUBMITTER, tasks.SubmitFor(counted, "", keys_for(*READERS), (), public_key(SECRET))

    def registration(self, name: bytes) -> proofs.RegisterProof:
        """What the solver of a task says of it."""
        program, spec = checked(training_program()), tasks.require_task(self.state, name).spec
        roots = tuple(tasks.state_root_of(program, (root,)) for root in self.tensors(name))
        moved = (bits(1.0),) * (len(roots) - 1) if spec.mode == tasks.TOLERANT else ()
        return proofs.RegisterProof(name, roots, moved, bytes(32))

    def round(self, name: bytes, board: proofs.Board, place: int) -> jackpot.Round | None:
        """What is open about the witness of an audit."""
        found: jackpot.Round | None = jackpot.ROUNDS.get(self.state, jackpot.RoundKey(name, board.attempt, place))
        return found

    def live(self) -> Iterator[tuple[bytes, tasks.Task]]:
        """Tasks that are not over."""
        for name, task in tasks.TASKS.items(self.state):
            if task.status not in tasks.OVER:
                yield name, task
