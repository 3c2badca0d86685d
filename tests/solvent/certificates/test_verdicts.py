"""Which folders are verified, which only have certified weights, and what ``--task`` says of a submitter's format."""

from __future__ import annotations

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from solvent.certificates import InvalidCertificate, Unconfirmed, verifying
from solvent.certificates.findings import KEPT_FORMAT, NO_TOKENIZER, STATED_FORMAT, describe_training
from solvent.certificates.folder import MAX_FILE_BYTES
from solvent.certificates.records import Certified
from solvent.certificates.statement import CARD_FILE, MODEL_FILE
from solvent.certificates.weights import Leaf
from solvent.cli.verify import command
from solvent.formats.model_format import ADAPTER_FILE, ALTERED_MODEL, ModelFormat
from solvent.ml.certificates import formats
from solvent.ml.training.bundle import COMPANIONS, FEATURES_FIELD, FORMAT_FILE
from solvent.ml.training.environment import Environment
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.saved_models.model_folder import explain_unfixed_files
from solvent.runtime import codec
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets.proofs import Origin
from tests.solvent.certificates.chains import PLAN, SOLVER, VERIFIER, forge_certificate, read_evidence, rewrite_digests
from tests.solvent.certificates.conftest import Settled
from tests.solvent.certificates.model_formats import FORMAT, PART, STAMPED, TOKENIZER, configure, digest_texts
from tests.solvent.certificates.verifying import verify
from tests.support.verdicts import ACCEPTING, verify_accepting

pytestmark = pytest.mark.extended
DOUBLED = {"attention.base_layer.out_proj.lora_B.weight": "w"}


def write_texts(folder: Path, texts: dict[str, str]) -> None:
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


@pytest.fixture(scope="module")
def complete(dev: Settled, tmp_path_factory: pytest.TempPathFactory) -> Settled:
    """A folder with a configuration and companions."""
    task_id = dev.site.settle_with(FORMAT, PLAN._replace(salt=30))
    folder = tmp_path_factory.mktemp("complete") / "model"
    write_texts(folder.with_name("model-task") / COMPANIONS, TOKENIZER)
    dev.site.certify(task_id, folder)
    (folder / input_files.FOLDER).mkdir(parents=True)
    input_files.write_environment(folder, task_id, Environment.of_process(1))
    return Settled(dev.site, task_id, folder)


def test_each_verdict_has_its_first_line_and_exit_code(complete: Settled, tmp_path: Path) -> None:
    folder = complete.copy(tmp_path / "model")

    def run(*options: str) -> tuple[int, str]:
        result = CliRunner().invoke(
            command, [str(folder), "--genesis", complete.site.genesis.hex(), *ACCEPTING, *options]
        )
        return result.exit_code, result.stdout.partition(str(folder))[0]

    assert run() == (0, "Verified ")
    (folder / "adapter_config.json").touch()
    assert run() == run("--allow", "*") == (3, "Not confirmed ")
    assert run("--allow", "./adapter_config.json") == (0, "Verified ")
    (folder / "config.json").write_text("{}")
    assert run("--allow", "config.json") == (1, "Failed ")


def test_python_callers_must_opt_in_to_the_second_verdict(complete: Settled, tmp_path: Path) -> None:
    folder = complete.copy(tmp_path / "model")
    assert STATED_FORMAT in verify_accepting(folder, complete.site.genesis).findings.assumed
    (folder / "extra.bin").touch()
    with pytest.raises(Unconfirmed, match=r"`extra\.bin`") as raised:
        verify_accepting(folder, complete.site.genesis)
    assert raised.value.verified.uncovered == ["extra.bin"]
    assert not verify_accepting(folder, complete.site.genesis, accept_unconfirmed=True).ok
    allowed = verify_accepting(folder, complete.site.genesis, allow=["extra.bin"])
    assert "You allowed these files" in allowed.findings.warnings[-1]


