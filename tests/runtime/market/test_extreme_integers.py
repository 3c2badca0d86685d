"""Extreme integers in valid calls: each is refused with a typed error, or handled.

Handled means that no call or hook meets a bug, every stored key, value and event decodes, and the invariants hold.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any

import pytest

from solvent.bench.market.harness.chain import MemoryChain
from solvent.bench.market.harness.rules import Rules, build_call
from solvent.runtime import registry
from solvent.runtime.block import Call
from solvent.runtime.codec import Record, decode, encode, replace
from solvent.runtime.crypto import public_key
from solvent.runtime.pallets import (
    balances,
    blobs,
    council,
    democracy,
    payments,
    proxy,
    system,
    tasks,
    utility,
    workers,
)
from solvent.runtime.state import PREFIX_BYTES, Map, State
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.program import Program
from tests.runtime.market import referee
from tests.runtime.market.actors import due_calls, random_call
from tests.runtime.market.crowd import PROGRAMS, READERS, SECRET, SOLVERS, VERIFIERS, Act, Crowd
from tests.runtime.market.market import SPEC, SUBMITTER, TOKEN
from tests.runtime.market.tolerant import TOLERANT, init_program, training_program
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, GovernanceChain
from tests.runtime.pallets.private_market import keys_for
from tests.support.chain import TestChain, account

LARGEST = 2**63 - 1
BOUNDARIES = (-(2**63), -1, 0, 1, 2**31, 2**40, 2**62, LARGEST, 2**64 - 1)
Change = Callable[[int, int], int]
"""(position, value) of an integer -> its new value."""


def rewrite(call: Record, change: Change) -> Record:
    """Return a call with its integers changed, also those in encoded specs, programs and inner calls."""
    positions = iter(range(2**31))

    def visit(value: Any) -> Any:
        if type(value) is int:
            return change(next(positions), value)
        if isinstance(value, tuple):
            return tuple(map(visit, value))
        if isinstance(value, Call):
            kind = registry.BY_NAME[value.pallet].calls[value.name].arguments
            return replace(value, arguments=encode(visit(decode(value.arguments, kind))))
        if isinstance(value, tasks.Submit):
            spec, given = visit(decode(value.spec, tasks.TaskSpec)), ("program", "init_program")
            programs = {name: encode(visit(decode(data, Program))) for name in given if (data := getattr(value, name))}
            roots = {name: hash_tagged(b"solvent:program", data) for name, data in programs.items()}
            return replace(value, spec=encode(replace(spec, **roots)), **programs)
        if isinstance(value, Record):
            return replace(value, **{name: visit(getattr(value, name)) for name in value.__struct_fields__})
        return value

    return visit(call)  # type: ignore[no-any-return]


def list_integers(call: Record) -> list[int]:
    found = list[int]()
    rewrite(call, lambda _, value: found.append(value) or value)  # type: ignore[func-returns-value]
    return found


def with_value(call: Record, places: tuple[int, ...], new: int) -> Record:
    return rewrite(call, lambda position, value: new if position in places else value)


class Fork(Crowd):
    """A chain continued without signatures and state tree, with the people of a `Crowd`. Mutable."""

    def __init__(self, chain: TestChain) -> None:
        self.seed, self.dice, self.hidden = 1, Random(1), {}
        self.chain = MemoryChain(Rules(system.RULES_VERSION), State(chain.backend))
        everything = self.chain.state
        for key, value in chain.backend.entries.items():
            everything.put(key, value)
        self.chain.commit(everything)
        self.chain.number = chain.number
        items = (item for pallet in registry.PALLETS for item in pallet.storage.values())
        self.storage = {item.prefix if isinstance(item, Map) else item.key: item for item in items}

    @property
    def state(self) -> State:
        return self.chain.state

    @property
    def number(self) -> int:
        return self.chain.number

    def tensors(self, name: bytes) -> list[bytes]:
        spec = tasks.require_task(self.state, name).spec
        first = self.tensors(spec.base)[-1] if spec.base else name
        return [first, *(number.to_bytes(32, "big") for number in range(1, tasks.segment_count(spec)))]

    def fork(self) -> Fork:
        other = copy.copy(self)
        other.chain, other.hidden, other.dice = self.chain.fork(), dict(self.hidden), Random(self.dice.random())
        return other

    def enrich(self, who: str, most: int = LARGEST) -> None:
        """Give an account ``most`` units, or all that can still exist."""
        state = self.state
        found, issued = balances.account(state, account(who)), balances.ISSUANCE.get(state)
        added = min(most, LARGEST - issued)
        balances.ACCOUNTS.put(state, account(who), replace(found, free=found.free + added))
        balances.ISSUANCE.put(state, issued + added)
        self.chain.commit(state)

    def step(self, *acts: Act) -> bool:
        """Make a block, check what it wrote, and return whether all its calls succeeded."""
        sent = self.chain.step(acts)
        for defect in self.chain.defects:
            raise defect.error
        self.chain.events()
        for key in self.chain.changed:
            if (data := self.chain.backend.get(key)) is not None:
                item = self.storage[key[:PREFIX_BYTES]]
                item.decode_value(data)
                if isinstance(item, Map):
                    item.decode_key(key)
        self.chain.changed.clear()
        return all(one.ok for one in sent)

    def go_on(self, people: Callable[[Fork], list[Act]], active: int) -> None:
        """Let people act for so many blocks, and then let the deadlines pass."""
        for number in range(active + 16):
            acts = people(self) if number < active else []
            if not acts:
                self.chain.jump(200 if number >= active else 2)
            self.step(*acts)
            if number % 32 == 0:
                self.chain.rules.check(self.state)
        self.chain.rules.check(self.state)


def find_largest(is_accepted: Callable[[int], bool], low: int) -> int:
    """Return the largest accepted value from ``low`` on, to about a thousandth."""
    high = LARGEST
    while high - low > max(low >> 10, 1):
        middle = 1 << (low.bit_length() + high.bit_length()) // 2
        middle = middle if low < middle < high and high > 4 * low else (low + high) // 2
        low, high = (middle, high) if is_accepted(middle) else (low, middle)
    return low


def list_extremes(start: Fork, who: str, call: Record) -> list[Record]:
    """Return accepted variants of a valid call: with one extreme integer, with all that are equal, and with several."""
    dice, integers = Random(1), list_integers(call)
    equal = [tuple(place for place, other in enumerate(integers) if other == one) for one in integers]
    groups = list(dict.fromkeys([*((place,) for place in range(len(integers))), *equal]))

    def is_accepted(base: Record, places: tuple[int, ...], value: int) -> bool:
        changed = with_value(base, places, value)
        try:
            with start.chain.undone():
                return start.chain.send(who, changed).ok
        except Exception as error:
            error.add_note(f"{who} sent {changed}")
            raise

    def extremes(base: Record, places: tuple[int, ...]) -> list[int]:
        accepts = partial(is_accepted, base, places)
        found, low = [one for one in BOUNDARIES if accepts(one)], list_integers(base)[places[0]]
        if LARGEST not in found and 0 <= low < 2**62 and (accepts(low + 1) or accepts(2 * low + 2)):
            found.append(find_largest(accepts, max([low, *found])))
        return [one for one in found if one != low]

    start = start.fork()
    with start.chain.block():
        options = {places: found for places in groups if (found := extremes(call, places))}
        variants = [with_value(call, places, one) for places, found in options.items() for one in found]
        for _ in range(len(options) if len(options) > 1 else 0):
            changed = call
            for places in dice.sample(list(options), dice.randint(2, min(len(options), 8))):
                if found := extremes(changed, places):
                    changed = with_value(changed, places, max(found) if dice.random() < 0.8 else dice.choice(found))
            variants.append(changed)
    for defect in start.chain.defects:
        raise defect.error
    return list(dict.fromkeys(variants))


def probe(chain: Fork, act: Act, people: Callable[[Fork], list[Act]], blocks: int, most: int = 3) -> int:
    """Go on from the ``most`` largest accepted variants of a valid call, and return how many were accepted."""
    (who, call), start, dice = act, chain.fork(), Random(2)
    start.enrich(who)
    assert start.fork().step(act), start.chain.dry_run(*act)
    variants = list_extremes(start, who, call)
    variants.sort(key=lambda one: -sum(number.bit_length() for number in list_integers(one)))
    for changed in variants[:most]:
        one = start.fork()
        try:
            one.step((who, changed))
            one.go_on(people, dice.choice((blocks, dice.randrange(blocks + 1))))
        except Exception as error:
            error.add_note(f"after {who} sent {type(changed).__name__} with {list_integers(changed)}")
            raise
    return len(variants)


@pytest.fixture(autouse=True, scope="module")
def _referee() -> Iterator[None]:
    with referee.registered():
        yield


# --- the market


def workers_act(crowd: Fork) -> list[Act]:
    return list(due_calls(crowd))


def rich_market(has_holders: bool) -> Fork:
    """Return a market whose workers have huge bonds and agree to everything, at any price."""
    crowd = Fork(Crowd(int(has_holders)))
    for role, names in (("solver", SOLVERS), ("verifier", VERIFIERS)):
        for who in names:
            crowd.enrich(who, 2**59)
            terms = workers.SetTerms(role, LARGEST, True, LARGEST, LARGEST)
            assert crowd.step((who, workers.BondMore(role, 3 * 2**57)), (who, terms), (who, workers.SetAsk(role, 1, 8)))
    return crowd


def submission(kind: str) -> Record:
    """Return a task whose samples have a field that no program reads."""
    spec = TOLERANT if kind == "tolerant" else replace(SPEC, **PROGRAMS)
    data = replace(spec.data, fields=(*spec.data.fields, replace(spec.data.fields[0], name="unused", shape=(7, 7))))
    spec = replace(spec, data=data, steps=900, scalar_rows=900, checkpoint_interval=900, audits=1, training_blocks=20)
    spec = replace(spec, price_limit=1) if kind == "fast" else replace(spec, checkpoint_interval=300, audits=2)
    plain = tasks.Submit(encode(spec), encode(training_program()), encode(init_program()), ())
    counted = tasks.SubmitCounted(plain, 200)
    private = tasks.SubmitFor(counted, "", keys_for(*READERS), (blobs.Item(SECRET, 11),) * 2, public_key(SECRET))
    return {
        "private": private,
        "tolerant": tasks.SubmitWithOptions(counted, tasks.Options(minimum_speed=2**62)),
        "full": tasks.SubmitWithOptions(counted, tasks.Options(full_audit=True)),
        "fast": tasks.SubmitWithOptions(counted, tasks.Options(minimum_speed=2**62, recompute=True)),
    }[kind]


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["full-True-2"])
@pytest.mark.parametrize(
    ("kind", "has_holders", "most"),
    [("full", True, 2), ("private", False, 10), ("tolerant", False, 10), ("full", True, 10), ("fast", False, 10)],
)
def test_an_extreme_task_is_refused_or_handled(kind: str, has_holders: bool, most: int) -> None:
    assert probe(rich_market(has_holders), (SUBMITTER, submission(kind)), workers_act, 70, most) > 20


@pytest.mark.extended
@pytest.mark.thorough
def test_extreme_calls_about_running_tasks_are_refused_or_handled() -> None:
    crowd, seen = rich_market(has_holders=True), set[type]()
    for _ in range(150):
        acts = [*due_calls(crowd), random_call(crowd)]
        training = [(name, task) for name, task in crowd.live() if task.status == "training"]
        beats = [(who, tasks.Heartbeat(name, 1, 2)) for name, _ in training for who in SOLVERS]
        for who, call in (*acts, *beats):
            is_new = type(call) not in seen and not isinstance(call, referee.Decide | tasks.Submit | tasks.SubmitFor)
            if is_new and list_integers(call) and crowd.chain.dry_run(who, call) is None:
                seen.add(type(call))
                probe(crowd, (who, call), workers_act, 10)
        crowd.step(*acts)
    assert len(seen) >= 8


@pytest.mark.extended
def test_extreme_offers_of_workers_are_refused_or_handled() -> None:
    crowd = rich_market(has_holders=True)

    def people(fork: Fork) -> list[Act]:
        return workers_act(fork) if any(tasks.TASKS.keys(fork.state)) else [(SUBMITTER, submission("full"))]

    acts: list[Act] = [(READERS[-1], blobs.RegisterHolder(1000 * TOKEN))]
    for role, who in (("solver", SOLVERS[0]), ("verifier", VERIFIERS[0])):
        acts += [(READERS[-1], workers.Register(role, 100 * TOKEN, 5, 8)), (who, workers.SetAsk(role, 5, 8))]
        acts += [(who, workers.SetTerms(role, 5, True, 6, 7)), (who, workers.SetLimits(role, 5, 6))]
        acts += [(who, workers.Declare(role, 4)), (who, workers.BondMore(role, 5)), (who, workers.Unbond(role, 5))]
    for act in acts:
        assert probe(crowd, act, people, 30, most=1)


# --- accounts and governance

PAY = payments.Pay(account("//Eve"), (payments.Part(TOKEN, 2), payments.Part(TOKEN, 3)), "work")
DECISIONS = (LOWER_FEE, PAY, democracy.ScheduleRules(system.REHEARSAL, 30), democracy.CancelReferendum(0))
TRANSFER = balances.Transfer(account("//Eve"), TOKEN)


def voters_act(governance_chain: Fork) -> list[Act]:
    """Approve everything."""
    state = governance_chain.state
    calls: list[Record] = [democracy.Vote(number, True, 6, 100 * TOKEN) for number in democracy.RUNNING.get(state)]
    calls += [council.Speak(number, True) for number in council.MOTIONS.keys(state)]
    calls += [council.Move(council.ApprovePayment(number)) for number in payments.WAITING.get(state)]
    return [(who, call) for call in calls for who in ("//Alice", "//Bob")]


@pytest.mark.extended
@pytest.mark.thorough
def test_extreme_amounts_and_proposals_are_refused_or_handled() -> None:
    seated = GovernanceChain()
    seated.seat("//Alice", "//Bob")
    seated.put_to_vote(PAY)
    seated.submit("//Dave", proxy.AddProxy(account("//Charlie"), "worker", LARGEST))
    governance_chain, register = Fork(seated), workers.Register("solver", 100 * TOKEN, 5, 8)
    governance_chain.enrich("//Dave", 2**62)
    calls = [
        TRANSFER,
        balances.TransferKeepAlive(account("//Eve"), TOKEN),
        utility.BatchAll((build_call(TRANSFER), build_call(register))),
        proxy.AddProxy(account("//Eve"), "submitter", TOKEN),
        proxy.Proxied(account("//Dave"), build_call(register)),
        payments.Ask(PAY),
        democracy.Vote(0, True, 1, TOKEN),
        democracy.Delegate(account("//Alice"), 1, TOKEN),
        council.Elect((account("//Alice"),), 10 * TOKEN),
        *(democracy.Propose(decision, seated.figures.proposal_deposit) for decision in DECISIONS),
    ]
    acts = [("//Charlie", call) for call in calls]
    for act in (*acts, *(("//Alice", council.Move(council.PutToVote(one, False))) for one in DECISIONS)):
        probe(governance_chain, act, voters_act, 24)
