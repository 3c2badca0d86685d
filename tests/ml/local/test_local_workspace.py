"""The compiled calls of a local model stay on disk for as long as something refers to them."""

from solvent.ml.local.held_results import Workspace


def test_each_call_has_its_own_folder_until_the_workspace_is_gone() -> None:
    workspace = Workspace()
    folders = [workspace.make_folder() for _ in range(3)]
    assert len(set(folders)) == 3
    assert all(folder.is_dir() for folder in folders)
    del workspace
    assert not any(folder.exists() for folder in folders)
