"""Text that other users put on chain stays text in every command that shows it.

The text fields are derived from the pallets' calls and storage, so a new field is tried without a change here.
"""

from __future__ import annotations

import json
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner, Result
from msgspec import inspect

from solvent.cli.client import query
from solvent.cli.root import solvent
from solvent.client import Client, Outcome, SubmissionRefused
from solvent.node.config import development_genesis
from solvent.runtime import registry
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import council, democracy, governance, payments, system, tasks
from solvent.runtime.pallets.tasks.locations import Locate
from solvent.runtime.pallets.tasks.names import Name
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import Map
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.node import running_node

MARKUP = "[/x][red]:smile:\\"
"""For fields in which the chain allows only printable ASCII."""
HOSTILE = f"{MARKUP}\x1b[2J\x9b1m\x7f\x07\u202e\u2066\u2028\x85\r\nFORGED"
ESCAPED = MARKUP + r"\u001b[2J\u009b1m\u007f\u0007\u202e\u2066\u2028\u0085\r\nFORGED"
ALICE = derive_seed("//Alice")


def fill(kind: inspect.Type) -> list[Any]:
    """Return values of a type with `HOSTILE` in every text field, enough to cover each variant of its unions."""
    match kind:
        case inspect.Metadata():
            return fill(kind.type)
        case inspect.StrType():
            return [HOSTILE]
        case inspect.BytesType():
            return [bytes(kind.min_length or 0)]
        case inspect.IntType():
            return [kind.ge or 0]
        case inspect.BoolType():
            return [False]
        case inspect.NoneType():
            return [None]
        case inspect.EnumType():
            return [next(iter(kind.cls))]
        case inspect.LiteralType():
            return [kind.values[0]]
        case inspect.UnionType():
            return [value for variant in kind.types for value in fill(variant)]
        case inspect.VarTupleType():
            return [(item,) for item in fill(kind.item_type)]
        case inspect.TupleType():
            return combine([fill(item) for item in kind.item_types])
        case inspect.StructType():
            return [kind.cls(*values) for values in combine([fill(field.type) for field in kind.fields])]
    raise AssertionError(f"add a case for {kind}")


def combine(choices: list[list[Any]]) -> list[tuple[Any, ...]]:
    """Return the fewest tuples in which every choice of every position occurs."""
    count = max(map(len, choices), default=1)
    return [tuple(values[index % len(values)] for values in choices) for index in range(count)]


def hostile_values(annotation: Any) -> list[Any]:
    """Return the values of `fill` that contain text."""
    return [value for value in fill(inspect.type_info(annotation)) if "FORGED" in repr(value)]


def run(*arguments: str) -> Result:
    """Run a command, and check that nothing in its output can control a terminal or pass for a line of its own."""
    # Without ``color``, click would remove some escape sequences, which it does not on a terminal.
    result = CliRunner().invoke(solvent, arguments, color=True, catch_exceptions=False)
    for output in (result.stdout_bytes.decode(), result.stderr_bytes.decode()):
        controls = {letter for letter in output if unicodedata.category(letter) in ("Cc", "Cf", "Zl", "Zp")}
        assert controls <= {"\n"}, (arguments, output)
        assert not any(line.lstrip().startswith("FORGED") for line in output.split("\n")), (arguments, output)
    return result


def shows(result: Result, text: str) -> bool:
    """Return whether a command printed ``text``, which a table may have wrapped."""
    return text in "".join(result.stdout.split())


def strings_in(document: Any) -> list[str]:
    """Return the keys and string values of a JSON document."""
    if isinstance(document, dict):
        return strings_in(list(document.items()))
    if isinstance(document, list | tuple):
        return [text for item in document for text in strings_in(item)]
    return [document] if isinstance(document, str) else []


@pytest.mark.extended
def test_every_text_field_of_the_storage_is_shown_as_text(monkeypatch: pytest.MonkeyPatch) -> None:
    client = MagicMock()
    client.__enter__.return_value = client
    monkeypatch.setattr(query, "connect", lambda url: client)
    tried = set()
    for pallet in registry.PALLETS:
        for name, item in pallet.storage.items():
            kind = tuple[item.key_kind, item.value_kind] if isinstance(item, Map) else item.kind
            for value in hostile_values(kind):
                client.read.return_value = value
                client.items.return_value = [value]
                arguments = ("query", "storage", f"{pallet.name}.{name}")
                assert shows(run(*arguments), ESCAPED), arguments
                assert HOSTILE in "".join(strings_in(json.loads(run(*arguments, "--json").stdout))), arguments
                tried.add(arguments[-1])
    assert {"tasks.names", "tasks.tasks", "payments.requests", "groups.groups", "system.chain_id"} <= tried


@dataclass(frozen=True)
class Chain:
    """A running chain on which Alice has stored the worst text that each call accepts."""

    client: Client
    task: str
    blocks: list[int]

    def run(self, *arguments: str) -> Result:
        return run(*arguments, "--url", self.client.url)


