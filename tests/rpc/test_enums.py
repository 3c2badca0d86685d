"""Code that repeats the runtime's enums covers all their members: statuses, phases, kinds of claims and roles.

The enums are found by looking through the runtime, so that none is forgotten: a new one fails here until it is in the
answers, in the explorer's `lib/labels.js` and, where records hold its members, in `enum_uses`.
"""

from __future__ import annotations

import importlib
import json
import pkgutil
import re
from collections.abc import Callable, Iterator
from enum import StrEnum
from typing import Any, get_args, get_type_hints, is_typeddict

import pytest

from solvent import runtime
from solvent.rpc import answers
from solvent.rpc.answers.basic_types import Word
from solvent.rpc.index.earnings import WORKER_ROLES
from solvent.rpc.index.rows import STATUS_AFTER, named_fields
from solvent.rpc.transport.page import FOLDER
from solvent.rpc.views.disputes.claims import READERS
from solvent.rpc.views.disputes.money import PUNISHED
from solvent.rpc.views.timeline import word_of
from solvent.runtime import registry
from solvent.runtime.codec import Record, decode, encode, replace
from solvent.runtime.pallets import blobs, democracy, disputes, profiles, proofs, tasks, workers
from solvent.runtime.pallets.disputes import ClaimKind, DisputeStatus
from solvent.runtime.pallets.tasks import PaymentRole, TaskStatus
from solvent.runtime.pallets.tasks.storage import LIVE
from solvent.runtime.state import Map, State
from tests.rpc.market_chains import DisputedTaskChain, HolderAndJackpotChain
from tests.rpc.schemas import document
from tests.rpc.view import View, ask
from tests.support.chain import account

Set = Callable[[State, str], None]
"""Puts a word where a record of the chain holds it."""


def modules_of(package: Any) -> Iterator[Any]:
    """All but sealed ones, whose words are today's."""
    for found in pkgutil.iter_modules(package.__path__, package.__name__ + "."):
        module = importlib.import_module(found.name)
        yield module
        if found.ispkg and not found.name.endswith(".releases"):
            yield from modules_of(module)


ENUMS = {
    value: module
    for module in modules_of(runtime)
    for value in vars(module).values()
    if isinstance(value, type) and issubclass(value, StrEnum) and value.__module__ == module.__name__
}
"""Enum -> the module that defines it."""
each_enum = pytest.mark.parametrize("enum", ENUMS, ids=lambda enum: enum.__name__)


# --- a member is the string that it stands for


class Held(Record):
    word: str
    words: tuple[str, ...]


@each_enum
def test_a_member_is_stored_shown_compared_and_looked_up_like_its_string(enum: type[StrEnum]) -> None:
    for member in enum:
        plain = member.value
        assert type(plain) is str
        assert member == plain
        assert {member: 1} == {plain: 1}
        assert {plain: 1}[member] == 1
        assert f"{member} {member:>20} {member!s}" == f"{plain} {plain:>20} {plain}"
        assert json.dumps({member: [member]}) == json.dumps({plain: [plain]})
        assert encode(member) == encode(plain)
        assert encode(Held(member, (member,))) == encode(Held(plain, (plain,)))
        assert Held(member, (member,)) == Held(plain, (plain,))
        assert type(decode(encode(Held(member, ())), Held).word) is str


@each_enum
def test_the_constants_beside_an_enum_are_its_members_as_strings(enum: type[StrEnum]) -> None:
    """Released programs import them; `click` and others would take a member of an enum for something else."""
    for name, member in enum.__members__.items():
        beside = vars(ENUMS[enum]).get(name, member.value)
        assert (type(beside), beside) == (str, member.value)


# --- answers


def marks_of(kind: Any) -> Iterator[Word]:
    """The marks within a type."""
    yield from (mark for mark in getattr(kind, "__metadata__", ()) if isinstance(mark, Word))
    for part in get_args(kind):
        yield from marks_of(part)


MARKS = [
    (shape.__name__.removesuffix("Json"), field, mark)
    for module in modules_of(answers)
    for shape in vars(module).values()
    if is_typeddict(shape) and not shape.__name__.startswith("_")
    for field, kind in get_type_hints(shape, include_extras=True).items()
    for mark in marks_of(kind)
]
"""(shape, field, mark) of every answer that has a word of the runtime."""


