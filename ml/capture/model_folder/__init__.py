"""What a trained model's folder needs besides its weights, and whether its library could load it."""
