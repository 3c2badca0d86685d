"""The stages of the compiler, which `solvent.ml.capture.compiler` lists, and the record that goes through them."""
