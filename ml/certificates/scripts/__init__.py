"""`solvent verify --task` with an unmodified script, whose calls of Solvent are answered from the folder."""
