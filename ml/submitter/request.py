"""`Request`: the terms that a submitter asks for. Each task option is declared here, once.

The flags of ``solvent task``, the validation, a run's journal and a training's identity follow from the fields.
`solvent.ml.submitter.pricing.task_terms` converts them to what the chain takes. CONTRIBUTING.md has the recipe.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from decimal import Decimal

from solvent.ml.backend.inputs.start_state import FRESH, Start
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.market import DEFAULT_PRICE_LIMIT
from solvent.ml.submitter.matching.min_speed import MAXIMUM_GFLOPS
from solvent.ml.submitter.option_declarations import (
    Amount,
    Between,
    Count,
    CountOrWord,
    Number,
    OneOf,
    Switch,
    Workers,
    find_options,
    task_option,
)
from solvent.ml.submitter.tasks.task_files import UPLOADED, Hosting
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.pricing import MAXIMUM_AMOUNT
from solvent.runtime.parameters import TOKEN
from solvent.runtime.vm.tolerance import PRECISIONS

DEFAULT_TOLERANCE = {"fp32": 0.01, "tf32": 0.1, "bf16": 0.3}
"""The default maximum relative error of a segment, by precision."""
REPLAY = "replay"
"""The `Request.challenge_blocks` in which a slow machine can fetch a task's data and train it again."""


def parse_solv(amount: float | str, argument: str) -> int:
    """Return an amount such as ``2.5`` or ``"2.5 SOLV"`` in nano-SOLV. Raises `InvalidRequest`."""
    try:
        digits = str(amount).strip().removesuffix("SOLV")
        return int(Decimal(digits) * TOKEN)
    except (ArithmeticError, ValueError):
        raise InvalidRequest(f"`{argument}` is {amount!r}; it must be an amount in SOLV, such as 2.5") from None


def to_solv(amount: int) -> str:
    """Return an amount in nano-SOLV as the digits that `parse_solv` and ``--budget`` read."""
    return f"{Decimal(amount) / TOKEN:f}"


