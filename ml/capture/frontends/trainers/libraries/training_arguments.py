"""What Solvent does with each training argument of Transformers, TRL and Sentence Transformers.

A library's argument that is listed nowhere here is refused, unless it has its default value. The fields that the user's
own subclass adds are accepted: only the user's code reads them, and that runs as it does locally.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Mapping
from typing import Any

from solvent.ml.capture.frontends.processes import ONE_WORKER, START_ONE, advise_accumulation
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.libraries.optimizer_names import find_refusal
from solvent.ml.capture.host.user_code import is_installed

_OF_THE_LOOP = """
    per_device_train_batch_size num_train_epochs max_steps learning_rate lr_scheduler_type lr_scheduler_kwargs
    warmup_steps warmup_ratio optim optim_args weight_decay adam_beta1 adam_beta2 adam_epsilon learning_rate_mapping
    gradient_accumulation_steps max_grad_norm seed data_seed accelerator_config dataloader_drop_last
    dataloader_num_workers remove_unused_columns label_names train_sampling_strategy length_column_name batch_sampler
    multi_dataset_batch_sampler sortish_sampler
"""
_OF_DATA_AND_MODEL = """
    model_init_kwargs trust_remote_code chat_template_path dataset_text_field dataset_kwargs dataset_num_proc eos_token
    pad_token max_length truncation_mode shuffle_dataset packing packing_strategy padding_free pad_to_multiple_of
    eval_packing completion_only_loss assistant_only_loss disable_dropout precompute_ref_log_probs
    precompute_ref_batch_size prompts router_mapping max_completion_length padding_value is_encoder_decoder
    teacher_model_name_or_path teacher_model_init_kwargs
"""
_OF_THE_LOSS = """
    label_smoothing_factor average_tokens_across_devices loss_type loss_weights router_aux_loss_coef ld_alpha beta
    f_divergence_type f_alpha_divergence_coef label_smoothing use_weighting discopop_tau desirable_weight
    undesirable_weight center_rewards_coefficient cpo_alpha simpo_gamma alpha lmbda seq_kd neftune_noise_alpha
"""
_OF_THE_REPLAY = """
    output_dir logging_strategy logging_steps logging_first_step log_on_each_node logging_nan_inf_filter log_level
    log_level_replica include_num_input_tokens_seen disable_tqdm report_to run_name project trackio_space_id
    trackio_bucket_id trackio_static_space_id eval_strategy eval_steps eval_delay per_device_eval_batch_size
    prediction_loss_only eval_on_start eval_do_concat_batches eval_use_gather_object eval_accumulation_steps
    include_for_metrics batch_eval_metrics bf16_full_eval fp16_full_eval predict_with_generate generation_max_length
    generation_num_beams generation_config save_only_model save_strategy save_steps save_on_each_node save_total_limit
    push_to_hub hub_token hub_private_repo hub_model_id hub_strategy hub_always_push hub_revision load_best_model_at_end
    metric_for_best_model greater_is_better skip_memory_metrics generate_during_eval ignore_data_skip
    restore_callback_states_from_checkpoint logging_dir
"""
HONOURED = frozenset((_OF_THE_LOOP + _OF_DATA_AND_MODEL + _OF_THE_LOSS + _OF_THE_REPLAY).split())
"""Arguments that the library's own code applies: to what the dry run observes, to the traced loss, or in the replay."""

_OF_SPEED = """
    bf16 fp16 tf32 activation_checkpointing activation_checkpointing_kwargs gradient_checkpointing
    gradient_checkpointing_kwargs activation_offloading torch_compile torch_compile_backend torch_compile_mode use_cache
    torch_empty_cache_steps full_determinism use_cpu dataloader_pin_memory dataloader_persistent_workers
    dataloader_prefetch_factor dataloader_multiprocessing_context use_liger_kernel
"""
_UNREAD = """
    do_train do_eval do_predict local_rank ddp_find_unused_parameters ddp_bucket_cap_mb ddp_broadcast_buffers
    ddp_static_graph ddp_backend ddp_timeout fsdp_config liger_kernel_config optim_target_modules
    resume_from_checkpoint temperature max_new_tokens ref_model_mixup_alpha ref_model_sync_steps
"""
HARMLESS = frozenset((_OF_SPEED + _UNREAD).split())
"""Arguments of speed, memory and precision, and those that only the script or a refused argument reads."""

