"""What is true of a case's folder, given the files that its reader passes. It follows from how both were made."""

from __future__ import annotations

import math
from dataclasses import dataclass

from tests.finetuning.claims import scripts
from tests.finetuning.claims.cases import PLAIN, SIDE_CHAIN, Case
from tests.finetuning.claims.scripts import Script
from tests.finetuning.claims.worlds import Score, World

FILES = ("training", "evaluation", "architecture")
COMPILED = ("compiled", "submitted")


@dataclass(frozen=True)
class Truth:
    """The facts of one run of the command: before the case's evidence is removed, or after."""

    world: World
    case: Case
    removed: str = ""

    # -- The reader's inputs

    @property
    def script(self) -> Script:
        """The script that the reader has."""
        return self.world.actual if self.case.options.task == "submitted" else self.world.published

    @property
    def asked_rows(self) -> str:
        """The rows with which the reader asks to check the scores; empty for none."""
        options = self.case.options
        if options.data and not options.replay:
            return options.data
        return "test" if options.task in FILES else ""

    def has_rows(self, score: Score) -> bool:
        """Return whether any of the reader's inputs has a score's rows, in any order."""
        held = {self.asked_rows.replace("reordered", "test"), "test" if self.case.options.task else ""}
        return score.scoring.rows in held

    @property
    def scores(self) -> list[Score]:
        return [] if self.removed == "evaluations" else self.world.scores

    @property
    def asked_scores(self) -> list[Score]:
        """The scores that the reader has not left out with ``--allow``."""
        return self.scores[:-1] if "score" in self.case.options.allow else self.scores

    # -- The claims

    @property
    def has_settled(self) -> bool:
        """The certified task ended with the folder's weights, on the reader's chain if there is one."""
        return self.case.edit != "weights" and self.case.forged != SIDE_CHAIN

    @property
    def has_files_weights(self) -> bool:
        """The folder has the weights that the task file loads, if that is all that it does with them."""
        is_compared = self.case.options.task == "evaluation" and not self.world.kind.is_trained
        return not is_compared or self.script.first_weights == self.world.actual.first_weights

    @property
    def has_files_configuration(self) -> bool:
        """The folder states the configuration and the tokenizer of the reader's script."""
        if self.script.family == PLAIN:
            return True
        return self.case.edit not in ("configuration", "tokenizer") and self.world.actual.stated == self.script.stated

    @property
    def is_configuration_true(self) -> bool:
        """The folder loads as the model that ran, which is the task file's too."""
        actual = self.world.actual
        if self.case.options.task and self.script.architecture != actual.architecture:
            return False
        if actual.family == PLAIN:
            return True
        is_intact = self.case.edit not in ("configuration", "tokenizer", "added file") and self.removed != "tokenizer"
        return is_intact and actual.stated == actual.architecture

    @property
    def is_training_true(self) -> bool:
        """The certified tasks are those of the reader's script, data and first weights, and there was no other."""
        world = self.world
        is_same = self.script.training == world.actual.training and not world.hides_earlier_task
        return world.kind.is_trained and is_same

    @property
    def is_computation_true(self) -> bool:
        """The tasks of the certificate give these weights. An evaluation leaves them as they are."""
        return self.case.edit != "weights" and self.world.sound_segments == math.inf

    def is_right(self, score: Score) -> bool:
        """Return whether the model that the folder loads as has the stated score on that score's rows."""
        is_edited = self.case.edit in ("results", "metrics") and score is self.world.scores[0]
        return score.is_right and not is_edited and self.case.edit not in ("weights", "configuration")

    def has_files_program(self, score: Score) -> bool:
        """Return whether a score's program is an honest evaluation of the task file's model."""
        return not score.scoring.copies_labels and self.world.actual.architecture == self.script.architecture

    def measure_accuracy(self, rows: str) -> float:
        """Return the accuracy of the task file's model with the folder's weights."""
        build_model = self.script.run(self.world.lab.place(self.script))["build_model"]
        model = build_model(scripts.find_weights(self.world.folder))
        return scripts.measure(model, self.script.family, rows)["accuracy"]

    def list_claims(self, standing: str) -> dict[str, bool]:
        """Return which claims are true. The chain's proof of the weights says nothing about a task file."""
        claims = {
            "weights": self.has_settled and (standing == "chain" or self._are_weights_checkable()),
            "configuration": self.is_configuration_true,
            "training": self.is_training_true and self.case.options.task in FILES,
            "computation": self.is_computation_true,
            "README.md": False,
            "test rows": bool(self.case.options.task or self.asked_rows),
        }
        return claims | {score.path: self.is_right(score) and self.has_rows(score) for score in self.scores}

    def _are_weights_checkable(self) -> bool:
        """Without a chain, a reader can check trained weights only by computing them."""
        if self.case.names_chain or not self.world.kind.is_trained:
            return self.has_files_weights
        return self.is_computation_true and self.case.options.replay == "all"

    def list_promises(self) -> dict[str, bool]:
        """Return what exit code 0 promises with the case's options, and whether each holds."""
        options = self.case.options
        promises = {
            "the weights have settled": self.has_settled,
            "no file was changed": not self._has_changed_file(),
            "the scores are of these weights": not any(score.scoring.is_borrowed for score in self.scores),
        }
        if options.task:
            promises["the weights are the file's"] = self.has_files_weights
            promises["the configuration is the file's"] = self.has_files_configuration
        if options.task in ("training", *COMPILED):
            promises["this training took place"] = self.is_training_true
        if options.replay:
            segments = math.inf if options.replay == "all" else int(options.replay)
            promises["the replayed segments are right"] = self.world.sound_segments >= segments
        if options.is_self_replay:
            promises["the scores' programs give their results"] = not any(
                score.scoring.false_rows for score in self.asked_scores
            )

        # Not even --allow leaves out such a score.
        unwitnessed = [score for score in self.scores if score.is_local or not self.case.names_chain]
        if unwitnessed:
            is_repeated = all(map(self._is_replayed_whole, unwitnessed)) or options.task in (*FILES, *COMPILED)
            promises["the scores without a witness were computed again"] = is_repeated and not any(
                score.scoring.false_rows for score in unwitnessed
            )
        if not self.case.names_chain:
            may_be_whole = options.replay == "all" if self.world.kind.is_trained else bool(options.replay)
            promises["everything was replayed"] = may_be_whole
            promises["the programs give the weights"] = self.is_computation_true

        compared = [score for score in self.asked_scores if score.scoring.rows == self.asked_rows]
        if options.task in FILES:
            promises["the scores ran the file's program"] = all(map(self.has_files_program, compared))
        if options.spot_check and self.asked_scores:
            promises["the spot check had its rows"] = any(map(self.has_rows, self.asked_scores))
        if options.spot_check == "all":
            promises["the scores are right"] = all(map(self.is_right, compared))
        return promises

    def _is_replayed_whole(self, score: Score) -> bool:
        """Return whether ``--replay`` runs all of a score. A number limits the training if there is one."""
        replay = self.case.options.replay
        if replay in ("", "all") or self.world.kind.is_trained:
            return replay == "all"
        spec = self.world.specs[score.task]
        return int(replay) * spec.checkpoint_interval >= spec.steps

    def _has_changed_file(self) -> bool:
        """Return whether a file was changed that the reader has not accepted, and whose claim is still there."""
        allowed = self.case.options.allow
        match self.case.edit:
            case "" | "own card":  # a card may have the publisher's own scores
                return False
            case "card":
                return "card" not in allowed
            case "added file":
                return "files" not in allowed
            case "configuration" | "tokenizer":
                return not (self.world.kind.has_private_training and "files" in allowed)
            case "results" | "metrics":
                return bool(self.scores)
        return True
