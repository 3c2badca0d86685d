"""What a solver must deliver: downloading a task's states, demanding them, and verifying its proof."""
