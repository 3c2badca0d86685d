"""What ``group rekey`` says of a task whose key it does not rotate."""

from unittest.mock import MagicMock, Mock

import pytest
from click.testing import CliRunner

from solvent.cli.client.group import command
from solvent.runtime.pallets import groups
from tests.support.chain import account


@pytest.mark.parametrize(
    ("member", "status", "is_readable"),
    [("//Dave", "pooled", True), ("//Bob", "pooled", False), ("//Dave", "cancelled", False)],
)
def test_an_open_task_whose_workers_have_all_left_is_reported(
    monkeypatch: pytest.MonkeyPatch, member: str, status: str, is_readable: bool
) -> None:
    keys = [Mock(account=account(who)) for who in ("//Alice", "//Bob")]
    group = Mock(members=(account(member),))
    client = MagicMock()
    client.__enter__.return_value = client
    client.items.return_value = [(bytes(32), Mock(group="friends", submitter=account("//Alice"), keys=keys))]
    client.read = lambda item, _: group if item is groups.GROUPS else Mock(status=status)
    monkeypatch.setattr("solvent.cli.client.group.Client", lambda *_, **__: client)
    output = CliRunner().invoke(command, ["rekey", "friends", "--from", "//Alice"], catch_exceptions=False).output
    assert ("None of your open tasks" in output) != is_readable
    assert ("Former members can still read task" in output) == is_readable


def test_a_task_with_eight_keys_does_not_stop_later_rotations(monkeypatch: pytest.MonkeyPatch) -> None:
    full, later = b"1" * 32, b"2" * 32
    rotation = "solvent.ml.submitter.tasks.key_rotation"
    readers = Mock(
        submitter=account("//Alice"), keys=[Mock(account=account(who)) for who in ("//Alice", "//Bob", "//Dave")]
    )
    monkeypatch.setattr("solvent.cli.client.group.Client", MagicMock())
    monkeypatch.setattr(f"{rotation}.find_exposed", lambda *_: [(task, {account("//Bob")}) for task in (full, later)])
    monkeypatch.setattr(f"{rotation}.require_readers", lambda *_: readers)
    monkeypatch.setattr("solvent.ml.privacy.keys.read_owner", lambda *_: readers.submitter)
    monkeypatch.setattr("solvent.ml.privacy.keys.require_owner", Mock())
    monkeypatch.setattr(f"{rotation}.add_kept_keys", Mock())
    monkeypatch.setattr(f"{rotation}.send_and_wait", Mock())
    monkeypatch.setattr("solvent.ml.privacy.keys.seal_keys", lambda *_: ())
    monkeypatch.setattr("solvent.ml.privacy.keys.open_keys", Mock(side_effect=[(bytes(32),) * 8, (bytes(32),)]))
    result = CliRunner().invoke(command, ["rekey", "friends", "--from", "//Alice"])
    assert f"Task 0x{later.hex()} has a new key" in result.output
    assert f"0x{full.hex()}: the task has reached the limit of 8 keys" in result.output
    assert result.exit_code == 1