HARMLESS = """
    LICENSE LICENSE-2.0.txt Licence.txt NOTICE assets/loss.PNG model.sig train.log runs/a/events.out.tfevents.1.host.2.0
    .gitattributes .git/HEAD .git/objects/pack/a.pack .git/refs/heads/tokenizer.fix 1_Pooling/README
    .cache/huggingface/.gitignore .cache/huggingface/download/tokenizer.json.metadata .cache/huggingface/trees/0a.json
"""
DANGEROUS = """
    adapter_config.json model.safetensors.index.json pytorch_model.bin modeling.py custom_generate/generate.py
    additional_chat_templates/a.jinja additional_chat_templates/events.out.tfevents.1.jinja 1_Pooling/model.safetensors
    LICENSE.py LICENSE.model README.md.json LICEN\u017fE tokenizer.model.png tekken.json.sig notes.txt logs/config.json
    .git/config.json .git/a/model.onnx .cache/a.metadata .cache/huggingface/model.safetensors sub/.git/HEAD
"""


def test_only_files_that_no_loader_reads_are_harmless_and_all_are_listed(complete: Settled, tmp_path: Path) -> None:
    folder = complete.copy(tmp_path / "model")
    write_texts(folder, dict.fromkeys(HARMLESS.split(), ""))
    document = verify(complete.site, folder)
    written = [CARD_FILE, input_files.name_environment(complete.task)]
    assert (document["ok"], document["harmless"]) == (True, sorted([*written, *HARMLESS.split()]))
    write_texts(folder, dict.fromkeys([*DANGEROUS.split(), "a.png\n"], ""))
    (folder / "tokenizer.json").mkdir()
    (folder / "link.png").symlink_to(folder / "assets")
    (folder / "broken.png").symlink_to("nowhere")
    document = verify(complete.site, folder)
    assert document["verdict"] == "unconfirmed"
    assert document["uncovered"] == sorted([*DANGEROUS.split(), "a.png\n", "tokenizer.json", "link.png", "broken.png"])


def test_the_links_of_the_hubs_cache_are_followed(complete: Settled, tmp_path: Path) -> None:
    snapshot = complete.copy(tmp_path / "snapshots" / "main")
    (tmp_path / "blobs").mkdir()
    for number, path in enumerate([path for path in snapshot.rglob("*") if path.is_file()]):
        path.rename(tmp_path / "blobs" / str(number))
        path.symlink_to("../" * (len(path.relative_to(tmp_path).parts) - 1) + f"blobs/{number}")
    assert verify_accepting(snapshot, complete.site.genesis).ok


