"""What a seed stands for: a kind of folder, how its publisher made and edited it, and the options of its reader."""

from __future__ import annotations

from dataclasses import dataclass, fields, replace
from random import Random

PLAIN, TRANSFORMERS, ADAPTER = "plain", "transformers", "adapter"
CHAIN, LOCAL, REWRITTEN = "chain", "local", "rewritten"
"""Where a certificate is from. A rewritten one is a chain's, which its publisher has turned into a local one."""


@dataclass(frozen=True)
class Kind:
    """A kind of folder."""

    family: str = PLAIN
    is_trained: bool = True
    is_scored: bool = True
    is_continued: bool = False
    has_private_training: bool = False
    has_private_score: bool = False
    origin: str = CHAIN
    score_origin: str = CHAIN
    has_plan: bool = False
    """Whether each epoch ends in a short batch, which has a step program of its own."""

    @property
    def is_local(self) -> bool:
        return self.origin != CHAIN


KINDS = {
    "both": Kind(),
    "trained": Kind(is_scored=False),
    "scored": Kind(is_trained=False),
    "continued": Kind(is_continued=True),
    "private": Kind(has_private_training=True, has_private_score=True),
    "private score": Kind(has_private_score=True),
    "adapter": Kind(ADAPTER),
    "transformers, both": Kind(TRANSFORMERS),
    "transformers, trained": Kind(TRANSFORMERS, is_scored=False),
    "transformers, scored": Kind(TRANSFORMERS, is_trained=False),
    "transformers, private": Kind(TRANSFORMERS, is_scored=False, has_private_training=True),
    "local, both": Kind(origin=LOCAL, score_origin=LOCAL),
    "local, scored": Kind(is_trained=False, origin=LOCAL, score_origin=LOCAL),
    "local, adapter": Kind(ADAPTER, origin=LOCAL, score_origin=LOCAL),
    "rewritten, both": Kind(origin=REWRITTEN, score_origin=REWRITTEN),
    "rewritten, continued": Kind(is_continued=True, origin=REWRITTEN),
    "rewritten score": Kind(score_origin=REWRITTEN),
    "plan": Kind(has_plan=True),
    "plan, continued": Kind(is_scored=False, is_continued=True, has_plan=True),
    "local, plan": Kind(is_scored=False, origin=LOCAL, score_origin=LOCAL, has_plan=True),
    "rewritten, plan": Kind(is_scored=False, origin=REWRITTEN, has_plan=True),
}

# -- What a publisher does on the chain (`worlds`) --------------------------------------------------------------------

HONEST = "honest"
HONEST_DEEDS = (HONEST, "score on other rows", "second score", "stranger's score")
MODEL_LIES = ("other first weights", "other architecture")
CONFIGURATION_LIES = ("hidden architecture", "false configuration")
SCRIPT_LIES = ("other learning rate", "trained on test rows", "hidden earlier task")
PLAN_LIES = ("other order", "swapped program", "program for the last step")
WORKER_LIES = ("false first step", "false last step")
SCORE_LIES = ("copied labels", "false rows", "one false row", "other labels", "false second score", "borrowed score")
DEEDS = {
    "both": (*HONEST_DEEDS[1:], *MODEL_LIES, *SCRIPT_LIES, *WORKER_LIES, *SCORE_LIES),
    "trained": (*MODEL_LIES, *SCRIPT_LIES, *WORKER_LIES),
    "scored": (*HONEST_DEEDS[1:], *MODEL_LIES, *SCORE_LIES),
    "continued": (*SCRIPT_LIES, *WORKER_LIES, "false rows"),
    "private": ("trained on test rows", "false last step", "copied labels", "one false row"),
    "private score": ("false rows", "false second score"),
    "adapter": (*MODEL_LIES, *CONFIGURATION_LIES, "false last step", "copied labels", "false rows"),
    "transformers, both": ("second score", "other architecture", *CONFIGURATION_LIES, "one false row"),
    "transformers, trained": ("other first weights", *CONFIGURATION_LIES, "trained on test rows"),
    "transformers, scored": (*MODEL_LIES, *CONFIGURATION_LIES, "copied labels"),
    "transformers, private": CONFIGURATION_LIES,
    "local, both": ("second score", "other first weights", "trained on test rows", "copied labels"),
    "local, scored": ("other first weights", "copied labels"),
    "local, adapter": ("false configuration",),
    "rewritten, both": (*WORKER_LIES, "hidden earlier task", "one false row", "borrowed score"),
    "rewritten, continued": ("false last step", "false rows"),
    "rewritten score": ("false rows",),
    "plan": (*PLAN_LIES, "other learning rate", *WORKER_LIES),
    "plan, continued": PLAN_LIES,
    "local, plan": ("trained on test rows",),
    "rewritten, plan": (*PLAN_LIES, "false last step"),
}
WORLDS = [(kind, deed) for kind in KINDS for deed in (HONEST, HONEST, HONEST, *DEEDS[kind])]
"""In the order of their seeds. Honest worlds come three times, since most edits are made to them."""
SEEDS_PER_WORLD = 6
"""Consecutive seeds share a world, which costs more to build than all their cases."""
CYCLE = len(WORLDS) * SEEDS_PER_WORLD
"""So many seeds visit every world."""

