"""PyNaCl's exceptions. They mean that an input was refused, and never that the browser failed."""


class CryptoError(Exception):
    """An argument has the wrong type or length, or libsodium refused it."""


class BadSignatureError(CryptoError):
    """A signature is invalid."""
