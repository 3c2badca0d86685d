"""The certificate authorities that a client trusts."""

from __future__ import annotations

import os
import ssl

import httpx


def build_tls_context() -> ssl.SSLContext:
    """Return a context that trusts httpx's authorities and the system's, such as a company's own.

    If ``SSL_CERT_FILE`` or ``SSL_CERT_DIR`` is set, it trusts only the authorities there.
    """
    context = httpx.create_ssl_context()
    if folder := os.environ.get("SSL_CERT_DIR"):
        context.load_verify_locations(capath=folder)  # httpx skips it if there is a file too
    elif not os.environ.get("SSL_CERT_FILE"):
        context.load_default_certs()
    return context
