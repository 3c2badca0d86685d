"""What Solvent does with each setting of TRL's online trainers, beyond those that all trainers have.

An argument that is listed neither here nor in ``training_arguments.py`` is refused, unless it has its default value.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

from solvent.ml.capture.frontends.trainers.callers import find_use_of_weights, is_users_hook
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.frontends.trainers.libraries.replaced_names import validate_replaced_names
from solvent.ml.capture.frontends.trainers.libraries.training_arguments import validate_arguments
from solvent.ml.capture.frontends.trainers.libraries.unsupported_trainers import find_online_class

_OF_SAMPLING = """
    num_generations num_generations_eval generation_batch_size steps_per_generation top_p top_k min_p generation_kwargs
    chat_template_kwargs
"""
_OF_THE_LOSS = """
    reward_weights multi_objective_aggregation scale_rewards normalize_advantages reward_clip_range epsilon epsilon_high
    delta sapo_temperature_neg sapo_temperature_pos vespo_k_pos vespo_lambda_pos vespo_k_neg vespo_lambda_neg
    importance_sampling_level mask_truncated_completions entropy_coef off_policy_mask_threshold use_bias_correction_kl
"""
_OF_THE_LOGS = "log_completions log_multimodal num_completions_to_print log_unique_prompts log_completions_hub_repo"
_OF_SPEED = "cast_lm_head_to_fp32 cache_implementation ds3_gather_for_generation"
_UNREAD = """
    vllm_mode vllm_model_impl vllm_enable_sleep_mode vllm_structured_outputs_regex vllm_server_base_url vllm_server_host
    vllm_server_port vllm_server_timeout vllm_group_port vllm_gpu_memory_utilization vllm_max_model_length
    vllm_tensor_parallel_size vllm_importance_sampling_correction vllm_importance_sampling_mode
    vllm_importance_sampling_clip_max vllm_importance_sampling_clip_min vllm_importance_sampling_cap
    transformers_continuous_batching_config max_tool_calling_iterations entropy_coef_min entropy_coef_max
    entropy_coef_delta entropy_target
"""
ACCEPTED = frozenset(f"{_OF_SAMPLING} {_OF_THE_LOSS} {_OF_THE_LOGS} {_OF_SPEED} {_UNREAD}".split())
"""Arguments that are honoured, that concern only speed and precision, or that only a refused argument reads."""

OWN_SAMPLER = "Solvent samples with its own exact kernels"
REFUSED = {
    **dict.fromkeys(("use_vllm", "use_transformers_continuous_batching", "use_transformers_paged"), OWN_SAMPLER),
    "num_iterations": "each completion must be trained on once, by the weights that drew it",
    "repetition_penalty": "the sampler has only temperature, top_k, top_p and min_p",
    "top_entropy_quantile": "a step cannot take a quantile of its tokens",
    "use_adaptive_entropy": "the coefficient of the entropy must be constant",
    "neftune_noise_alpha": "the noise would change which tokens are drawn",
    "enable_jit_checkpoint": "the exact state is saved only between two updates",
}
"""Arguments that must keep their default, each with the reason."""

_OVERRIDABLE = """
    _calculate_rewards create_optimizer create_scheduler create_optimizer_and_scheduler get_decay_parameter_names
    get_optimizer_cls_and_kwargs get_train_dataloader get_eval_dataloader get_test_dataloader _get_train_sampler
    _get_eval_sampler _set_signature_columns_if_needed _tokenize_prompts train log log_metrics save_metrics save_state
    evaluate evaluation_loop predict prediction_step save_model _save _save_checkpoint _maybe_log_save_evaluate
    create_model_card push_to_hub floating_point_ops
"""
OVERRIDABLE = frozenset(_OVERRIDABLE.split())
"""The methods that run as they do without Solvent, so that a subclass may override them."""
DIVISIBLE = "make per_device_train_batch_size a multiple of num_generations"


def is_rloo(trainer: Any) -> bool:
    """Return whether an online trainer is RLOO's, which subtracts the KL penalty from the rewards."""
    kind = find_online_class(trainer)
    return kind is not None and kind.__name__ == "RLOOTrainer"


