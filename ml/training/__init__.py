"""One training job: its files and data, its steps from any checkpoint, and its proof."""
