"""Which untrusted URLs a worker follows, judged by their text alone."""

from __future__ import annotations

from pathlib import Path

import pytest

from solvent.downloads.url_policy import PUBLIC_ONLY, Reach, admit_url, is_public
from solvent.errors import UrlRefused

CID = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi"
REFUSED = {
    "a file": "file:///etc/passwd",
    "another protocol": "gopher://example.org/",
    "local code": "data:text/plain,hello",
    "no protocol": "/etc/passwd",
    "no host": "https:///data",
    "a password": "https://user:secret@example.org/data",
    "a user alone": "https://user@example.org/data",
    "a mail server's port": "http://example.org:25/",
    "no port at all": "http://example.org:99999/",
    "a control character": "https://example.org/\r\nHost:inside",
    "a backslash, which parsers read differently": "https://example.org\\@127.0.0.1/",
    "a bucket that is a path": "s3://../secret",
    "a bucket that is an access point": "s3://arn:aws:s3:us-east-1:1:accesspoint/x/key",
    "a bucket without a key": "s3://bucket",
    "content that is a path": "ipfs://../api/v0/shutdown",
    "a detour out of a gateway's folder": f"ipfs://{CID}/%2e%2e/%2e%2e/api/v0/shutdown",
    "nine thousand letters": "https://example.org/" + "a" * 9000,
}


@pytest.mark.parametrize("url", REFUSED.values(), ids=REFUSED.keys())
def test_a_forbidden_untrusted_url_is_refused(url: str) -> None:
    with pytest.raises(UrlRefused):
        admit_url(url, PUBLIC_ONLY)


@pytest.mark.parametrize(
    "address",
    [
        "127.0.0.1",
        "10.1.2.3",
        "172.16.0.1",
        "192.168.1.1",
        "169.254.169.254",
        "100.64.0.1",
        "0.0.0.0",
        "224.0.0.1",
        "255.255.255.255",
        "::1",
        "::",
        "fe80::1%eth0",
        "fd00:ec2::254",
        "fec0::1",
        "ff02::1",
        "::ffff:127.0.0.1",
        "64:ff9b::a9fe:a9fe",
        "2002:7f00:1::",
        "168.63.129.16",
        "192.0.0.192",
        "not an address",
    ],
)
def test_an_internal_address_is_not_public_however_it_is_written(address: str) -> None:
    assert not is_public(address)


@pytest.mark.parametrize("address", ["8.8.8.8", "2606:4700::1111", "64:ff9b::808:808", "::ffff:8.8.8.8"])
def test_an_internet_address_is_public(address: str) -> None:
    assert is_public(address)


def test_an_operator_allows_folders_of_servers_and_nothing_outside_them() -> None:
    reach = Reach(allowed=("http://10.0.0.5:9000/data/", "s3://mine/"))
    assert admit_url("http://10.0.0.5:9000/data/x", reach).is_trusted
    near_misses = (
        "http://10.0.0.5/data/x",
        "http://10.0.0.5:9000/database",
        "http://10.0.0.5:9000/data/%2e%2e/keys",
        "https://10.0.0.5:9000/data/x",
    )
    for url in near_misses:
        assert not admit_url(url, reach).is_trusted
    assert admit_url("s3://mine/x", reach).is_trusted
    assert not admit_url("s3://mine2/x", reach).is_trusted


def test_a_file_is_read_from_an_allowed_folder_and_no_link_leads_out_of_it(tmp_path: Path) -> None:
    folder = tmp_path / "data"
    folder.mkdir()
    (tmp_path / "secret").write_text("secret")
    (folder / "link").symlink_to(tmp_path / "secret")
    reach = Reach(allowed=(f"file://{folder}/",))
    assert admit_url(f"file://{folder}/x", reach).url == str(folder / "x")
    for outside in (f"file://{folder}/link", f"file://{folder}/../secret", f"file://{tmp_path}/secret"):
        with pytest.raises(UrlRefused):
            admit_url(outside, reach)


def test_ipfs_content_is_requested_from_the_operators_gateway() -> None:
    reach = Reach(gateway="http://127.0.0.1:8080/")
    assert admit_url(f"ipfs://{CID}/a b".replace(" ", "%20"), reach).url == f"http://127.0.0.1:8080/ipfs/{CID}/a%20b"
