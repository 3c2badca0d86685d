"""How a model's tensors are named in a training state and in a saved folder."""
