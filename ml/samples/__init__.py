"""Dataset loading: converts common data formats to named fields in the chain's dtypes."""
