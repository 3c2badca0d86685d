"""A real nginx on loopback, with TLS, in front of a node."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.node import ROOT

NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
SHIPPED = (ROOT / "deploy" / "nginx.conf").read_text(encoding="utf-8")


def make_certificate(folder: Path) -> None:
    """Write ``fullchain.pem`` and ``privkey.pem`` for 127.0.0.1."""
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"  # browsers refuse Ed25519
    making = f"openssl req -x509 {key} -nodes -keyout privkey.pem -out fullchain.pem -subj /CN=test -addext"
    subprocess.run([*making.split(), "subjectAltName=IP:127.0.0.1"], cwd=folder, check=True, capture_output=True)


def write_configuration(folder: Path, port: int, node: str, site: str) -> Path:
    """A site with this test's ports and certificate, inside the least that nginx needs around it."""
    make_certificate(folder)
    site = site.replace("listen 443", f"listen 127.0.0.1:{port}").replace("127.0.0.1:9944", node)
    site = site.replace("/etc/letsencrypt/live/node.example.org", str(folder))
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{kind}_temp_path {folder}/{kind};" for kind in kinds)
    main = f"daemon off; master_process off; pid {folder}/pid; events {{}} http {{ access_log off; {paths}\n{site}}}"
    (folder / "nginx.conf").write_text(main, encoding="utf-8")
    return folder / "nginx.conf"


@contextmanager
def running_nginx(site: str, folder: Path, port: int, node_port: int) -> Iterator[None]:
    """Start nginx, whose certificate is then ``fullchain.pem`` in the folder. It may not listen yet."""
    file = write_configuration(folder, port, f"127.0.0.1:{node_port}", site)
    with subprocess.Popen([str(NGINX), "-e", "stderr", "-c", str(file)]) as nginx:
        try:
            yield
        finally:
            nginx.kill()
