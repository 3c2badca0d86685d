"""The certificate authorities that a client trusts."""

from __future__ import annotations

import os
import ssl

import httpx

from solvent.errors import ClientError


class UnreadableAuthorities(ClientError, OSError):
    """``SSL_CERT_FILE`` names a file that cannot be read, or that has no certificate."""


def build_tls_context() -> ssl.SSLContext:
    """Return a context that trusts httpx's authorities and the system's, such as a company's own.

    If ``SSL_CERT_FILE`` or ``SSL_CERT_DIR`` is set, it trusts only the authorities there. A subscription adds
    OpenSSL's defaults to it.

    :raises UnreadableAuthorities: ``SSL_CERT_FILE`` is wrong.
    """
    file = os.environ.get("SSL_CERT_FILE")
    try:
        context = httpx.create_ssl_context()
    except OSError as error:
        if not file:
            raise
        raise UnreadableAuthorities(
            f"cannot load certificate authorities from SSL_CERT_FILE, {file}: {error.strerror}. Set it to a PEM file, "
            "or unset it"
        ) from None
    if folder := os.environ.get("SSL_CERT_DIR"):
        context.load_verify_locations(capath=folder)  # httpx skips it if there is a file too
    elif not file:
        context.load_default_certs()
    return context