@pytest.fixture(scope="module")
def chain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chain]:
    members = [to_ss58(public_key(derive_seed(name))) for name in ("//Alice", "//Bob", "//Charlie")]
    genesis = {**development_genesis(), "name": MARKUP, "council": members}
    # Without idle blocks, no proposal or motion ends while the tests run.
    with running_node(tmp_path_factory.mktemp("chain"), genesis=genesis, seal_seconds=3600.0) as (_, client):
        client.submit_and_wait(ALICE, "system", system.Remark(b""))  # governance starts with the first block
        tiny = tiny_task()
        task = tasks.compute_task_id(tiny.spec)
        payment = payments.Pay(public_key(ALICE), (payments.Part(TOKEN, 0),), HOSTILE)
        deposit = client.read(governance.FIGURES).proposal_deposit
        calls: list[tuple[str, Record]] = [
            (
                "tasks",
                tasks.Submit(encode(tiny.spec), program_bytes(tiny.program), program_bytes(tiny.init_program), ()),
            ),
            ("tasks", Name(task, MARKUP)),
            ("tasks", Locate(task, (tasks.Location(tiny.spec.data_blob, MARKUP),))),
            ("payments", payments.Ask(payment)),
            ("democracy", democracy.Propose(payment, deposit)),
            ("council", council.Move(council.PutToVote(payment, False))),
            ("council", council.Move(council.PutToVote(payment, False))),
            ("council", council.Move(council.RejectPayment(0))),
        ]
        outcomes = [client.submit_and_wait(ALICE, pallet, call) for pallet, call in calls]
        for member in ("//Bob", "//Charlie"):  # their votes turn the first motion into a referendum
            outcomes.append(client.submit_and_wait(derive_seed(member), "council", council.Speak(0, True)))
        assert [outcome.error for outcome in outcomes if not outcome.ok] == []
        outcomes += send_every_call_with_text(client)
        yield Chain(client, f"0x{task.hex()}", sorted({outcome.block_number for outcome in outcomes}))


def send_every_call_with_text(client: Client) -> list[Outcome]:
    """Most of these calls fail, but their blocks keep their arguments, and the errors that quote them."""
    sent = []
    for pallet in registry.PALLETS:
        for call in pallet.calls.values():
            for arguments in hostile_values(call.arguments):
                with suppress(SubmissionRefused):  # a batch of unknown calls reaches no block
                    sent.append(client.submit(ALICE, pallet.name, arguments))
    assert len(sent) >= 20
    return [client.wait(extrinsic) for extrinsic in sent]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("command", "stored"),
    [
        ("gov status", HOSTILE),
        ("gov show 0", HOSTILE),
        ("gov council", HOSTILE),
        ("gov treasury", HOSTILE),
        ("query storage payments.requests", HOSTILE),
        ("query storage democracy.proposals", HOSTILE),
        ("query storage democracy.referenda", HOSTILE),
        ("query storage council.motions", HOSTILE),
        ("query storage tasks.names", MARKUP),
        ("query storage tasks.locations", MARKUP),
        ("query stats", MARKUP),
        ("task list", MARKUP),
    ],
    ids=lambda value: {HOSTILE: "controls", MARKUP: "markup"}.get(value, value),
)
def test_stored_text_is_shown_whole(chain: Chain, command: str, stored: str) -> None:
    assert shows(chain.run(*command.split()), ESCAPED if stored == HOSTILE else MARKUP)
    document = json.loads(chain.run(*command.split(), "--json").stdout)
    assert any(stored in text for text in strings_in(document))


@pytest.mark.extended
@pytest.mark.parametrize("form", [(), ("--json",)])
def test_the_other_commands_that_read_the_chain_print_no_control_character(chain: Chain, form: tuple[str, ...]) -> None:
    commands = [
        *(("query", what, str(block)) for what in ("block", "events") for block in chain.blocks),
        *(("query", what, "//Alice") for what in ("account", "history")),
        *(("task", what, chain.task) for what in ("lineage", "disputes")),
        ("query", "timeline", chain.task),
        ("gov", "account", "//Alice"),
        ("group", "show"),
        ("proxy", "list", "//Alice"),
        ("worker", "status", "//Alice"),
    ]
    for command in commands:
        result = chain.run(*command, *form)
        assert result.exit_code == 0, (command, result.stderr)


@pytest.mark.extended
def test_the_json_of_a_raw_call_is_escaped(chain: Chain) -> None:
    assert HOSTILE in strings_in(json.loads(chain.run("rpc", "call", "governance_treasury").stdout))


@pytest.mark.extended
def test_commands_that_send_echo_text_as_text(chain: Chain) -> None:
    proposed = chain.run("gov", "propose", "pay", "1", "--to", "//Bob", "--for", HOSTILE, "--from", "//Bob")
    assert shows(proposed, ESCAPED)
    assert shows(chain.run("gov", "vote", "0", "yes", "1", "--from", "//Bob"), ESCAPED)
    assert shows(chain.run("gov", "vote-motion", "1", "no", "--from", "//Bob"), ESCAPED)
    assert chain.run("group", "create", HOSTILE, "--from", "//Bob").exit_code == 1


def test_errors_and_usage_errors_quote_text_as_text() -> None:
    for arguments in (("query", "storage", HOSTILE), ("key", "list", HOSTILE)):
        result = run(*arguments)
        assert result.exit_code != 0
        assert "\n  | FORGED" in result.stderr