# -- What it does to the folder afterwards (`edits`) ------------------------------------------------------------------

SIDE_CHAIN = "side chain"
FORGED_RECORDS = ("audits", "audits and hash", "board", "stake", "checkpoints", "submitter", "solver", "pool")
"""What a former validator changes in a block of its own. It can also hide a private task's ``readers``."""
TRAINING_INPUT_EDITS = ("training label", "order of rows", "learning rates")
START_EDITS = ("first weight", "first weight and its root")
INPUT_EDITS = (*TRAINING_INPUT_EDITS, *START_EDITS, "scored label")
"""Lies in the files that only a replay reads."""
UNANCHORED = "none"
STRIPPED = ("evidence", "bytes", "blocks", "entries", "type")
"""What is taken out of a chain's certificate. Without its ``type``, it has that of a local one, and no ``chain``."""
REMOVED_PROOFS = ("programs", "pool", "audits")
REMOVED_OF_PLANS = ("plan", "one program")
"""Removing one of these writes the statements again, which would undo an edit."""


@dataclass(frozen=True)
class Options:
    """The options of `solvent verify`.

    :ivar task: The published ``training`` file, an ``evaluation`` file that loads the published weights, one that
        builds only the ``architecture``, the training file ``compiled`` by the reader, or the folder ``submitted``.
    :ivar data: The name of some rows in `scripts`; with ``replay``, the ``training`` samples.
    :ivar node: For ``--url``: a ``recent`` one, one that has ``pruned`` the tasks, or an ``archive`` node after that.
        With `UNANCHORED`, the reader does not pass ``--genesis`` either.
    :ivar allow: Any of the ``card``, the last ``score`` and the uncovered ``files``.
    :ivar base: Whether the published script's base model is passed as ``--base``.
    """

    task: str = ""
    replay: str = ""
    spot_check: str = ""
    data: str = ""
    node: str = ""
    allow: tuple[str, ...] = ()
    base: bool = False

    @property
    def is_self_replay(self) -> bool:
        return self.replay == "all" and not self.task and not self.data


@dataclass(frozen=True)
class Case:
    """One folder and one command line. With ``removed``, the command also runs without that evidence."""

    kind: str = "both"
    deed: str = HONEST
    edit: str = ""
    forged: str = ""
    forges_score: bool = False
    """Whether the forged record is a score's, and not that of the weights."""
    removed: str = ""
    options: Options = Options()
    reads_text: bool = False
    """Whether the command also runs without ``--json``."""
    seed: int = 0
    stripped: str = ""

    @property
    def is_honest(self) -> bool:
        return self.deed in HONEST_DEEDS and not self.edit and not self.forged and not self.stripped

    @property
    def names_chain(self) -> bool:
        return self.options.node != UNANCHORED

    @property
    def is_strongest(self) -> bool:
        return self.options == choose_strongest(self.kind, self.deed)

    @classmethod
    def draw(cls, seed: int) -> Case:
        """Return a seed's case. The first of a world has the strongest options, and an unedited folder.

        The last replays the folder alone.
        """
        block, place = divmod(seed, SEEDS_PER_WORLD)
        name, deed = WORLDS[block % len(WORLDS)]
        if place == 0 and WORLDS.index((name, deed)) == block:
            return cls(name, deed, options=choose_strongest(name, deed), reads_text=True, seed=seed)

        random = Random(seed)
        kind = KINDS[name]
        if place == SEEDS_PER_WORLD - 1:
            edit = random.choice(["", *list_input_edits(kind)]) if deed == HONEST else ""
            removed = "" if edit else random.choice(["", "inputs", "rows"])
            has_base = kind.family != PLAIN and random.random() < 0.7
            node = UNANCHORED if kind.is_local else random.choice(["", "", UNANCHORED])
            options = Options(replay="all", node=node, base=has_base)
            return cls(name, deed, edit, removed=removed, options=options, reads_text=True, seed=seed)

        edit = forged = removed = ""
        is_of_chain = kind.origin == kind.score_origin == CHAIN
        if random.random() < (0.7 if deed == HONEST else 0.1):
            if random.random() < 0.5 or not is_of_chain:
                edit = random.choice(_list_edits(kind))
            else:
                forged = random.choice([*FORGED_RECORDS, SIDE_CHAIN, *["readers"] * kind.has_private_training])
        if not forged and random.random() < 0.3:
            removed = random.choice(_list_removals(kind, bool(edit)))
        forges_score = forged not in ("", SIDE_CHAIN) and kind.is_scored and random.random() < 0.3
        options = _draw_options(random, kind, forged, removed)
        case = cls(name, deed, edit, forged, forges_score, removed, options, random.random() < 0.25, seed)
        return case if forged else case._draw_trust(random)

    def _draw_trust(self, random: Random) -> Case:
        """Let some readers name no chain, and most readers of a local folder. Strip some chains' certificates."""
        kind = KINDS[self.kind]
        options = self.options
        if random.random() < (0.85 if kind.is_local else 0.25):
            options = replace(options, node=UNANCHORED)
            if not options.replay and (not kind.is_local or random.random() < 0.7):
                options = replace(options, replay="all", data="", spot_check=options.task and options.spot_check)
        is_stripped = not kind.is_local and not self.edit and not self.removed and random.random() < 0.15
        return replace(self, options=options, stripped=random.choice(STRIPPED) if is_stripped else "")

    def __str__(self) -> str:
        settings = [
            f"{field.name}={getattr(record, field.name)}"
            for record in (self, self.options)
            for field in fields(record)
            if getattr(record, field.name) and field.name not in ("options", "seed", "reads_text")
        ]
        return "; ".join(settings)


