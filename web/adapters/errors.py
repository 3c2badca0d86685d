"""Why a browser cannot run the kernels."""

from solvent.runtime.errors import SolventError


class KernelsUnusable(SolventError):
    """The browser lacks an instruction. Unlike `KernelsMissing`, this does not make a replay fall back to NumPy."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason
