"""What a comparison with the reader's task found, and whether that refutes the folder.

A script runs in ordinary PyTorch, so an honest folder may differ from it. A difference that another CPU explains is
only ever a doubt. Any other is a `Contradiction`, which `settle` still excuses if the compiler or the libraries
differ, or if the script does not even agree with itself.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from importlib import metadata
from typing import NamedTuple

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import TRAINING, examining
from solvent.certificates.findings import Findings
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.environment import LIBRARIES, RUNNING, Environment
from solvent.ml.training.saved_models.input_files import read_environment
from solvent.ml.training.tensors import Tensors

SCRIPT = "script"
TASK_FILE = "task file"
COMPILED_FOLDER = "compiled folder"
UNSEEDED = "Two runs of it differ in that too, so it draws without a seed"
LACKS_SEED = ", perhaps for lack of a seed"
Rebuild = Callable[[], Sequence[Bundle]]
"""Returns what two runs of the reader's file compile to."""


class Contradiction(NamedTuple):
    """A difference that no other CPU explains.

    :ivar read: Returns what differs, of a bundle.
    :ivar depends_on_libraries: Whether another release of a library could cause it.
    """

    subject: str
    cause: str
    read: Callable[[Bundle], object]
    depends_on_libraries: bool = True


@dataclass
class Comparison:
    """How the reader's ``bundle`` compares with a certified training. Mutable.

    :ivar source: What gave the bundle: `SCRIPT`, `TASK_FILE` or `COMPILED_FOLDER`.
    :ivar remarks: What the training's row must add if it is confirmed.
    :ivar samples: The certified samples, if the bundle's agree with them.
    :ivar start: The certified start, if the bundle's agrees with it.
    """

    bundle: Bundle
    source: str
    findings: Findings = field(default_factory=Findings)
    contradictions: list[Contradiction] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    samples: Tensors | None = None
    start: Tensors | None = None
    has_program: bool = False

    @property
    def file(self) -> str:
        """What the details call the source. A compiled folder stands for its task file."""
        return SCRIPT if self.source == SCRIPT else TASK_FILE

    @property
    def agrees(self) -> bool:
        """Whether nothing differs by more than rounding."""
        return not self.contradictions and not self.findings.doubts

    @property
    def closeness(self) -> tuple[int, int]:
        """A key by which the best of several comparisons is the greatest."""
        return -len(self.contradictions), -len(self.findings.doubts)

    def doubt(self, reason: str, may_lack_seed: bool = False) -> None:
        """Record a difference that an honest training may have."""
        summary = "your file does not confirm its training"
        self.findings.doubt(TRAINING, reason, summary + (LACKS_SEED if may_lack_seed else ""))

    def contradict(self, cause: str, read: Callable[[Bundle], object], depends_on_libraries: bool = True) -> None:
        """Record a `Contradiction` of the training."""
        self.contradictions.append(Contradiction(TRAINING, cause, read, depends_on_libraries))


class Excuses(NamedTuple):
    """What may explain contradictions: other software, a ``circumstance`` of the file, or its randomness."""

    compiler: str = ""
    libraries: str = ""
    circumstance: str = ""
    rebuild: Rebuild = tuple


NO_EXCUSES = Excuses()


def settle(findings: Findings, contradictions: Sequence[Contradiction], excuses: Excuses) -> None:
    """Record each contradiction as a doubt. Raises `InvalidCertificate` for one that nothing excuses."""
    rebuild = cache(excuses.rebuild)
    for subject, cause, read, depends_on_libraries in contradictions:
        excuse = (excuses.libraries if depends_on_libraries else "") or excuses.circumstance
        excuse = ". ".join(filter(None, (excuse, excuses.compiler)))
        if not excuse and any(read(bundle) != read(rebuild()[0]) for bundle in rebuild()):
            excuse = UNSEEDED
        if not excuse:
            with examining(subject):
                raise InvalidCertificate(cause)
        summary = f"your file does not confirm its {subject}" + (LACKS_SEED if excuse == UNSEEDED else "")
        findings.doubt(subject, f"Cannot confirm the {subject}: {cause}. {excuse}.", summary)


def find_environment(verified: Verified) -> Environment | None:
    """Return where the publisher says that its model was built, if the folder has that."""
    stated = (read_environment(verified.folder, task_id) for task_id in reversed(list(verified.certified.lineage)))
    return next(filter(None, stated), None)


def find_threads(verified: Verified) -> int | None:
    """Return the publisher's thread count. A sum over a tensor, as in double quantization, depends on it."""
    environment = find_environment(verified)
    return environment.threads if environment else None


def describe_other_libraries(verified: Verified) -> str:
    """Name the publisher's libraries of which this machine has another release; empty if there are none."""
    environment = find_environment(verified)
    stated = environment.versions if environment else {}
    others = []
    for package in sorted(stated.keys() & {*LIBRARIES.values(), "python"}):
        with suppress(metadata.PackageNotFoundError):
            own = RUNNING.get(package) or metadata.version(package)
            if _drop_build(own) != _drop_build(stated[package]):
                others.append(f"{package} {stated[package]} (you have {own})")
    return f"The publisher names other releases: {', '.join(others)}" if others else ""


def _drop_build(version: str) -> str:
    return version.partition("+")[0]