REFUSED = {
    "auto_find_batch_size": "the batch size must be known before the task is priced",
    "enable_jit_checkpoint": "the trainer does not have the weights between its checkpoints",
    "dataloader_in_order": "the order of batches must be repeatable",
    "sync_ref_model": "a callback would have to change the reference model between steps",
    "debug": "it needs the activations, which stay in the task",
    **dict.fromkeys(("deepspeed", "fsdp", "parallelism_config"), ONE_WORKER),
}
"""Arguments that must keep their default, each with the reason."""
UNKNOWN = "Solvent does not know what it does"
LIBRARIES = ("transformers", "trl", "sentence_transformers")


def validate_arguments(
    arguments: Any, has_optimizer: bool, accepted: Collection[str] = (), refused: Mapping[str, str] | None = None
) -> None:
    """Raise `UnsupportedTrainer` for arguments that cannot be honoured.

    :param has_optimizer: whether ``optim`` is unread.
    :param accepted: with ``refused``, what a kind of trainer adds to the tables above.
    """
    reasons = {**REFUSED, **(refused or {})}
    unchecked = HONOURED.union(HARMLESS, accepted) - reasons.keys()
    problems = []
    for name, field in _find_library_fields(type(arguments)).items():
        if not field.init or name in unchecked:
            continue
        value = getattr(arguments, name)
        if not _is_default(value, field):
            problems.append(f"{name}={value!r:.60} is not supported: {reasons.get(name, UNKNOWN)}")
    optim = getattr(arguments.optim, "value", arguments.optim)
    if not has_optimizer and (refusal := find_refusal(optim)):
        problems.append(f"optim={optim!r} {refusal}")
    refusals = [_refuse_several_devices(arguments)]
    if problems:
        refusals.insert(0, f"{'; '.join(problems)}. Change or remove this in {type(arguments).__name__}")
    if any(refusals):
        raise UnsupportedTrainer("; and ".join(filter(None, refusals)))


def _refuse_several_devices(arguments: Any) -> str:
    """Return the refusal of several processes or GPUs, which says how one gets the same batch; empty for one."""
    processes = arguments.world_size
    rows = arguments.per_device_train_batch_size
    if processes > 1:
        batches = arguments.gradient_accumulation_steps
        advice = advise_accumulation(processes, "gradient_accumulation_steps", batches, rows)
        if arguments.accelerator_config.split_batches:
            advice = f"keep the batch size: with split_batches, each update already has {rows * batches:,} rows"
        return f"the script runs in {processes} processes, but {ONE_WORKER}: {START_ONE}, and {advice}"
    if arguments.n_gpu > 1:
        return (
            f"the trainer uses {arguments.n_gpu} GPUs, but {ONE_WORKER}: start the script with CUDA_VISIBLE_DEVICES=0 "
            f"or set use_cpu=True, and set per_device_train_batch_size={rows * arguments.n_gpu} instead of {rows} to "
            "keep the batch"
        )
    return ""


def _find_library_fields(kind: type) -> dict[str, dataclasses.Field[Any]]:
    """Return the fields that libraries declare, with their defaults there: the user's subclass may set others."""
    fields: dict[str, dataclasses.Field[Any]] = {}
    for base in reversed(kind.__mro__):
        if _is_library(base.__module__) and dataclasses.is_dataclass(base):
            fields |= {field.name: field for field in dataclasses.fields(base)}
    return fields


def _is_library(module_name: str) -> bool:
    """Return whether a module belongs to a library of trainers, or to any other installed package."""
    return module_name.partition(".")[0] in LIBRARIES or is_installed(module_name)


def _is_default(value: Any, field: dataclasses.Field[Any]) -> bool:
    """Return whether an argument has its default. The library rewrites some empty ones: None becomes [], say."""
    default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
    if value == default:
        return True
    return default in (None, "") and isinstance(value, list | dict) and not value
