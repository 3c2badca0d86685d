"""The names that Solvent replaces in a library while it runs its loop.

Replacing a name that a release has dropped raises no error. The guard behind it would just never run.
"""

from __future__ import annotations

import sys
from operator import attrgetter
from typing import Any

from solvent.ml.capture.frontends.library_versions import TESTED, get_loaded_version
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer

_OF_TRANSFORMERS = """
    compute_loss training_step get_batch_samples get_train_dataloader evaluate log floating_point_ops _get_grad_norm
    _maybe_log_save_evaluate _run_epoch _save_checkpoint _load_from_checkpoint _load_scaler
    callback_handler.on_step_begin callback_handler.on_substep_end callback_handler.on_log callback_handler.on_train_end
    _load_best_model callback_handler.on_evaluate callback_handler.on_save
"""
_OF_ACCELERATE = """
    accelerator.clip_grad_norm_ accelerator.gather_for_metrics accelerator.prepare_model accelerator.native_amp
    accelerator.scaler accelerator.device_placement accelerator.dataloader_config.data_seed
    accelerator.gradient_state.sync_gradients
"""
_OF_LIGHTNING = """
    save_checkpoint _run_sanity_check fit_loop.setup_data fit_loop.on_run_end fit_loop.epoch_loop.run
    fit_loop.epoch_loop.val_loop.run strategy.on_train_batch_start strategy.training_step strategy.optimizer_step
    strategy.load_model_state_dict strategy.precision_plugin.backward strategy.remove_checkpoint
    fit_loop.epoch_loop.val_loop._on_evaluation_end fit_loop.epoch_loop.val_loop._results.metrics
"""
_OF_ONLINE_TRAINERS = """
    _generate_and_score_completions _calculate_rewards _get_per_token_logps_and_entropies _compute_loss
    _tokenize_prompts _step _buffered_inputs _metrics _logs eos_token_ids accelerator.gather accelerator.reduce
"""
OF_TRAINERS = (
    # A trainer's base class by package and name, the library that has the names, and their paths from the trainer.
    ("transformers.Trainer", "transformers", _OF_TRANSFORMERS),
    ("transformers.Trainer", "accelerate", _OF_ACCELERATE),
    ("trl.KTOTrainer", "trl", "_compute_kl_logps calculate_KL desirable_weight undesirable_weight"),
    ("trl.ORPOTrainer", "trl", "odds_ratio_loss get_batch_logps store_metrics"),
    ("trl.CPOTrainer", "trl", "cpo_loss get_batch_logps store_metrics"),
    ("trl.GRPOTrainer", "trl", _OF_ONLINE_TRAINERS),
    ("trl.RLOOTrainer", "trl", _OF_ONLINE_TRAINERS),
    ("lightning.Trainer", "lightning", _OF_LIGHTNING),
    ("pytorch_lightning.Trainer", "pytorch_lightning", _OF_LIGHTNING),
)
OF_MODULES = (
    # The same for the names in a library's modules, with their paths from its package.
    ("transformers.Trainer", "transformers", "utils.import_utils.is_fake_tensor"),
    ("trl.KTOTrainer", "trl", "trainer.kto_trainer.torch"),
    *(
        (f"trl.{method.upper()}Trainer", "trl", f"trainer.{method}_trainer.{name}")
        for method in ("grpo", "rloo")
        for name in ("nanmin", "nanmax", "use_adapter", "disable_gradient_checkpointing")
    ),
)
LOWEST_TESTED = dict.fromkeys(("trl.KTOTrainer", "trl.GRPOTrainer", "trl.RLOOTrainer"), "1.20")
"""The trainers that need a later release than their library's oldest. TRL 1.0 has another implementation of KTO."""


def validate_replaced_names(trainer: Any) -> None:
    """Raise `UnsupportedTrainer` if a trainer's library lacks a name that Solvent replaces."""
    bases = {f"{kind.__module__.partition('.')[0]}.{kind.__name__}" for kind in type(trainer).__mro__}
    for base, library, paths in OF_TRAINERS:
        if base in bases:
            _require(trainer, type(trainer).__name__, paths, library, base)
    for base, library, paths in OF_MODULES:
        if base in bases:
            _require(sys.modules[library], library, paths, library, base)


def _require(owner: Any, owner_name: str, paths: str, library: str, base: str) -> None:
    for path in paths.split():
        try:
            attrgetter(path)(owner)
        except AttributeError:
            tested = TESTED[library]._replace(lowest=LOWEST_TESTED.get(base, TESTED[library].lowest))
            version = get_loaded_version(library)
            raise UnsupportedTrainer(
                f"{tested.package} {version} has no {owner_name}.{path}, which Solvent replaces to "
                f"run the training: `pip install --upgrade '{tested.package}{tested.specifier},!={version}'` installs "
                "a release that has it"
            ) from None