def validate_trainer(trainer: Any) -> None:
    """Raise `UnsupportedTrainer` for an override, argument or callback that would not act as it does in TRL."""
    _validate_overrides(trainer)
    validate_replaced_names(trainer)
    has_optimizer = trainer.optimizer is not None or trainer.optimizer_cls_and_kwargs is not None
    validate_arguments(trainer.args, has_optimizer, ACCEPTED, REFUSED)
    if refusals := [*_list_refused_parts(trainer), *_list_refused_combinations(trainer)]:
        raise UnsupportedTrainer("; and ".join(refusals))
    for callback in trainer.callback_handler.callbacks:
        if refusal := find_use_of_weights(callback, [name for name in dir(callback) if name.startswith("on_")]):
            raise UnsupportedTrainer(refusal)


def _validate_overrides(trainer: Any) -> None:
    base = find_online_class(trainer)
    assert base is not None
    for owner in (trainer, *(kind for kind in type(trainer).__mro__ if kind not in base.__mro__)):
        for name in sorted(vars(owner).keys() - OVERRIDABLE):
            own = getattr(base, name, None)
            current = getattr(trainer, name, None)
            if inspect.isfunction(own) and not name.startswith("__") and getattr(current, "__func__", current) != own:
                raise UnsupportedTrainer(
                    f"{type(trainer).__name__} overrides {name}, but Solvent samples and trains in its own programs, "
                    f"which may bypass it: use {base.__name__}'s own. Rewards, data, optimizer, logs, evaluation and "
                    "saving may be overridden"
                )


def _list_refused_parts(trainer: Any) -> Iterator[str]:
    """Yield the refusals of the constructor's arguments."""
    for name, attribute in (("environment_factory", "environment_factories"), ("tools", "tools")):
        if getattr(trainer, attribute, None):
            yield f"`{name}` is not supported: a completion may hold only tokens that the model drew. Remove it"
            break  # an environment's methods become tools
    if getattr(trainer, "rollout_func", None):
        yield f"`rollout_func` is not supported: {OWN_SAMPLER}. Remove it"
    model = trainer.model
    owners = (model, model.get_base_model()) if hasattr(model, "get_base_model") else (model,)
    if any("generate" in vars(owner) or is_users_hook(owner, "generate") for owner in owners):
        yield f"the model has a `generate` of its own, but {OWN_SAMPLER}: remove it"
    if hasattr(trainer.processing_class, "tokenizer"):
        yield (
            f"{type(trainer.processing_class).__name__} is not supported, since prompts must be text: pass its "
            "tokenizer as processing_class"
        )
    if trainer.ref_model is not None:
        yield (
            f"beta={trainer.beta} needs a second copy of the model, unless only an adapter trains: set beta=0, or pass "
            "a peft_config such as LoraConfig()"
        )
    if getattr(trainer, "aux_loss_enabled", False):
        yield "the router's auxiliary loss is not supported: set router_aux_loss_coef=0"
    if trainer.num_iterations != 1:
        yield f"trainer.num_iterations={trainer.num_iterations} is not supported: {REFUSED['num_iterations']}"


def _list_refused_combinations(trainer: Any) -> Iterator[str]:
    """Yield the refusals of settings under which an update depends on how TRL shuffles a round's rows."""
    arguments = trainer.args
    steps = arguments.steps_per_generation
    if arguments.gradient_accumulation_steps % steps:
        yield (
            f"steps_per_generation={steps} (generation_batch_size={arguments.generation_batch_size}) does not divide "
            f"gradient_accumulation_steps={arguments.gradient_accumulation_steps}, so later updates would train on "
            "completions of earlier weights: leave steps_per_generation and generation_batch_size out"
        )
    by_batch = (
        f"averages over each of a round's {steps} batches, whose rows TRL shuffles: set steps_per_generation=1, and "
        f"{DIVISIBLE}"
    )
    if steps > 1 and getattr(trainer, "loss_type", None) == "bnpo":
        yield f'loss_type="bnpo" {by_batch}, or use loss_type="dapo"'
    if steps > 1 and getattr(trainer, "entropy_coef", 0):
        yield f"entropy_coef={trainer.entropy_coef} {by_batch}"
    if is_rloo(trainer) and trainer.beta:
        if arguments.per_device_train_batch_size % trainer.num_generations:
            yield f"with beta={trainer.beta}, a step needs all completions of a prompt: {DIVISIBLE}, or set beta=0"
        if trainer.normalize_advantages:
            yield f"normalize_advantages=True is not supported with beta={trainer.beta}: turn one of them off"
