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