def choose_strongest(name: str, deed: str) -> Options:
    """Return the options that check all that the publisher's own files allow."""
    kind = KINDS[name]
    allowed = {"score": deed == "second score", "files": kind.has_private_training}
    return Options(
        task="training" if kind.is_trained else "evaluation",
        replay="all" if kind.is_trained or kind.is_local else "",
        spot_check="all" if kind.is_scored else "",
        node=UNANCHORED if kind.is_local else "recent",
        allow=tuple(what for what, is_needed in allowed.items() if is_needed),
    )


def list_input_edits(kind: Kind) -> list[str]:
    """Return the edits of the inputs that such a folder publishes. A private task has none."""
    edits: list[str] = []
    if kind.is_trained and not kind.has_private_training:
        edits += TRAINING_INPUT_EDITS
        edits += START_EDITS if kind.family != PLAIN else ()
    if kind.is_scored and not kind.has_private_score:
        edits.append("scored label")
    return edits


def _list_edits(kind: Kind) -> list[str]:
    edits = ["weights", *["account"] * (not kind.is_local), "own card", "added file"]
    if kind.family != PLAIN:
        edits += ["configuration", "tokenizer"]
    if kind.is_scored:
        edits += ["results", "metrics", "card"]
    return edits


def _list_removals(kind: Kind, is_edited: bool) -> list[str]:
    has_proofs = kind.origin == kind.score_origin == CHAIN
    removals = ["scalars"] if is_edited or not has_proofs else ["scalars", *REMOVED_PROOFS]
    if kind.has_plan and has_proofs and not is_edited:
        removals += REMOVED_OF_PLANS
    if kind.family != PLAIN:
        removals += ["tokenizer"]
    if kind.is_scored:
        removals += ["evaluations", "evaluations", "results"]
    return removals


def _draw_options(random: Random, kind: Kind, forged: str, removed: str) -> Options:
    """Draw a command line that the manual allows."""
    tasks = ["", "", "training", "training", "training", "evaluation", "evaluation", "compiled"]
    tasks += ["submitted"] * kind.is_trained + ["architecture"] * (kind.family == PLAIN)
    task = random.choice(tasks)
    replay = random.choice(["", "", "", "", "1", "2", "4", "all", "all", "all"])
    spot_check = random.choice(["", "", "2", "all"] if kind.is_scored else ["", "", "", "", "", "all"])
    data = ""
    if replay:
        data = "training" if kind.is_trained and (not task or random.random() < 0.2) else ""
        spot_check = spot_check if task else ""
    elif (spot_check and not task) or (task and random.random() < 0.25):
        data = random.choice(["test", "test", "test", "reordered", "other"])

    nodes = ["", "", "", "recent", "pruned", "archive"]
    if forged:  # offline, a reader trusts the validators
        nodes = ["recent", "pruned", "pruned", "archive"]
    elif removed == "audits":  # its proof is from the pruned node's last block
        nodes = ["", "pruned"]
    allow = [what for what in ("card", "score", "files") if random.random() < 0.15]
    if kind.has_private_training and "files" not in allow and random.random() < 0.7:
        allow.append("files")
    return Options(task, replay, spot_check, data, random.choice(nodes), tuple(allow))
