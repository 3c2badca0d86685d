"""From a recording of batches of any shape to samples of one shape: padding, packing and their checks."""
