"""The certificate authorities that are trusted for nodes and downloads."""

from __future__ import annotations

import os
import ssl

from solvent.errors import ClientError


class UnreadableAuthorities(ClientError, OSError):
    """``SSL_CERT_FILE`` names a file that cannot be read, or that has no certificate."""


def build_tls_context() -> ssl.SSLContext:
    """Return a context that trusts the operating system's authorities, such as a company's own, and certifi's.

    If ``SSL_CERT_FILE`` or ``SSL_CERT_DIR`` is set, it trusts only the authorities there.

    :raises UnreadableAuthorities: ``SSL_CERT_FILE`` is wrong.
    """
    file, folder = os.environ.get("SSL_CERT_FILE") or None, os.environ.get("SSL_CERT_DIR") or None
    if file or folder:
        try:
            return ssl.create_default_context(cafile=file, capath=folder)
        except OSError as error:
            raise UnreadableAuthorities(
                f"cannot load certificate authorities from SSL_CERT_FILE, {file}: {error.strerror}. Set it to a PEM "
                "file, or unset it"
            ) from None
    # Imported late: most commands reach a local node, and the verification page lacks the libraries.
    import certifi
    import truststore

    context = truststore.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(certifi.where())  # a small container has no authorities of its own
    return context


def choose_tls_context(url: str) -> ssl.SSLContext:
    """Return the context for a URL. Plain HTTP gets one that trusts nobody, since loading authorities is slow."""
    return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if url.lower().startswith("http://") else build_tls_context()
