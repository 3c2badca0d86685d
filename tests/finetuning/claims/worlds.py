"""Building a certified folder, locally or on a market with the shipped workers, and noting what is true of it.

Nothing here asks the checker. The truth is what was done, and what PyTorch alone measures.
"""

from __future__ import annotations

import io
import math
import shutil
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, closing, contextmanager, nullcontext, redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest

import solvent
from solvent.bench.market.harness.accounts import account
from solvent.certificates.statement import CERTIFICATE_FILE, split_statement
from solvent.chain.ledger import open_ledger
from solvent.formats.step_programs import pack_steps
from solvent.ml import progress
from solvent.ml.capture.host import child_process
from solvent.ml.capture.model_folder import reloading
from solvent.ml.submitter import Request, Start, Submitter
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import RECORD_FILE, Bundle
from solvent.ml.training.replay import Inputs
from solvent.ml.workers.inputs import task_inputs
from solvent.runtime import codec
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.proofs.settlements import SETTLEMENTS, Settlement
from solvent.runtime.releases import DRAFT_VARIABLE
from solvent.runtime.releases.versions import DRAFT_NAME_VARIABLE, draft_version, import_runtime
from solvent.runtime.vm.plan import is_plan, unpack_steps
from tests.finetuning.claims import rewriting, scripts
from tests.finetuning.claims.cases import CHAIN, KINDS, LOCAL, PLAIN, PLAN_LIES, REWRITTEN, Kind
from tests.finetuning.claims.machine import Compiler
from tests.finetuning.claims.scripts import STEPS, Script
from tests.solvent.certificates.chains import SOLVER, SUBMITTER, VERIFIER, Site, start_development
from tests.solvent.lying_node import Node
from tests.support.evaluations import copying_labels
from tests.support.notebook import Notebook
from tests.support.seeds import seed_generators, seed_secrets
from tests.support.submitting import submit_task

STRANGER = "//Bob"
RETENTION = 150
"""The blocks after which a task is pruned: more than it takes to build a world."""
INTERVAL = 2
FALSE_STEPS = {"false first step": 0, "false last step": STEPS - 1}
DEVIATIONS: dict[str, dict[str, Any]] = {
    "other first weights": {"first_weights": 1},
    "other architecture": {"architecture": 1, "stated": 1},
    "hidden architecture": {"architecture": 1},
    "false configuration": {"stated": 1},
    "other learning rate": {"rate": 0.1},
    "trained on test rows": {"rows": "test"},
    **{lie: {"plan_lie": lie} for lie in PLAN_LIES},
}
"""How the script that ran differs from the published one."""


@dataclass(frozen=True)
class Scoring:
    """How an evaluation is made. Its workers make up to ``false_rows`` wrong predictions right."""

    rows: str = "test"
    submitter: str = SUBMITTER
    copies_labels: bool = False
    false_rows: int = 0
    is_borrowed: bool = False
    """Whether it is another model's."""


SCORINGS = {
    "score on other rows": [Scoring("other")],
    "second score": [Scoring(), Scoring("other")],
    "stranger's score": [Scoring(submitter=STRANGER)],
    "copied labels": [Scoring(copies_labels=True)],
    "false rows": [Scoring(false_rows=scripts.ROWS)],
    "one false row": [Scoring(false_rows=1)],
    "other labels": [Scoring("relabelled")],
    "false second score": [Scoring(), Scoring(copies_labels=True)],
    "borrowed score": [Scoring(), Scoring(is_borrowed=True)],
}


@dataclass(frozen=True)
class Score:
    """A settled evaluation. It ``is_right`` if the model that a user loads from the folder has its metrics."""

    task: bytes
    scoring: Scoring
    accuracy: float
    is_right: bool
    is_local: bool

    @property
    def path(self) -> str:
        return f"evaluations/{'local-' * self.is_local}{self.task[:8].hex()}.json"


