"""The names by which a task shows that it trained on completions which its own model sampled."""

from __future__ import annotations

FOREIGN_TOKENS = "rollouts.foreign_tokens"
"""The state tensor, of one 32-bit number, in which the steps count the tokens that the model did not draw."""
COMPLETIONS = "completions"
"""The field of a batch that has the sampled tokens."""
ADVANTAGES = "advantages"
"""The field with how much better each completion's reward is than those of its group."""
IS_SCORED = "is_scored"
"""The field that is 0 for a completion for which every reward function has returned None."""