@each_enum
def test_answers_have_a_field_for_each_enum_and_the_documents_list_its_members(enum: type[StrEnum]) -> None:
    shapes = document()["components"]["schemas"]
    described = [
        json.dumps(shapes[shape]["properties"][field])
        for shape, field, mark in MARKS
        if mark.kind is enum and shape in shapes
    ]
    assert described, f"no answer is marked with Word({enum.__name__}): see solvent/rpc/answers"
    for text in described:
        assert set(enum) <= set(re.findall(r"\w+", text))


# --- views: a record with each word, shown by the methods that show such records


def in_record(storage: Map[Any, Any], key: Any, change: Callable[[Any, str], Any]) -> Set:
    return lambda state, word: storage.put(state, key, change(storage.get(state, key), word))


def enum_uses(
    disputed_chain: DisputedTaskChain, holder_chain: HolderAndJackpotChain
) -> dict[type[StrEnum], tuple[View, Set, list[tuple[Any, ...]]]]:
    """Enum of a pallet -> a chain, what puts a word into a record of it, and calls that must show the word."""
    name, task, verifier = disputed_chain.name, ("tasks_get", disputed_chain.task), account("//Verifier1")
    placement = "0x" + holder_chain.first.hex()
    listed = ("disputes_list",)

    def in_task(change: Callable[[Any, str], Any]) -> Set:
        return in_record(tasks.TASKS, name, change)

    def in_dispute(field: str) -> Set:
        return in_record(disputes.DISPUTES, 0, lambda one, word: replace(one, **{field: word}))

    def in_audit(board: Any, word: str) -> Any:
        return replace(board, audits=(replace(board.audits[0], status=word), *board.audits[1:]))

    def in_profile(state: State, word: str) -> None:
        profiles.LATEST.put(state, name, verifier)
        profiles.PROFILES.put(state, profiles.ProfileKey(name, verifier), profiles.Profile(word, 0, b"", 0, 0, 0))

    def in_payment(one: Any, word: str) -> Any:
        return replace(one, payments=(replace(one.payments[0], role=word),))

    def in_placement(state: State, word: str) -> None:
        seats, empty = (), account("//Submitter")
        blobs.PLACEMENTS.put(state, holder_chain.first, blobs.Placement(empty, word, 1, 0, 0, seats, 0, 0, 0))

    def in_pool(state: State, word: str) -> None:
        pool = tasks.Pool(1, 1, 2, 2, (tasks.Exclusion(word, 1, 1),))
        proofs.POOLS.put(state, name, proofs.DrawnPool(1, pool, 0, False))

    def in_model(state: State, word: str) -> None:
        tasks.MODELS.put(state, name, tasks.Model(1, 1, ()))
        tasks.KEPT_MODELS.put(state, name, tasks.KeptModel(bytes(32), word, 0, ()))

    def in_referendum(state: State, word: str) -> None:
        vote = democracy.Referendum(
            decision=democracy.CancelReferendum(7),
            threshold=democracy.MAJORITY,
            origin="public",
            status=word,
            begun=0,
            end=0,
            delay=0,
            period=0,
            ayes=(0,) * democracy.CONVICTIONS,
            nays=(0,) * democracy.CONVICTIONS,
            electorate=0,
        )
        democracy.REFERENDA.put(state, 0, vote)
        democracy.REFERENDUM_COUNT.put(state, 1)

    return {
        democracy.ReferendumStatus: (
            disputed_chain.view,
            in_referendum,
            [("governance_referenda",), ("governance_referendum", 0)],
        ),
        tasks.TaskStatus: (disputed_chain.view, in_task(lambda one, word: replace(one, status=word)), [task]),
        tasks.Mode: (
            disputed_chain.view,
            in_task(lambda one, word: replace(one, spec=replace(one.spec, mode=word))),
            [task],
        ),
        tasks.PaymentRole: (disputed_chain.view, in_task(in_payment), [task]),
        tasks.ModelStatus: (disputed_chain.view, in_model, [task]),
        tasks.Reason: (disputed_chain.view, in_pool, [task]),
        profiles.ProfileStatus: (disputed_chain.view, in_profile, [task]),
        proofs.AuditStatus: (
            disputed_chain.view,
            in_record(proofs.AUDITS, name, in_audit),
            [task, ("proofs_get", disputed_chain.task)],
        ),
        proofs.BoardPhase: (
            disputed_chain.view,
            in_record(proofs.AUDITS, name, lambda board, word: replace(board, phase=word)),
            [task, ("proofs_get", disputed_chain.task)],
        ),
        disputes.ClaimKind: (disputed_chain.view, in_dispute("kind"), [task, listed]),
        disputes.DisputeStatus: (disputed_chain.view, in_dispute("status"), [task, listed, ("disputes_get", 0)]),
        blobs.PlacementStatus: (
            holder_chain.view,
            in_placement,
            [("blobs_placements",), ("blobs_placement", placement)],
        ),
        workers.Role: (
            disputed_chain.view,
            in_record(workers.WORKERS, (verifier, workers.VERIFIER), lambda one, word: replace(one, role=word)),
            [("workers_list",), ("workers_get", "0x" + verifier.hex())],
        ),
    }