class Lab:
    """The scripts and worlds that have been built in a folder. Use `open_lab`. Mutable."""

    def __init__(self, folder: Path, patches: pytest.MonkeyPatch) -> None:
        self.folder = folder
        self.patches = patches
        self._places: dict[Script, Path] = {}
        self._bundles: dict[Script, Bundle] = {}
        self._worlds: dict[tuple[str, str], World] = {}

    def place(self, script: Script) -> Path:
        """Return the folder with a script's files."""
        if script not in self._places:
            self._places[script] = self.folder / "scripts" / str(len(self._places))
            script.write(self._places[script])
        return self._places[script]

    def compile(self, script: Script) -> Bundle:
        """Compile a script's training."""
        if script not in self._bundles:
            place = self.place(script)
            seed_generators("compiling")  # as in the compiler's own process, the file's seed must not be set already
            with chdir(place), _skipping_trial_load(script):
                self._bundles[script] = capture(place / scripts.TRAINING_FILE, place / "compiled")
            assert is_plan(self._bundles[script].record.train) == script.has_plan
            if script.plan_lie:
                self._bundles[script] = self._forge_plan(script)
        return self._bundles[script]

    def _forge_plan(self, script: Script) -> Bundle:
        """Change the order of a compiled plan, or let some steps run a program of another architecture."""
        bundle = self._bundles[script]
        plan = unpack_steps(bundle.record.train)
        other = unpack_steps(self.compile(replace(script, architecture=1, plan_lie="")).record.train)
        order = (plan.order * STEPS)[:STEPS]
        forged = {
            "other order": pack_steps(plan.programs, b"\1" + order[1:]),
            "swapped program": pack_steps([plan.programs[0], other.programs[1]], plan.order),
            "program for the last step": pack_steps([*plan.programs, other.programs[0]], order[:-1] + b"\2"),
        }
        record = codec.replace(bundle.record, train=forged[script.plan_lie])
        (bundle.folder / RECORD_FILE).write_bytes(codec.encode(record))
        return Bundle.open(bundle.folder)

    def world(self, kind: str, deed: str) -> World:
        """Return a world, which is the same whichever were built before it."""
        if (kind, deed) not in self._worlds:
            with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
                self._worlds[kind, deed] = World(self, kind, deed, self.folder / "worlds" / str(len(self._worlds)))
        return self._worlds[kind, deed]

    @cached_property
    def unrelated_node(self) -> Node:
        """A node whose chain has the genesis block of all worlds, more blocks, and none of their tasks."""
        site = start_development(self.folder / "unrelated")
        site.market.chain.skip(RETENTION)
        return _copy_node(site)


@contextmanager
def open_lab(folder: Path) -> Iterator[Lab]:
    """Make chains prune early, and compile task files in this process."""
    with pytest.MonkeyPatch.context() as patches, warnings.catch_warnings(action="ignore"):
        patches.setenv(DRAFT_VARIABLE, "1")
        patches.setenv(DRAFT_NAME_VARIABLE, "tests")
        patches.setenv("XDG_CACHE_HOME", str(folder / "cache"))
        patches.setattr(import_runtime(draft_version(), "pallets.tasks.storage"), "RETENTION", RETENTION)
        patches.setattr(child_process, "subprocess", Compiler(folder / "compiled"))
        patches.setattr(progress, "PATIENCE", math.inf)
        yield Lab(folder, patches)


