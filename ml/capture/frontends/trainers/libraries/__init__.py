"""What is specific to Transformers, TRL, Sentence Transformers and Lightning."""
