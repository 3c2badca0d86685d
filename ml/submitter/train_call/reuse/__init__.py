"""Is this training already paid? What identifies a training, and the search for an earlier call's task."""
