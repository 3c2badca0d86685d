"""The parameters that have been renamed since a release. `solvent.compat.keywords` keeps their old names working."""

RENAMED_KEYWORDS: dict[str, dict[str, dict[str, str]]] = {
    "solvent.bench.comparison.protocol": {
        "tables": {"found": "results"},
        "remarks": {"found": "results"},
    },
    "solvent.bench.comparison.protocol_market": {
        "spent": {"stage": "demo"},
        "wait_long": {"stage": "demo"},
    },
    "solvent.bench.kernels.card_cases": {
        "first_difference": {"found": "actual"},
    },
    "solvent.bench.market.adversaries": {
        "honest_gains": {"stage": "setup"},
    },
    "solvent.bench.market.adversary_scenarios": {
        "play": {"stage": "setup"},
        "play_once": {"stage": "setup"},
        "is_drawn": {"name": "task_id"},
        "is_over": {"name": "task_id"},
        "judge": {"name": "task_id"},
    },
    "solvent.bench.market.growth": {
        "lie_now_and_then": {"materials": "task_inputs"},
    },
    "solvent.bench.market.harness.network": {
        "NetworkMarket": {"morning": "snapshot"},
    },
    "solvent.bench.market.harness.players": {
        "ExactKernels.training_runner": {"materials": "task_inputs"},
        "Skipping.prepare": {"materials": "task_inputs"},
        "Skipping.runner": {"materials": "task_inputs"},
    },
    "solvent.bench.market.shard_faults": {
        "Play": {"stage": "market", "tale": "fault"},
        "Play.is_proven": {"name": "task_id"},
        "make_workload": {"tale": "fault"},
    },
    "solvent.bench.network.cluster_processes": {
        "ProcessCluster": {"family": "children"},
    },
    "solvent.bench.privacy.choices": {
        "describe": {"one": "result"},
    },
    "solvent.bench.process_usage": {
        "Spent": {"wall": "seconds", "cpu": "processor"},
    },
    "solvent.bench.tolerance.noise": {
        "summarise": {"found": "noises"},
    },
    "solvent.bench.training.roles": {
        "Case.await_workers": {"family": "children"},
    },
    "solvent.bench.training.states": {
        "compare": {"one": "costs"},
        "compare_frozen": {"found": "measured"},
    },
    "solvent.bench.weights.cases": {
        "stale_turn": {"name": "task_id"},
        "due_turn": {"name": "task_id"},
        "due_appointment": {"name": "task_id"},
    },
    "solvent.bench.weights.disputes": {
        "put_record": {"name": "task_id"},
    },
    "solvent.bench.weights.fat_task": {
        "put_board": {"name": "task_id"},
        "change_board": {"name": "task_id"},
    },
    "solvent.bench.weights.profiles": {
        "commit": {"name": "task_id"},
    },
    "solvent.bench.weights.reports": {
        "put_accusation": {"name": "task_id"},
        "begin_disputes": {"name": "task_id"},
        "commit": {"name": "task_id"},
    },
    "solvent.bench.weights.sortition": {
        "find_nobody": {"name": "task_id"},
    },
    "solvent.bench.weights.witnesses": {
        "bets": {"found": "round_"},
        "put_bets": {"found": "round_"},
        "prepare_reveal": {"name": "task_id"},
        "look": {"name": "task_id"},
    },
    "solvent.certificates.records": {
        "Certified.list_lacking": {"one": "settled"},
    },
    "solvent.cli.client.gov_output": {
        "summary": {"found": "decision"},
    },
    "solvent.cli.demo.default_scenario": {
        "watch": {"stage": "demo", "name": "task_id"},
        "dispute_note": {"name": "task_id"},
        "follow_honest_task": {"stage": "demo", "name": "task_id"},
        "findings": {"stage": "demo", "name": "task_id"},
        "run_cheated_task": {"stage": "demo"},
        "require_caught": {"stage": "demo"},
        "finish": {"stage": "demo", "name": "task_id"},
    },
    "solvent.cli.demo.governance_scenario": {
        "GovernanceDemo": {"stage": "environment"},
        "play": {"stage": "environment"},
        "run_steps": {"forum": "demo"},
        "transfer_fee": {"forum": "demo"},
        "propose_lower_fees": {"forum": "demo"},
        "pay_for_work": {"forum": "demo"},
        "vote_on_fees": {"forum": "demo"},
        "change_rules": {"forum": "demo"},
        "see_fees_fall": {"forum": "demo"},
    },
    "solvent.cli.demo.main": {
        "write_certificate": {"stage": "demo", "name": "task_id"},
        "check_certificate": {"stage": "demo"},
        "run_default_scenario": {"stage": "demo"},
        "run_misbehaviour_scenario": {"stage": "demo"},
        "run_governance_scenario": {"stage": "demo"},
        "prepare": {"stage": "demo"},
        "show_finished_task": {"stage": "demo", "act": "finished"},
        "show_dispute": {"stage": "demo"},
        "build_document": {"stage": "demo", "acts": "finished_tasks"},
    },
    "solvent.cli.demo.misbehaviour_scenarios": {
        "write_genesis": {"tale": "scenario"},
        "node_options": {"tale": "scenario"},
        "TimelineNarrator": {"stage": "demo"},
        "play": {"stage": "demo", "tale": "scenario"},
    },
    "solvent.cli.node.dev": {
        "start_workers": {"family": "children"},
    },
    "solvent.cli.url_options": {
        "list_allowed": {"given": "option_values"},
    },
    "solvent.cli.worker.status": {
        "free_at": {"standing": "eligibility"},
    },
    "solvent.machine.sizes": {
        "measure_size": {"folder": "path"},
    },
    "solvent.ml.adversaries.cheats": {
        "Corrupt.training_runner": {"materials": "task_inputs"},
        "FalseStart.prepare": {"materials": "task_inputs"},
        "FalseStart.runner": {"materials": "task_inputs"},
        "Misled.training_runner": {"materials": "task_inputs"},
        "Misled.tracer": {"materials": "task_inputs"},
        "reorder": {"materials": "task_inputs"},
        "change_rate": {"materials": "task_inputs"},
        "Forger.prepare": {"materials": "task_inputs"},
        "Forger.runner": {"materials": "task_inputs"},
        "Understated.magnitudes": {"materials": "task_inputs"},
        "Understated.measurement": {"ruler": "magnitude_meter"},
        "train_segment": {"materials": "task_inputs"},
        "steal": {"materials": "task_inputs"},
        "stay": {"materials": "task_inputs"},
        "jump": {"materials": "task_inputs"},
        "creep": {"materials": "task_inputs"},
        "repeat": {"materials": "task_inputs"},
        "start_elsewhere": {"materials": "task_inputs"},
        "skip": {"materials": "task_inputs"},
    },
    "solvent.ml.adversaries.leaps": {
        "leap": {"materials": "task_inputs"},
        "MisstatingTracer": {"ruler": "magnitude_meter", "said": "stated"},
    },
    "solvent.ml.adversaries.solvers": {
        "SolverStrategy.prepare": {"materials": "task_inputs"},
        "SolverStrategy.training_runner": {"materials": "task_inputs"},
        "SolverStrategy.runner": {"materials": "task_inputs"},
        "SolverStrategy.tracer": {"materials": "task_inputs"},
        "SolverStrategy.magnitudes": {"materials": "task_inputs"},
        "SolverStrategy.measurement": {"ruler": "magnitude_meter"},
    },
    "solvent.ml.adversaries.verifiers": {
        "InventingProfiler.build_profile": {"name": "task_id"},
        "invent_report": {"name": "task_id"},
        "erring_runner": {"materials": "task_inputs"},
    },
    "solvent.ml.capture.frontends.onnx_import": {
        "OnnxModel": {"given": "input_name"},
    },
    "solvent.ml.capture.frontends.overrides": {
        "parse_overrides": {"given": "assignments"},
    },
    "solvent.ml.capture.frontends.trainers.libraries.lightning": {
        "LightningLoop.of": {"given": "arguments"},
    },
    "solvent.ml.capture.frontends.trainers.patching": {
        "list_overridden": {"one": "owner"},
    },
    "solvent.ml.capture.init.initializers": {
        "plan_init": {"given": "explicit"},
    },
    "solvent.ml.capture.lowering.matrices": {
        "Square.permute": {"given": "sides"},
        "Square.substitute": {"given": "sides"},
        "Square.solve": {"given": "sides"},
    },
    "solvent.ml.capture.lowering.sampling": {
        "Reading.of": {"pictures": "images"},
        "Reading.rows": {"pictures": "images"},
        "channels_last": {"pictures": "images"},
    },
    "solvent.ml.capture.optim.schedules": {
        "choose_interval": {"said": "requested"},
    },
    "solvent.ml.capture.decompose.composites": {
        "bilinear": {"one": "first"},
        "multi_margin_loss": {"found": "scores"},
    },
    "solvent.ml.capture.data_dependent.masks": {
        "Selecting.key_of": {"one": "value"},
        "is_mask": {"one": "value"},
    },
    "solvent.ml.capture.user_step.python_state": {
        "seed_generator": {"one": "generator"},
    },
    "solvent.ml.capture.data_dependent.selections": {
        "apply_to_rows": {"one": "selection"},
    },
    "solvent.ml.capture.user_step.side_effects": {
        "as_traced": {"one": "value"},
    },
    "solvent.ml.capture.validate.comparison": {
        "compare_training": {"given": "reference_step"},
    },
    "solvent.ml.exact.cuda.int8": {
        "plan_int8": {"one": "instruction"},
    },
    "solvent.ml.exact.cuda.maps": {
        "plan_map": {"one": "instruction"},
    },
    "solvent.ml.exact.cuda.matmul": {
        "describe_product": {"one": "instruction"},
        "plan_product": {"one": "instruction"},
    },
    "solvent.ml.exact.selftest": {
        "compute_node": {"given": "inputs"},
    },
    "solvent.ml.submitter.engine.budget": {
        "price_demand": {"name": "task_id"},
        "estimate_fees": {"more": "other_calls"},
    },
    "solvent.ml.submitter.engine.secure_model": {
        "secure_model": {"name": "task_id"},
    },
    "solvent.ml.submitter.engine.snapshots": {
        "take_snapshot": {"name": "task_id"},
        "poll_task": {"name": "task_id"},
        "Watcher.poll": {"names": "task_ids"},
        "follow": {"name": "task_id"},
    },
    "solvent.ml.submitter.engine.submission": {
        "prepare": {"given": "bundle"},
        "submit_bundle": {"chosen": "allowlist", "line": "sender"},
        "require_kept_private": {"chosen": "allowlist"},
        "seal_samples": {"chosen": "allowlist"},
        "cancel_task": {"name": "task_id"},
    },
    "solvent.ml.submitter.engine.task_names": {
        "write_note": {"task": "task_id"},
        "read_note": {"task": "task_id"},
        "free_name": {"wanted": "preferred"},
        "claim_name": {"wanted": "preferred"},
    },
    "solvent.ml.submitter.inputs.key_rotation": {
        "change_keys": {"task": "task_id", "line": "sender"},
        "is_audited_by": {"task": "task_id"},
        "KeyWatch": {"line": "sender"},
        "KeyWatch.of_readers": {"line": "sender"},
        "KeyWatch.of_task": {"task": "task_id"},
    },
    "solvent.ml.submitter.inputs.private_tasks": {
        "list_remaining_workers": {"chosen": "allowlist"},
        "explain_allowlist_shortage": {"chosen": "allowlist", "wanted": "verifiers_needed"},
        "describe_readers": {"chosen": "allowlist"},
        "keep_keys": {"task": "task_id"},
        "kept_keys": {"task": "task_id"},
        "restore_keys": {"task": "task_id"},
        "readable_blobs": {"task": "task_id"},
    },
    "solvent.ml.submitter.inputs.schedule_parts": {
        "choose_steps": {"whole": "schedule_steps"},
        "has_same_steps": {"before": "base"},
        "resumes": {"task": "base_id", "before": "base"},
    },
    "solvent.ml.submitter.inputs.start_state": {
        "require_same_map": {"before": "base_id", "spec": "base"},
        "require_fit": {"theirs": "layout", "whose": "state_label"},
        "trace_lineage": {"name": "task_id"},
    },
    "solvent.ml.submitter.inputs.task_files": {
        "keep_bundle": {"task": "task_id"},
        "kept_bundle": {"task": "task_id"},
    },
    "solvent.ml.submitter.outputs.delivery": {
        "Delivery": {"line": "sender"},
        "Delivery.secure": {"name": "task_id"},
    },
    "solvent.ml.submitter.outputs.results": {
        "fetch_trained": {"name": "task_id"},
        "fetch_result": {"name": "task_id"},
        "fetch_final_state": {"name": "task_id"},
        "find_end": {"name": "task_id"},
        "fetch_end": {"name": "task_id"},
        "keep_end": {"name": "task_id"},
        "forget_end": {"name": "task_id"},
        "is_audited": {"name": "task_id"},
    },
    "solvent.ml.submitter.outputs.verification": {
        "Verification": {"name": "task_id"},
    },
    "solvent.ml.submitter.pricing.offer": {
        "make_offer": {"given": "compiled"},
    },
    "solvent.ml.submitter.pricing.task_terms": {
        "usable_interval": {"usual": "default_interval"},
    },
    "solvent.ml.submitter.train_call.call": {
        "TrainingCall.describe": {"objects": "arguments"},
    },
    "solvent.ml.submitter.train_call.deduplication": {
        "EarlierTask": {"task": "task_id"},
    },
    "solvent.ml.submitter.train_call.fingerprint": {
        "read_fingerprint": {"task": "task_id"},
    },
    "solvent.ml.submitter.train_call.identity": {
        "TrainingIdentity": {"given": "bundle"},
        "TrainingIdentity.compare": {"task": "task_id"},
        "TrainingIdentity.replay": {"task": "task_id"},
        "TrainingIdentity.begins_as": {"task": "task_id"},
    },
    "solvent.ml.submitter.train_call.model_origin": {
        "Origin.find_full_state": {"optimizer": "optimizer_digest"},
        "remember_result": {"task": "task_id"},
        "RecordingSeed.choose": {"start": "start_weights", "given": "user_seed"},
    },
    "solvent.ml.submitter.train_call.optimizer_state": {
        "digest_optimizer_state": {"carried": "optimizer_state"},
        "load_optimizer": {"carried": "optimizer_state"},
    },
    "solvent.ml.submitter.train_call.trainer_adapter": {
        "read_losses": {"task": "task_id"},
    },
    "solvent.ml.tolerant.magnitudes": {
        "measure_path": {"ruler": "magnitude_meter"},
    },
    "solvent.ml.training.bundle": {
        "save_format": {"found": "model_format"},
        "predict": {"given": "start_tensors"},
    },
    "solvent.ml.training.checkpoints.partial_checkpoints": {
        "is_worth_listing": {"one": "entry"},
        "cut_tensor": {"one": "entry"},
    },
    "solvent.ml.training.datasets.dtypes": {
        "narrow": {"given": "values"},
    },
    "solvent.ml.training.hashing": {
        "require_root": {"found": "actual"},
    },
    "solvent.ml.training.tensors": {
        "require_layout": {"found": "actual"},
        "require_kinds": {"found": "actual"},
    },
    "solvent.ml.training.weights.mapped_blobs": {
        "map_blob": {"one": "entry"},
        "describe_check": {"one": "entry"},
    },
    "solvent.ml.workers.audit.auditor": {
        "Auditor.open_dispute": {"name": "task_id"},
        "Auditor.play": {"name": "task_id"},
        "Auditor.is_playing": {"name": "task_id"},
        "Auditor.forget": {"names": "task_ids"},
        "Auditor.player": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.commit_reveal": {
        "salt_of": {"name": "task_id"},
        "require_bond": {"name": "task_id"},
        "commit_challenge": {"name": "task_id"},
        "commit_report_challenge": {"name": "task_id"},
        "reveal_challenges": {"name": "task_id"},
        "contest_passes": {"name": "task_id"},
        "has_challenges": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.contest_report": {
        "answer_reports": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.dispute_loop": {
        "play_disputes": {"task": "task_id"},
    },
    "solvent.ml.workers.audit.jackpot_bets": {
        "Bettor.act": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.magnitude_checks": {
        "MagnitudeChecker.forget": {"names": "task_ids"},
        "MagnitudeChecker.find": {"name": "task_id"},
        "MagnitudeChecker.check": {"name": "task_id"},
        "MagnitudeChecker.survey": {"name": "task_id"},
        "MagnitudeChecker.tracer": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.noise_profiles": {
        "Profiler.build_profile": {"name": "task_id"},
        "Profiler.measure": {"name": "task_id"},
        "Profiler.find_false_claim": {"name": "task_id"},
        "Profiler.tracer": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.profile_duties": {
        "profile_stage": {"name": "task_id"},
        "continue_profile": {"name": "task_id"},
        "question_profile": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.replaying": {
        "honest_runner": {"materials": "task_inputs"},
        "Replayer.prepare": {"name": "task_id"},
        "Replayer.run": {"name": "task_id"},
        "Replayer.holds": {"name": "task_id"},
        "Replayer.roots": {"name": "task_id"},
        "Replayer.reserve_states": {"name": "task_id"},
        "Replayer.keep_state": {"name": "task_id"},
        "Replayer.note_roots": {"name": "task_id"},
        "Replayer.forget": {"names": "task_ids"},
        "Replayer.adopt": {"materials": "task_inputs"},
        "Replayer.materials_of": {"name": "task_id"},
        "Replayer.runner": {"name": "task_id"},
        "Replayer.state_before": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.tolerance_reports": {
        "Reporter.forget": {"names": "task_ids"},
        "Reporter.build_report": {"name": "task_id"},
        "Reporter.find_false_claim": {"name": "task_id"},
        "Reporter.find_false_report": {"name": "task_id"},
        "Reporter.measure": {"name": "task_id"},
        "Reporter.tracer": {"name": "task_id"},
        "Reporter.meter": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.withheld_checkpoints": {
        "fetch_start": {"materials": "task_inputs"},
        "fetch_placed": {"name": "task_id"},
        "ask_for_all": {"name": "task_id"},
        "Demander.waits": {"name": "task_id"},
        "Demander.may_come": {"name": "task_id"},
        "Demander.see_to": {"name": "task_id"},
        "deliver": {"name": "task_id"},
    },
    "solvent.ml.workers.audit.witnesses": {
        "secret_of": {"task": "task_id"},
        "forcing_secret": {"task": "task_id"},
    },
    "solvent.ml.workers.cluster.coordinator": {
        "Cluster.hold": {"tasks": "task_ids"},
        "Cluster.allocate": {"task": "task_id"},
        "RemoteAllocation": {"task": "task_id"},
    },
    "solvent.ml.workers.inputs.base_models": {
        "BaseModel": {"task": "task_id"},
    },
    "solvent.ml.workers.resources.compute": {
        "Compute.allocation": {"task": "task_id"},
        "Compute.hold": {"tasks": "task_ids"},
        "Compute.allocate": {"task": "task_id"},
    },
    "solvent.ml.workers.resources.gpus": {
        "Gpus.allocate": {"task": "task_id"},
        "GpuAllocation": {"task": "task_id"},
    },
    "solvent.ml.workers.service.jobs": {
        "Jobs.run": {"task": "task_id"},
        "ThreadedJobs.free_slot": {"task": "task_id"},
        "ThreadedJobs.run": {"task": "task_id"},
    },
    "solvent.ml.workers.solving.lazy_upload": {
        "LazyUploader.takes": {"materials": "task_inputs"},
        "LazyUploader.bring": {"names": "task_ids"},
    },
    "solvent.ml.workers.resources.limits": {
        "Reservations.hold": {"tasks": "task_ids"},
        "Reservations.admit": {"task": "task_id"},
        "Reservations.working": {"task": "task_id"},
        "Reservations.keep": {"task": "task_id"},
    },
    "solvent.ml.workers.inputs.private_tasks": {
        "find_readers": {"task": "task_id"},
        "can_read": {"task": "task_id"},
        "blobs_of": {"task": "task_id"},
        "naming_of": {"task": "task_id"},
        "find_keys": {"task": "task_id"},
    },
    "solvent.ml.workers.audit.result_cache": {
        "ResultCache.read": {"task": "task_id"},
        "ResultCache.write": {"task": "task_id"},
    },
    "solvent.ml.workers.service.session": {
        "Session.hold": {"names": "task_ids"},
        "read_options": {"task": "task_id"},
    },
    "solvent.ml.workers.inputs.task_inputs": {
        "fetch_task_inputs": {"task": "task_id"},
    },
    "solvent.ml.workers.solving.training": {
        "initial_state": {"materials": "task_inputs"},
    },
    "solvent.ml.workers.registration": {
        "report_end": {"name": "task_id"},
    },
    "solvent.ml.workers.solver": {
        "Solver.materials": {"name": "task_id"},
    },
    "solvent.ml.workers.verifier": {
        "Verifier.secret": {"name": "task_id"},
    },
    "solvent.node.blobs.base_models": {
        "BaseModels.note_refusal": {"name": "placement_id"},
        "BaseModels.is_first": {"name": "placement_id"},
    },
    "solvent.rpc.views.blocks": {
        "is_final": {"found": "executed"},
        "summarize": {"found": "executed"},
        "detail": {"found": "executed"},
        "event_of": {"found": "executed"},
        "extrinsic_of": {"found": "executed"},
        "list_extrinsic": {"found": "executed"},
    },
    "solvent.rpc.views.decisions": {
        "show_decimal": {"one": "unit"},
    },
    "solvent.rpc.views.disputes.claims": {
        "read_call": {"found": "executed"},
    },
    "solvent.rpc.views.eligibility": {
        "Eligibility.passed_by": {"name": "task_id"},
    },
    "solvent.rpc.views.pruned_tasks": {
        "require_not_pruned": {"name": "task_id"},
        "is_pruned": {"name": "task_id"},
        "result_of": {"name": "task_id"},
        "money_of": {"name": "task_id"},
        "progress_of": {"name": "task_id"},
    },
    "solvent.rpc.views.tasks": {
        "row_of": {"name": "task_id"},
        "summarize": {"name": "task_id"},
        "detail": {"name": "task_id"},
        "readers_of": {"name": "task_id"},
        "uploaded_weights_of": {"name": "task_id"},
        "successors_of": {"name": "task_id"},
        "profile_of": {"name": "task_id"},
        "proof_of": {"name": "task_id"},
        "reports_of": {"name": "task_id"},
        "checked_program": {"name": "program_root"},
        "render_program": {"name": "program_root"},
    },
    "solvent.rpc.views.votes": {
        "is_open": {"found": "referendum"},
        "electorate_of": {"found": "referendum"},
        "is_winning": {"found": "referendum"},
        "render_referendum": {"found": "referendum"},
    },
    "solvent.rpc.views.workers": {
        "latest_reasons": {"standing": "eligibility"},
    },
}
"""Module -> function, method or class (for its constructor) -> released keyword -> today's.

The module and the name are those of today's definition. A row is only for a parameter that takes the same values as
before. One that has changed its meaning needs an adapter.
"""