@dataclass(frozen=True)
class Request:
    """The terms of a task. A field that is None gets a default that suits the task. Raises `InvalidRequest`."""

    start: Start = FRESH
    """Where the training starts and stops; by default from scratch, to the end."""
    hosting: Hosting = UPLOADED
    """URLs from which workers fetch the task's files; by default the files are uploaded."""

    mode: str = field(
        default=tasks.EXACT,
        metadata=task_option(
            OneOf((tasks.EXACT, tasks.TOLERANT)),
            help="exact: replays must match bit for bit. tolerant: PyTorch's own kernels, verified within --tau-max.",
        ),
    )
    """``exact``: replays must match bit for bit. ``tolerant``: PyTorch's own kernels, verified within ``tau_max``."""

    precision: str | None = field(
        default=None,
        metadata=task_option(OneOf(PRECISIONS), help="Matmul precision in tolerant mode. Default: bf16."),
    )
    """The matmul precision in tolerant mode: fp32, tf32 or bf16."""

    tau_max: float | None = field(
        default=None,
        metadata=task_option(
            Between(1e-9, 1, applies_in_python=False),
            help="Maximum relative error per segment in tolerant mode: distance from the exact replay, divided by the "
            "size of the segment's update. Default: 0.01 for fp32, 0.1 for tf32, 0.3 for bf16.",
        ),
    )
    """Maximum relative error per segment: distance from the exact replay, divided by the size of the update."""

    checkpoint_interval: int | None = field(
        default=None,
        metadata=task_option(
            Count(),
            help="Steps per segment; at least 2 in exact mode. Default: 10 to 100 segments; 10 steps if tolerant.",
        ),
    )
    """Steps per segment."""

    audits: int | None = field(
        default=None,
        metadata=task_option(
            Count(),
            help="Replay only this many random segments per verifier, besides the initialization; implies --assurance "
            "sampled, whose default is 3, or as many as the minimum stake needs to deter cheating. With --assurance "
            "full: those on which each verifier is checked.",
        ),
    )
    """How many random segments each verifier replays, besides the initialization. It implies ``assurance="sampled"``.
    If you also give ``assurance="full"``, verifiers replay all segments. ``audits`` is then the number of each
    verifier's segments that whistleblowers may replay once more, to check the verifier."""

    verifiers: int = field(
        default=1,
        metadata=task_option(
            Count(),
            help="Number of verifiers. They divide a full audit's segments, and each stakes less. A sampled audit is "
            "divided among more if its stake would keep ordinary bonds out.",
        ),
    )
    """The number of verifiers. They divide the segments of a full audit, and each stakes less. All but the first then
    need one checkpoint of the solver's. If a sampled audit needs more stake than some verifiers can lock, it may be
    divided among more."""

    price_limit: int | None = field(
        default=None,
        metadata=task_option(
            Count(),
            help="The gas price that you offer, in nano-SOLV. Most tasks pay at most that, but a tiny task's is raised "
            "to cover its workers' transaction fees.",
            shown_default=(DEFAULT_PRICE_LIMIT, f"the market price, at most {DEFAULT_PRICE_LIMIT}"),
        ),
    )
    """The price that you offer per gas, the unit of computation, in nano-SOLV. The default is the market price, or 100
    nano-SOLV if that is less. A tiny task might pay its workers less than their transaction fees. Solvent then
    raises the price to cover those fees, even if you set it.

    A task's price limits the stake that it can require of its solver. If a task of only one step is too cheap for the
    stake that the option ``value`` asks for, Solvent may raise its price too."""

    training_blocks: int | None = field(
        default=None,
        metadata=task_option(Count(), help="Blocks until the proof is due. Default: 5000, or 3 x the minimum."),
    )
    """Blocks until the proof is due."""

    seed: int | None = field(
        default=None,
        metadata=task_option(
            Between(0, 2**64 - 1, text="0 to 2**64 - 1"),
            help="Seed for weights and sample order. Default: the task file's, else random.",
        ),
    )
    """The seed of the initial weights, dropout and the order of the samples."""

    readers: tuple[str, ...] = field(
        default=(),
        metadata=task_option(
            Workers(),
            help="Make the task private: only you and this worker (repeatable) or group can read the data and the "
            "model.",
            flag="--for",
            metavar="WORKER",
        ),
    )
    """Makes the task private: the addresses of the only workers that may read it, or the name of one group, which is
    such a list stored on chain. If this is empty, everybody can read the task; see ``public``."""

    challenge_blocks: int | str | None = field(
        default=None,
        metadata=task_option(
            CountOrWord(REPLAY),
            help="Ask for a longer challenge window, and pay the workers for the wait. replay: long enough for `task "
            "verify` to replay every segment on one slow core.",
        ),
    )
    """A longer challenge window, for which the workers are paid. ``"replay"`` is long enough for a full replay."""

    assurance: str | None = field(
        default=None,
        metadata=task_option(
            OneOf((tasks.SAMPLED, tasks.FULL)),
            help="full: every segment is replayed, for a little over twice the training's fee. sampled: only a few "
            "are, so a single false one usually passes. Default: full, or sampled with --audits or --mode tolerant.",
        ),
    )
    """``full`` replays every segment, and ``sampled`` only a few. The default is ``full``, unless you give ``audits``
    or ``mode="tolerant"``."""

    value: float | str | None = field(
        default=None,
        metadata=task_option(
            Amount(),
            help="What tampering with the model might be worth, in SOLV. The solver's stake and the audits are sized "
            "so that it loses on average.",
        ),
    )
    """What tampering with the model might be worth, in SOLV. The solver's stake and the audits are sized so that such
    tampering loses money on average."""

    min_speed: float | None = field(
        default=None,
        metadata=task_option(
            Number(),
            help="Draw only workers that promise this many GFLOP/s; deadlines and the challenge window shrink with it. "
            "Default: none, or the least that a large task needs.",
            metavar="GFLOPS",
            estimate_note="Its deadlines assume {:,g} GFLOP/s, which its workers must promise (--min-speed).",
        ),
    )
    """Draw only workers that promise this many GFLOP/s, and set the deadlines by it. By default, Solvent requires a
    speed only if a slow worker could not finish within the network's longest deadline. It then chooses the lowest speed
    that is enough, rounded up to a power of two."""

    public: bool = field(
        default=False,
        metadata=task_option(
            Switch(),
            help="Let everybody read the data and the model. A task needs this or --for, except on a development chain "
            "on this machine.",
        ),
    )
    """Lets everybody read the data and the model. A new task needs this or ``readers``, except on a development chain
    at a loopback address. It is not part of a training's identity, so adding it pays for nothing again."""

    def __post_init__(self) -> None:
        self._validate_combinations()
        for name, option in TASK_OPTIONS.items():
            value = getattr(self, name)
            is_default = value == getattr(Request, name)
            if not is_default and not option.values.accepts(value):
                shown = repr(value) if isinstance(value, str) else value
                raise InvalidRequest(f"`{name}` is {shown}; it must be {option.values.describe()}")
        if self.min_speed is not None and not 0 < self.min_speed <= MAXIMUM_GFLOPS:
            raise InvalidRequest(f"`min_speed` is {self.min_speed}; it must be above 0 and at most {MAXIMUM_GFLOPS:,}")

    def _validate_combinations(self) -> None:
        if self.mode == tasks.EXACT and (self.precision or self.tau_max):
            raise InvalidRequest("`precision` and `tau_max` need `mode=tolerant`: in exact mode nothing may differ")
        if self.readers and self.public:
            raise InvalidRequest("`readers` makes the task private, and `public` lets everybody read it: give one")
        if self.readers and (self.hosting.folder or self.hosting.data_urls or self.hosting.start_urls):
            raise InvalidRequest("`readers` cannot be combined with URLs: hosted files are not encrypted")
        deterred = self.deterred  # this validates `value`, in any mode
        if self.mode == tasks.TOLERANT and (deterred or self.assurance == tasks.FULL):
            argument = "`value`" if deterred else "`assurance=full`"
            raise InvalidRequest(f"{argument} needs `mode=exact`: no audit detects tampering within the tolerance")

    @property
    def deterred(self) -> int:
        """The ``value`` in nano-SOLV; 0 for none."""
        if self.value is None:
            return 0
        units = parse_solv(self.value, "value")
        if not 0 < units <= MAXIMUM_AMOUNT:
            raise InvalidRequest(f"`value` is {self.value!r}; it must be above 0, and no more than can exist")
        return units

    @property
    def tolerance(self) -> tuple[str, int]:
        """The precision, and the tolerance in parts per billion; empty and 0 in exact mode."""
        if self.mode == tasks.EXACT:
            return "", 0
        precision = self.precision or "bf16"
        tau_max = self.tau_max or DEFAULT_TOLERANCE[precision]
        return precision, round(PARTS * tau_max)


TASK_OPTIONS = find_options(Request)
"""The declarations, by field name. ``start`` and ``hosting`` have none: their flags differ from command to command."""
DEFAULT_REQUEST = Request()
