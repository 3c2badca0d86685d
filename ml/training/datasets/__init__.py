"""Datasets as the chain commits to them: fields, dtypes and the .npz reader."""
