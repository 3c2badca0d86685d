"""What a client says of a wrong ``SSL_CERT_FILE``. ``tests/deploy/test_nginx.py`` tests real connections."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client
from solvent.errors import ClientError


@pytest.mark.parametrize("name", ["missing.pem", "empty.pem"])
def test_an_unreadable_file_of_authorities_is_named(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "empty.pem").touch()
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / name))
    with pytest.raises(ClientError, match=f"SSL_CERT_FILE, .*{name}: .* or unset it"):
        Client(f"https://127.0.0.1:{reserve_port()}")