@pytest.mark.extended
@pytest.mark.parametrize(
    "enum", [enum for enum in ENUMS if ".pallets." in enum.__module__], ids=lambda enum: enum.__name__
)
def test_a_record_with_any_enum_value_is_shown_even_one_of_a_later_release(
    enum: type[StrEnum],
    disputed_chain: DisputedTaskChain,
    holder_chain: HolderAndJackpotChain,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    found = enum_uses(disputed_chain, holder_chain).get(enum)
    assert found is not None, f"say in `enum_uses` which record holds a {enum.__name__}, and which methods show it"
    view, put, calls = found
    present, is_closed = view.ledger.state, any(mark.closed for _, _, mark in MARKS if mark.kind is enum)
    for word in (*enum, *(() if is_closed else ("unheard_of",))):
        state = present()
        put(state, str(word))
        monkeypatch.setattr(view.ledger, "state", lambda state=state: state)
        for method, *params in calls:
            assert f'"{word}"' in json.dumps(ask(view, method, *params)["result"]), (method, word)


def test_the_claim_and_the_money_of_every_kind_of_dispute_can_be_read() -> None:
    assert set(READERS) == set(PUNISHED) == set(ClaimKind)


# --- the index


def test_the_index_counts_tasks_and_disputes_in_every_status_and_knows_who_is_paid_for_work(
    disputed_chain: DisputedTaskChain,
) -> None:
    counted = disputed_chain.result("explorer_statistics")
    assert set(counted["tasks"]) == {"total", *TaskStatus}
    assert set(counted["disputes"]) == {"total", *DisputeStatus}
    assert {*LIVE, *tasks.OVER} == set(TaskStatus)
    reached = {*STATUS_AFTER.values(), *proofs.LIVE_STATUSES}
    assert reached == set(TaskStatus), "an event leads to each status: its own, or StatusChanged"
    unearned = {PaymentRole.TREASURY, PaymentRole.JACKPOT, PaymentRole.LISTING, PaymentRole.REFUND}
    assert {*WORKER_ROLES, PaymentRole.STORAGE, *unearned} == set(PaymentRole)


# --- the explorer


def table_of(name: str) -> set[str]:
    """The keys of a table in the explorer's `lib/labels.js`."""
    text = re.sub(r'"[^"\n]*"', '""', (FOLDER / "lib/labels.js").read_text("utf-8"))
    found = re.search(rf"^export const {name} = (\{{.*?\}});$", text, re.MULTILINE | re.DOTALL)
    assert found, f"labels.js has no table {name}"
    inner = found[1][1:-1]
    while "{" in inner:
        inner = re.sub(r"\{[^{}]*\}", "", inner)
    return set(re.findall(r"(\w+):", inner))


@each_enum
def test_the_explorer_has_a_label_for_every_member(enum: type[StrEnum]) -> None:
    name = "Exclusion" if enum is tasks.Reason else enum.__name__  # disputes have a `Reason` too
    table = table_of(re.sub(r"(?!^)([A-Z])", r"_\1", name).upper())
    added = {word for _, _, mark in MARKS if mark.kind is enum for word in mark.others}
    assert set(enum) <= table <= {*enum, *added}


def test_the_explorer_has_a_sentence_for_every_event_of_a_task() -> None:
    sentences = set(re.findall(r'^  "?([\w.]+)"?:', (FOLDER / "lib/event_text.js").read_text("utf-8"), re.MULTILINE))
    disputed_chain = (FOLDER / "components/timeline.js").read_text("utf-8")
    for pallet in registry.PALLETS:
        for name, kind in pallet.events.items():
            fields, word = named_fields(kind), word_of(pallet.name, name)
            if fields.task or fields.placement:
                assert word in sentences or f'"{word}"' in disputed_chain, f"{pallet.name}.{name}"
