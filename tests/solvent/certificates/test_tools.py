"""The standard supply-chain tools accept a certified folder."""

from __future__ import annotations

from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from google.protobuf import json_format
from in_toto_attestation.v1 import statement, statement_pb2

from solvent.certificates.statement import CERTIFICATE_FILE, MODEL_FILE
from solvent.certificates.verifying import hash_file
from tests.solvent.certificates.conftest import Settled
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended


def test_in_toto_parses_the_statement(dev: Settled) -> None:
    parsed = json_format.Parse((dev.original / CERTIFICATE_FILE).read_text(), statement_pb2.Statement())
    statement.Statement.copy_from_pb(parsed).validate()
    assert {one.name: one.digest["sha256"] for one in parsed.subject} == {
        path.name: hash_file(path) for path in dev.original.glob("[!.]*") if path.name != CERTIFICATE_FILE
    }
    assert parsed.predicate["tasks"][0]["id"] == "0x" + dev.task.hex()


def test_model_signing_signs_and_verifies_the_folder(dev: Settled, tmp_path: Path) -> None:
    from model_signing import signing, verifying

    key, pem, folder = (
        ec.derive_private_key(7, ec.SECP256R1()),
        serialization.Encoding.PEM,
        dev.copy(tmp_path / "model"),
    )
    private, public, signature = tmp_path / "key.pem", tmp_path / "key.pub", tmp_path / "model.sig"
    private.write_bytes(key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    public.write_bytes(key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo))
    signing.Config().use_elliptic_key_signer(private_key=private).sign(folder, signature)
    verifier = verifying.Config().use_elliptic_key_verifier(public_key=public)
    verifier.verify(folder, signature)
    assert verify_accepting(folder, dev.site.genesis).weights.certified
    (folder / MODEL_FILE).write_bytes(b"other")
    with pytest.raises(ValueError, match="mismatch"):
        verifier.verify(folder, signature)