@pytest.mark.skipif(not Path("/proc/self/cwd").exists(), reason="needs Linux")
@pytest.mark.parametrize("target", ["/proc/self/cwd", "//proc/self/cwd", "../beside"])
def test_a_link_that_depends_on_the_process_fails(
    complete: Settled, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    folder = complete.copy(tmp_path / "model")
    monkeypatch.chdir(tmp_path)
    (folder / "vocab.txt").rename("vocab.txt")
    Path("beside").symlink_to("/proc/self/cwd")
    (folder / "vocab.txt").symlink_to(f"{target}/vocab.txt")
    with pytest.raises(InvalidCertificate, match="differs from process to process"):
        verify_accepting(folder, complete.site.genesis)


def test_a_changed_companion_fails_and_a_missing_one_is_unconfirmed(complete: Settled, tmp_path: Path) -> None:
    folder = complete.copy(tmp_path / "model")
    (folder / "1_Pooling/config.json").write_text('{"pooling_mode": "max"}')
    assert verify(complete.site, folder, "--allow", "1_Pooling/config.json")["verdict"] == "failed"
    shutil.rmtree(folder / "1_Pooling")
    document = verify(complete.site, folder)
    assert document["missing"] == ["1_Pooling/config.json"]
    assert "unusable without them" in document["unconfirmed"][0]


def test_the_card_may_be_edited_or_removed(complete: Settled, tmp_path: Path) -> None:
    folder = complete.copy(tmp_path / "model")
    (folder / CARD_FILE).write_text("Every segment was replayed.")
    assert "was edited: it is the publisher's own text" in verify(complete.site, folder)["warnings"][-1]
    rewrite_digests(folder)
    assert "the publisher's own text" in verify(complete.site, folder)["assumed"][-1]
    (folder / CARD_FILE).unlink()
    assert verify(complete.site, folder)["ok"]


def test_leaving_out_subjects_or_programs_turns_no_check_off(complete: Settled, tmp_path: Path) -> None:
    folder = complete.copy(tmp_path / "model")
    (folder / "config.json").unlink()
    rewrite_digests(folder)
    assert verify(complete.site, folder)["verdict"] == "failed"
    forge_certificate(folder, codec.replace(read_evidence(folder), programs=()))
    for name in TOKENIZER:
        (folder / name).unlink()
    (doubt,) = verify(complete.site, folder)["unconfirmed"]
    assert "lacks the init program" in doubt


def test_a_private_model_without_its_configuration_is_unconfirmed(dev: Settled, tmp_path: Path) -> None:
    plan = PLAN._replace(salt=31, readers=(SOLVER, VERIFIER))
    folder = dev.site.certify(dev.site.settle_with(ModelFormat(FORMAT.model), plan), tmp_path / "model")
    assert "fixed no `config.json`" in verify(dev.site, folder)["unconfirmed"][0]
    write_texts(folder, configure(hidden_act="relu"))
    assert verify(dev.site, folder)["uncovered"] == ["config.json"]
    assert verify(dev.site, folder, "--allow", "config.json")["ok"]
    (tmp_path / "model-task" / FORMAT_FILE).write_text(FORMAT.encode())
    refused = verify(dev.site, folder, "--allow", "config.json", "--task", tmp_path / "model-task")
    assert "differs in `hidden_act`" in refused["error"]


def test_a_sentence_transformer_needs_its_modules_also_if_the_task_fixed_none(dev: Settled) -> None:
    verified = verify_accepting(dev.original, dev.site.genesis)

    def list_needed(**changes: Any) -> list[str]:
        return list(verifying._list_needed(verified.certified, verified.weights._replace(**changes)))

    embedder = ModelFormat("", saved={"pooler.bias": "0.model.pooler.bias"})
    assert list_needed(model_format=embedder) == ["config.json", "modules.json"]
    assert list_needed(certified={"0.model.embed_tokens.weight": "w"}) == ["modules.json"]
    assert list_needed(certified={"0.model.weight": "w"}) == []


def test_a_trained_tensor_that_the_folder_leaves_out_is_unconfirmed(dev: Settled) -> None:
    verified = verify_accepting(dev.original, dev.site.genesis)
    leaf = Leaf("f32", (), b"")

    def list_doubts(name: str, certified: Certified = verified.certified) -> list[str]:
        findings = describe_training(certified, verified.weights._replace(omitted={name: leaf}))
        return [doubt.reason for doubt in findings.doubts]

    assert list_doubts("frozen") == []
    assert "a loader has other values: `w`" in list_doubts("w")[0]
    assert "lacks a training program" in list_doubts("w", replace(verified.certified, programs={}))[0]

    # A shard trains too, although it starts from a merge.
    last = verified.certified.last
    shard = replace(last, origins=(Origin(last.id, last.task.final_root, 1, 0),))
    assert "`w`" in list_doubts("w", replace(verified.certified, lineage={last.id: shard}))[0]


@pytest.mark.parametrize(
    ("left_out", "is_confirmed"),
    [(["norm.average"], True), (["frozen.weight", "frozen.running_mean"], True), (["embedding.weight"], False)],
)
def test_an_earlier_adapter_may_lack_only_its_bases_buffers(left_out: list[str], is_confirmed: bool) -> None:
    fixed = ModelFormat("", weights_file=ADAPTER_FILE, saved={"q.lora_A.weight": "q.lora_A.default.weight"})
    expected = replace(fixed, saved=fixed.saved | {name: name for name in left_out})
    assert (formats._without_omitted_buffers(expected, fixed) == fixed) == is_confirmed


def test_a_model_with_a_local_part_is_unconfirmed_also_without_its_local_tensors(dev: Settled) -> None:
    verified = verify_accepting(dev.original, dev.site.genesis)
    last = verified.certified.last
    data = codec.replace(last.spec.data, fields=(codec.replace(last.spec.data.fields[0], name=FEATURES_FIELD),))
    task = codec.replace(last.task, spec=codec.replace(last.spec, data=data))
    certified = replace(verified.certified, lineage={last.id: replace(last, task=task)})
    for uncertified in ([], ["stem.weight"]):
        (doubt,) = describe_training(certified, verified.weights._replace(uncertified=uncertified)).doubts
        assert "converted locally" in doubt.reason


def test_an_adapter_names_its_base_and_nothing_may_take_its_place(dev: Settled, tmp_path: Path) -> None:
    files = {"adapter_config.json": '{"base_model_name_or_path": "logs/base", "auto_map": {"A": "o/r--m.C"}}'}
    adapter = ModelFormat(FORMAT.model, weights_file=ADAPTER_FILE, files=files)
    folder = dev.site.certify(dev.site.settle_with(adapter, PLAN._replace(salt=32)), tmp_path / "model")
    assert "not certified: `auto_map`" in verify(dev.site, folder)["unconfirmed"][0]
    document = verify(dev.site, folder, "--allow", "adapter_config.json")
    assert document["ok"]
    assert "lacks that base. Its configuration names `logs/base`" in " ".join(document["assumed"])
    assert "fixed no tokenizer" in " ".join(document["warnings"])
    write_texts(folder, {"logs/base/a.png": ""})
    assert "for the adapter's base model" in verify(dev.site, folder)["unconfirmed"][-1]


def test_an_adapters_base_must_not_be_among_the_publishers_inputs(dev: Settled, tmp_path: Path) -> None:
    files = {"adapter_config.json": '{"base_model_name_or_path": "model/reproduce"}'}
    adapter = ModelFormat(FORMAT.model, weights_file=ADAPTER_FILE, files=files)
    folder = dev.site.certify(dev.site.settle_with(adapter, PLAN._replace(salt=132)), tmp_path / "model")
    assert "may be files of this folder" in verify(dev.site, folder)["unconfirmed"][0]


def test_an_adapters_configuration_beside_full_weights_is_unconfirmed(dev: Settled, tmp_path: Path) -> None:
    files = configure() | {"adapter_config.json": '{"base_model_name_or_path": "another"}'}
    task_id = dev.site.settle_with(ModelFormat(FORMAT.model, files=files), PLAN._replace(salt=60))
    (doubt,) = verify(dev.site, dev.site.certify(task_id, tmp_path / "model"))["unconfirmed"]
    assert "makes a loader look for an adapter" in doubt


def test_files_that_another_programs_task_fixed_are_an_assumption(complete: Settled) -> None:
    verified = verify_accepting(complete.original, complete.site.genesis)
    base = verified.certified.last

    def list_assumed(program: bytes) -> list[str]:
        spec = codec.replace(base.spec, program=program, init_program=b"", base=base.id)
        continued = replace(base, id=bytes(32), task=codec.replace(base.task, spec=spec))
        certified = replace(verified.certified, lineage={continued.id: continued, base.id: base})
        return describe_training(certified, verified.weights).assumed

    assert KEPT_FORMAT not in list_assumed(base.spec.program)
    assert KEPT_FORMAT in list_assumed(bytes(32))


def test_the_submitter_is_named_and_a_continuation_by_a_third_party_is_warned_of(complete: Settled) -> None:
    verified = verify_accepting(complete.original, complete.site.genesis)
    base = verified.certified.last
    assert f"Account {to_ss58(base.task.submitter)} submitted that task." in verified.findings.established

    def list_warnings(submitter: bytes) -> str:
        task = codec.replace(base.task, submitter=submitter, spec=codec.replace(base.spec, base=base.id))
        lineage = {bytes(32): replace(base, id=bytes(32), task=task), base.id: base}
        return " ".join(describe_training(replace(verified.certified, lineage=lineage), verified.weights).warnings)

    assert "Other accounts" not in list_warnings(base.task.submitter)
    assert "Other accounts than the last task's submitter submitted 1 of the 2 tasks" in list_warnings(bytes(32))


@pytest.mark.parametrize(
    ("salt", "unfixed", "words"), [(61, "Mine.py", "needs `Mine.py`"), (62, ALTERED_MODEL, "as another model")]
)
def test_fetching_a_folder_reports_what_the_task_could_not_fix(
    dev: Settled, tmp_path: Path, salt: int, unfixed: str, words: str
) -> None:
    stated = ModelFormat(FORMAT.model, files=configure(), unfixed=[unfixed])
    folder = dev.site.certify(dev.site.settle_with(stated, PLAN._replace(salt=salt)), tmp_path / "model", False)
    assert words in explain_unfixed_files(folder)
    assert words in (folder / CARD_FILE).read_text().partition("## Not confirmed")[2]


def test_doubtful_settings_stay_unconfirmed_whichever_files_are_there(dev: Settled, tmp_path: Path) -> None:
    companions = {
        "special_tokens_map.json": '{"vocab": "model/NOTICE"}',
        "tokenizer.json": '{"model": {"vocab": "model/NOTICE"}}',
    }
    write_texts(tmp_path / "model-task" / COMPANIONS, companions)
    files = configure(transformers_version="new")
    stated = replace(FORMAT, files=files, companions=digest_texts(companions), unfixed=["code.py"])
    folder = dev.site.certify(dev.site.settle_with(stated, PLAN._replace(salt=36)), tmp_path / "model")
    stamp, special_tokens, tokenizer, code = verify(dev.site, folder)["unconfirmed"]
    assert "malformed version" in stamp
    assert all("not certified: `vocab`" in doubt for doubt in (special_tokens, tokenizer))
    assert "fixed no `code.py`" in code
    write_texts(folder, {"NOTICE": "", "code.py": ""})
    assert len(verify(dev.site, folder)["unconfirmed"]) == 4
    assert verify_accepting(folder, dev.site.genesis, allow=[*files, *companions, "code.py"]).ok


def test_a_submitter_cannot_hide_from_the_task_file_what_the_model_needs(complete: Settled, tmp_path: Path) -> None:
    complete.site.compile(complete.task, tmp_path)
    (tmp_path / FORMAT_FILE).write_text(replace(FORMAT, unfixed=["code.py"]).encode())
    (doubt,) = verify(complete.site, complete.original, "--task", tmp_path)["unconfirmed"]
    assert "did not fix: `code.py`" in doubt


@pytest.mark.parametrize(
    ("changes", "companions", "verdict", "cause"),
    [
        ({}, TOKENIZER, "verified", ""),
        ({"files": configure(transformers_version="6")}, TOKENIZER | {STAMPED: '{"__version__": {}}'}, "verified", ""),
        ({"files": configure(text=PART | {"transformers_version": "6"})}, TOKENIZER, "verified", ""),
        (
            {"files": configure(alpha_pattern={"a": 1, "b": 2, "__version__": 3})},
            TOKENIZER,
            "failed",
            "`alpha_pattern`",
        ),
        ({"files": configure(hidden_act="relu")}, TOKENIZER, "failed", "differs in `hidden_act`"),
        ({"files": configure(alpha_pattern={"b": 2, "a": 1})}, TOKENIZER, "failed", "differs in `alpha_pattern`"),
        ({"files": configure(bias=None)}, TOKENIZER, "failed", "differs in `bias`"),
        ({"files": configure() | {"generation_config.json": "{}"}}, TOKENIZER, "failed", "`generation_config.json`"),
        ({"files": {}}, TOKENIZER, "failed", "`config.json`"),
        ({"saved": {"v": "w"}}, TOKENIZER, "failed", "under other names: `v`"),
        ({"transient": ["w"]}, TOKENIZER, "failed", "under other names: `w`"),
        ({"weights_file": ADAPTER_FILE}, TOKENIZER, "failed", f"the task saves {MODEL_FILE}"),
        ({}, TOKENIZER | {"vocab.txt": "bad\ngood\n"}, "failed", "another tokenizer"),
        ({}, TOKENIZER | {"1_Pooling/config.json": '{"mode": "max"}'}, "failed", "differs in `mode`"),
        ({}, {"vocab.txt": TOKENIZER["vocab.txt"]}, "failed", "`1_Pooling/config.json`"),
        ({}, {}, "unconfirmed", "has no tokenizer"),
    ],
)
def test_a_task_must_save_its_model_as_the_certified_one_but_for_version_stamps(
    complete: Settled, tmp_path: Path, changes: dict[str, Any], companions: dict[str, str], verdict: str, cause: str
) -> None:
    complete.site.compile(complete.task, tmp_path)
    write_texts(tmp_path / COMPANIONS, companions)
    (tmp_path / FORMAT_FILE).write_text(replace(FORMAT, companions=digest_texts(companions), **changes).encode())
    document = verify(complete.site, complete.original, "--task", tmp_path)
    assert document["verdict"] == verdict
    assert cause in document.get("error", "")


@pytest.mark.parametrize(
    ("salt", "name", "stamp", "changes", "companions"),
    [
        (33, "config.json", "transformers_version", {}, {"tokenizer_config.json": '{"fix_mistral_regex": true}'}),
        (34, "adapter_config.json", "peft_version", {"weights_file": ADAPTER_FILE, "saved": DOUBLED}, {}),
    ],
)
def test_a_stamp_that_a_loader_acts_on_must_be_the_task_files(
    dev: Settled, tmp_path: Path, salt: int, name: str, stamp: str, changes: dict[str, Any], companions: dict[str, str]
) -> None:
    def state(version: str) -> ModelFormat:
        files = {name: json.dumps({stamp: version})}
        return replace(FORMAT, files=files, companions=digest_texts(companions), **changes)

    compiled = tmp_path / "model-task"
    write_texts(compiled / COMPANIONS, companions)
    folder = dev.site.certify(dev.site.settle_with(state("0.1"), PLAN._replace(salt=salt)), tmp_path / "model")
    (compiled / FORMAT_FILE).write_text(state("0.1").encode())
    assert verify(dev.site, folder, "--task", compiled)["ok"]
    (compiled / FORMAT_FILE).write_text(state("9.0").encode())
    assert "changes how this model is loaded" in verify(dev.site, folder, "--task", compiled)["unconfirmed"][0]


def test_a_json_escape_does_not_hide_a_setting_that_acts_on_a_stamp(dev: Settled, tmp_path: Path) -> None:
    def state(version: str, settings: str) -> ModelFormat:
        companions = {"tokenizer_config.json": settings}
        write_texts(tmp_path / "model-task" / COMPANIONS, companions)
        return replace(FORMAT, files=configure(transformers_version=version), companions=digest_texts(companions))

    task_id = dev.site.settle_with(state("4.0", r'{"\u0066ix_mistral_regex": true}'), PLAN._replace(salt=37))
    folder = dev.site.certify(task_id, tmp_path / "model")
    compiled = tmp_path / "model-task"
    (compiled / FORMAT_FILE).write_text(state("5.0", '{"fix_mistral_regex": true}').encode())
    assert verify(dev.site, folder, "--task", compiled)["verdict"] == "unconfirmed"


def test_a_task_that_fixed_no_companions_is_confirmed_unless_its_model_has_modules(
    dev: Settled, tmp_path: Path
) -> None:
    task_id = dev.site.settle_with(replace(FORMAT, companions={}), PLAN._replace(salt=35))
    folder = dev.site.certify(task_id, tmp_path / "model")
    compiled = tmp_path / "model-task"
    (compiled / FORMAT_FILE).write_text(replace(FORMAT, companions=digest_texts({"vocab.txt": ""})).encode())
    document = verify(dev.site, folder, "--task", compiled)
    assert document["ok"]
    assert NO_TOKENIZER in document["warnings"]
    (compiled / FORMAT_FILE).write_text(replace(FORMAT, companions=digest_texts({"modules.json": "[]"})).encode())
    assert "guesses the pooling" in verify(dev.site, folder, "--task", compiled)["unconfirmed"][0]


@pytest.mark.parametrize(
    "name", ["config.json", "vocab.txt", "scalars.bin", "/".join(["a" * 200] * 6)], ids=lambda name: name[:11]
)
def test_a_limit_is_checked_before_the_tensors_are_hashed(
    complete: Settled, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    folder = complete.copy(tmp_path / "model")
    write_texts(folder, {name: ""})
    os.truncate(folder / name, MAX_FILE_BYTES + 1)
    monkeypatch.setattr(verifying, "verify_weights", lambda *_: pytest.fail("the tensors were hashed"))
    with pytest.raises(InvalidCertificate, match=r"is larger than|a path of more than"):
        verify_accepting(folder, complete.site.genesis)