class World:
    """A chain, a folder that it certifies, and the truth about both. Mutable, since the chain prunes on demand.

    :ivar published: The script that readers get.
    :ivar actual: The script that ran.
    :ivar trainings: The ids of the tasks that trained the model.
    :ivar sound_segments: How many segments of the training precede the first false one.
    :ivar settlements: The chain's records of all tasks.
    """

    def __init__(self, lab: Lab, kind: str, deed: str, home: Path) -> None:
        self.lab = lab
        self.kind: Kind = KINDS[kind]
        self.home = home
        self.folder = home / "model"
        self.published = Script(self.kind.family, has_plan=self.kind.has_plan)
        self.actual = replace(self.published, **DEVIATIONS.get(deed, {}))
        self.hides_earlier_task = deed == "hidden earlier task"
        self.sound_segments = 1 + FALSE_STEPS[deed] // INTERVAL if deed in FALSE_STEPS else math.inf
        self.trainings: list[bytes] = []
        self.scores: list[Score] = []
        self._name = f"{kind}: {deed}"
        self._nodes: dict[str, Node] = {}

        with closing(Notebook(home, lab.patches)) as self._notebook, chdir(lab.place(self.actual)):
            self.site: Site = self._notebook.site
            if self.kind.is_trained and self.kind.origin == LOCAL:
                self._train_locally()
            elif self.kind.is_trained:
                self._train(FALSE_STEPS.get(deed))
            if self.kind.is_scored:
                self.scores = [self._evaluate(scoring) for scoring in SCORINGS.get(deed, [Scoring()])]
        state = self.site.market.state
        self.specs = {name: task.spec for name, task in self._notebook.client.items(tasks.TASKS)}
        self.settlements: dict[bytes, Settlement] = {name: SETTLEMENTS.get(state, name) for name in self.specs}
        assert all(self.settlements.values()), "a task was pruned while its world was built"
        self._nodes["recent"] = _copy_node(self.site)
        self._leave_chain()
        self._write_evaluation_files()

    @property
    def certified_task(self) -> bytes:
        """The task of ``certificate.json``."""
        return self.trainings[-1] if self.trainings else self.scores[0].task

    def node(self, name: str) -> Node:
        """Return the node that `Options.node` names."""
        if name not in self._nodes:
            chain, ledger = self.site.market.chain, self.site.ledger
            built = ledger.head_number
            chain.skip(RETENTION + 1)
            assert not any(SETTLEMENTS.contains(chain.state, task) for task in self.settlements)
            self._nodes["archive"] = _copy_node(self.site)
            ledger.store.window = 1
            self.site.market.run(lambda: ledger.oldest_state() > built, RETENTION)
            self._nodes["pruned"] = _copy_node(self.site)
        return self._nodes[name]

    def _leave_chain(self) -> None:
        """Rewrite what the kind has rewritten, and note the specs of the tasks that no chain has."""
        if self.kind.origin == REWRITTEN:
            rewriting.rewrite_certificate(self.folder)
        for score in self.scores if self.kind.score_origin == REWRITTEN else ():
            rewriting.rewrite_score(self.folder, score.task)
        if self.kind.origin == LOCAL:
            for path in (CERTIFICATE_FILE, *(score.path for score in self.scores)):
                self.specs |= {task.id: task.spec for task in _read_local_tasks(self.folder / path)}

    def _seed(self, step: object) -> None:
        """Seed each step, since what the lab has ready already draws nothing."""
        seed_generators(f"{self._name}, {step}")
        seed_secrets(f"{self._name}, {step}")

    def _train(self, false_step: int | None) -> None:
        start = Start()
        if self.hides_earlier_task:
            start = Start(fine_tunes=self._run(replace(self.actual, rows="test"), start).name)
        with nullcontext() if false_step is None else _cheating(lambda inputs: _halve_rate(inputs, false_step)):
            if self.kind.is_continued:
                start = Start(continues=self._run(self.actual, replace(start, until=STEPS // 2)).name)
            trained = self._run(self.actual, start)
            trained.certify(self.folder, self._notebook.client, include_data=not self.kind.has_private_training)

    def _train_locally(self) -> None:
        self._seed(0)
        names = self.actual.run(self.lab.place(self.actual))
        if self.kind.family == PLAIN:
            arguments = (*names["build"](), names["DATA"])
            sizes = {"steps": names["STEPS"], "batch_size": names.get("BATCH_SIZE")}
            sizes["reinitialize"] = not self.actual.first_weights  # as its task file's `build` does
        else:
            arguments, sizes = (names["build"](),), {}
        request = Request(checkpoint_interval=INTERVAL)
        with _skipping_trial_load(self.actual):
            solvent.train(
                *arguments,
                **sizes,
                local=True,
                request=request,
                certify=self.folder,
                include_data=True,
                accept="folder",
            )
        self.trainings = [task.id for task in _read_local_tasks(self.folder / CERTIFICATE_FILE)]
        assert (b"step_programs" in (self.folder / CERTIFICATE_FILE).read_bytes()) == self.kind.has_plan

    def _run(self, script: Script, start: Start) -> Any:
        bundle = self.lab.compile(script)
        self._seed(len(self.trainings))
        request = replace(_request(self.kind.has_private_training), start=start, checkpoint_interval=INTERVAL, audits=1)
        trained = submit_task(self._notebook.me, bundle, request).result()
        self.trainings.append(trained.name)
        return trained

    def _evaluate(self, scoring: Scoring) -> Score:
        family = self.kind.family
        script = replace(self.actual, first_weights=2) if scoring.is_borrowed else self.actual
        place = self.lab.place(script)
        names = script.run(place)
        has_folder = self.folder.exists() and not scoring.is_borrowed
        model = names["build_model"](scripts.find_weights(self.folder) if has_folder else _find_first(script, place))
        if family == PLAIN:
            arguments = model, scripts.make_rows(family, scoring.rows)
        else:
            arguments = (names["build_trainer"](model, None, scoring.rows),)

        folder = self.home / "other" if scoring.is_borrowed else self.folder
        terms = {"budget": 50, "request": _request(self.kind.has_private_score), "certify": folder}
        terms["include_data"] = not self.kind.has_private_score
        if self.kind.score_origin == LOCAL:
            terms["local"] = True
        with ExitStack() as stack:
            stack.enter_context(_skipping_trial_load(script))
            if scoring.copies_labels:
                stack.enter_context(copying_labels())
            if scoring.false_rows:
                order = _choose_easier_rows(model, family, scoring)
                stack.enter_context(_cheating(lambda inputs: _replace_inputs(inputs, order)))
            submitter = stack.enter_context(closing(Submitter(scoring.submitter, self._notebook.client)))
            self._seed(scoring)
            evaluation = solvent.evaluate(*arguments, account=submitter, **terms)
        if scoring.is_borrowed:
            shutil.copytree(folder / "evaluations", self.folder / "evaluations", dirs_exist_ok=True)

        loaded = scripts.load_as_user(self.published, self.lab.place(self.published), self.folder)
        measured = scripts.measure(loaded, family, scoring.rows)
        is_right = all(math.isclose(evaluation.metrics[name], measured[name], abs_tol=1e-5) for name in measured)
        if scoring.copies_labels or scoring.false_rows or scoring.is_borrowed:
            assert not is_right, "this lie changes nothing"
        elif self.actual == self.published:
            assert is_right, f"an honest evaluation gave {evaluation.metrics}, and PyTorch {measured}"
        return Score(
            evaluation.task, scoring, evaluation.metrics["accuracy"], is_right, self.kind.score_origin != CHAIN
        )

    def _write_evaluation_files(self) -> None:
        """The evaluation file loads what a training gave, and otherwise the weights that the publisher claims."""
        first = _find_first(self.published, self.lab.place(self.published))
        weights = scripts.find_weights(self.folder) if self.kind.is_trained else first
        (self.home / "evaluation.py").write_text(self.published.render_evaluation(weights))
        (self.home / "architecture.py").write_text(self.published.render_evaluation(None))


def _find_first(script: Script, place: Path) -> Path | None:
    """Return the file of a script's first weights. A library's model has those of its base."""
    return place / scripts.WEIGHTS_FILE if script.family == PLAIN else None


def _read_local_tasks(statement: Path) -> tuple[Any, ...]:
    return split_statement(statement.read_bytes(), is_local=True)[1].tasks


def _request(is_private: bool) -> Request:
    readers = tuple(to_ss58(account(name)) for name in (SOLVER, VERIFIER)) if is_private else ()
    return Request(price_limit=10, readers=readers)


def _copy_node(site: Site) -> Node:
    """Return a node that stays at the chain's present block."""
    genesis = site.client.call("chain_getGenesis")
    return Node(open_ledger(site.market.chain.database.copy("node"), genesis, None), genesis)


def _skipping_trial_load(script: Script) -> Any:
    """A submitter who states another configuration does not let the compiler mark its task."""
    if script.stated == script.architecture:
        return nullcontext()
    return mock.patch.object(reloading, "_list_differences", side_effect=lambda *_: iter(()))


def _cheating(change: Callable[[Inputs], Inputs]) -> Any:
    """Let the solver and the verifier agree on other inputs, so that a false result passes its audit."""
    fetch = task_inputs.fetch_inputs
    return mock.patch.object(task_inputs, "fetch_inputs", lambda *arguments: change(fetch(*arguments)))


def _halve_rate(inputs: Inputs, step: int) -> Inputs:
    scalars = inputs.scalars.copy()
    scalars[step] /= 2
    return Inputs(inputs.fields, scalars)


def _choose_easier_rows(model: Any, family: str, scoring: Scoring) -> list[int]:
    """Return for each row the one whose inputs false workers use: if possible, one that is predicted as its label."""
    predicted = scripts.predict(model, family, scoring.rows).argmax(1).tolist()
    labels = scripts.make_rows(family, scoring.rows)[1].tolist()
    order = list(range(len(labels)))
    wrong = [row for row in order if predicted[row] != labels[row]]
    for row in wrong[: scoring.false_rows]:
        order[row] = predicted.index(labels[row]) if labels[row] in predicted else row - 1
    return order


def _replace_inputs(inputs: Inputs, order: list[int]) -> Inputs:
    fields = {name: rows if name == "labels" else np.array(rows[order]) for name, rows in inputs.fields.items()}
    return Inputs(fields, inputs.scalars)
