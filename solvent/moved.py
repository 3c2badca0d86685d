"""Import aliases for modules that have moved, such as ``runtime.crypto`` and ``ml.artifacts`` of release 0.1.0.

The top-level names of 0.1.0 still import, with a warning that gives the new name, unless another package provides them.
``solvent.pth`` installs a finder at interpreter start that handles only these nine names, so a project can have its own
``ml/``. In a checkout, whose folders have the same names, they resolve to the same modules.

`SINCE_0_2` lists the modules inside `solvent` that have moved since 0.2.0. Importing `solvent` installs the finder
for those.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any
from warnings import warn

ROWS = (
    ("ml", "ml.capture",
     "archives builder capture:task capture_file:file fusion inheriting initial locations onnx_import "
     "optimizers"),
    ("ml", "ml.capture", "lowering"),
    ("ml.lowering", "ml.capture.lowering",
     "activations attention base convolution elementwise indexing losses norms pooling powers sums "
     "upsampling views"),
    ("ml", "ml.exact",
     "backend definition devices executor instructions kernel_build kernels operator_header placement "
     "record selftest views"),
    ("ml", "ml.exact", "cuda"),
    ("ml.cuda", "ml.exact.cuda", "compiler driver launches machine"),
    ("ml", "ml.exact.numpy", "numpy_backend:backend numpy_math:functions numpy_moves:moves numpy_sums:sums"),
    ("ml", "ml.training", "artifacts bundle data job local_run:local proof replay"),
    ("ml", "ml.tolerant",
     "local_tolerance:fitness magnitudes tolerance:measuring torch_operators:operators torch_places:places "
     "torch_runner:runner"),
    ("ml", "ml.dispute", "trace:fast_tracer"),
    ("ml.workers", "ml.workers.audit",
     "answering auditing betting challenging disputing profiling reporting surveying withheld witnessing"),
    ("ml.workers", "ml.workers.common", "figures hosted jobs journal limits materials notebook session training"),
    ("ml.workers", "ml.adversaries", "cheats garbling leaps strategies"),
    ("rpc", "rpc", "view:node_view"),
    ("rpc", "rpc.index", "index_earnings:earnings index_rows:rows indexes:follower"),
    ("rpc", "rpc.methods",
     "account_methods:account author_methods:author blob_methods:blobs chain_methods:chain "
     "dispute_methods:disputes explorer_methods:explorer grandpa_methods:grandpa jackpot_methods:jackpot "
     "methods:registry runtime_calls state_methods:state subscriptions system_methods:system "
     "task_methods:tasks worker_methods:workers"),
    ("rpc", "rpc.transport",
     "blobs connections draining health http metrics origins page protocol server settings websocket"),
    ("rpc", "rpc.views",
     "blocks metadata pages placement_views:placements render scalars task_views:tasks timeline "
     "workers_view:workers"),
    ("rpc", "rpc.views.disputes",
     "dispute_claims:claims dispute_leaf:leaf dispute_levels:levels dispute_money:money "
     "dispute_replay:replay dispute_views:descent"),
    ("cli", "cli", "demo_processes:processes"),
    ("cli", "cli.chain", "build_spec check_block export_blocks import_blocks index purge_chain revert"),
    ("cli", "cli.client", "key query rpc tx validator validator_memory"),
    ("cli", "cli.demo", "demo:main demo_story:story demo_tales:tales"),
    ("cli", "cli.node", "dev logs node:main serving syncing testnet validating"),
    ("cli", "cli.task",
     "task:main task_local:local task_market:market task_options:options task_report:report "
     "task_restart:restart task_result:result task_stacking:stacking task_submission:submission "
     "task_tolerance:tolerance task_train:train task_watch:watch"),
    ("cli", "ml.submitter", "task_files:files task_hosted:hosted task_parts:parts"),
    ("cli", "cli.worker", "worker:main worker_config:config worker_earnings:earnings worker_metrics:metrics"),
    ("node", "node.blobs",
     "blob_errors:errors blob_exchange:exchange blob_fetch:fetch blob_parts:parts blob_server:server "
     "blob_units:units blobs:store holder pins"),
    ("node", "node.simulation",
     "simulation_checks:checks simulation_disk:disk simulation_faults:faults simulation_genesis:genesis "
     "simulation_machine:machine simulation_plan:plan simulation_world:world simulator"),
    ("bench", "bench.comparison",
     "detection ethereum learning_proofs protocol protocol_market protocol_pictures spoofs"),
    ("bench", "bench.kernels", "cross cross_suite exhaustive sanitize"),
    ("bench", "bench.market",
     "adversaries characters economics economics_modes economics_picture holding incentives "
     "incentives_play latency market:simulated stories"),
    ("bench", "bench.network",
     "cluster cluster_docker cluster_processes network:throughput recovery rpc rpc_load rpc_node sync "
     "transfers"),
    ("bench", "bench.tolerance",
     "leaps noise tolerance:distances tolerance_lenet:lenet tolerance_picture:picture "
     "tolerance_subject:subject"),
    ("bench", "bench.training",
     "architectures disputes estimates exact exact_operators exact_proof exact_sides models"),
    ("bench", "bench.weights",
     "fat_task weighing weight_blobs:blobs weight_cases:cases weight_consensus:consensus "
     "weight_disputes:disputes weight_profiles:profiles weight_reports:reports weight_witnesses:witnesses "
     "weights:table"),
)  # fmt: skip
"""(old package, new one in `solvent`, its modules); ``old:new`` where a module has another name there."""

MOVED = {
    f"{old}.{name.partition(':')[0]}": f"solvent.{new}.{name.rpartition(':')[2]}"
    for old, new, names in ROWS
    for name in names.split()
}
"""Old name -> new one, where that is more than ``solvent.`` before it."""

ROWS_SINCE_0_2 = (
    ("solvent.ml.capture", "solvent.ml.capture.frontends",
     "archives archive_errors onnx_import settings variants:overrides"),
    ("solvent.ml.capture", "solvent.ml.capture.trace",
     "tracing:tracer stepping:custom_step holding:functional_call locations:source_lines"),
    ("solvent.ml.capture", "solvent.ml.capture.user_step",
     "parts:step_arguments loops:eager_step plain:eager objective unread:side_effects python_state wrappers"),
    ("solvent.ml.capture", "solvent.ml.capture.data_dependent",
     "branches conditions masks selections sequences:packed_sequences experts"),
    ("solvent.ml.capture", "solvent.ml.capture.decompose",
     "definitions:composites decompositions gammas:gamma quantiles"),
    ("solvent.ml.capture", "solvent.ml.capture.optim", "optimizers updates adafactor muon"),
    ("solvent.ml.capture", "solvent.ml.capture.init",
     "draws:distributions origins:provenance replaying:rng_replay inheriting:warm_start"),
    ("solvent.ml.capture", "solvent.ml.capture.passes",
     "fusion quick:quick_gelu features mapping:secret_map secret_maps:secret_map staying:local_layers"),
    ("solvent.ml.capture", "solvent.ml.capture.validate",
     "comparison compared:comparison causes:diagnosis accidents:diagnosis frozen:diagnosis fitting:coercion "
     "rare_samples:samples"),
    ("solvent.ml.training", "solvent.ml.training",
     "beginning:start_weights known:hashing lean:partial_checkpoints whole:full_checkpoints "
     "saving:checkpoint_writer zipped:npz numbers:dtypes"),
)  # fmt: skip
"""As `ROWS`, for modules of 0.2.0 that moved as a whole, or into another one."""

SINCE_0_4 = {
    "solvent.ml.capture.trace.branches": "solvent.ml.capture.data_dependent.branches",
    "solvent.ml.capture.trace.coin_flips": "solvent.ml.capture.data_dependent.coin_flips",
    "solvent.ml.capture.trace.composites": "solvent.ml.capture.decompose.composites",
    "solvent.ml.capture.trace.conditions": "solvent.ml.capture.data_dependent.conditions",
    "solvent.ml.capture.trace.decompositions": "solvent.ml.capture.decompose.decompositions",
    "solvent.ml.capture.trace.eager": "solvent.ml.capture.user_step.eager",
    "solvent.ml.capture.trace.eager_step": "solvent.ml.capture.user_step.eager_step",
    "solvent.ml.capture.trace.experts": "solvent.ml.capture.data_dependent.experts",
    "solvent.ml.capture.trace.float32_models": "solvent.ml.capture.user_step.float32_models",
    "solvent.ml.capture.trace.fused_heads": "solvent.ml.capture.decompose.fused_heads",
    "solvent.ml.capture.trace.gamma": "solvent.ml.capture.decompose.gamma",
    "solvent.ml.capture.trace.lazy_weights": "solvent.ml.capture.user_step.lazy_weights",
    "solvent.ml.capture.trace.masks": "solvent.ml.capture.data_dependent.masks",
    "solvent.ml.capture.trace.objective": "solvent.ml.capture.user_step.objective",
    "solvent.ml.capture.trace.operation_digest": "solvent.ml.capture.user_step.operation_digest",
    "solvent.ml.capture.trace.packed_sequences": "solvent.ml.capture.data_dependent.packed_sequences",
    "solvent.ml.capture.trace.python_state": "solvent.ml.capture.user_step.python_state",
    "solvent.ml.capture.trace.quantiles": "solvent.ml.capture.decompose.quantiles",
    "solvent.ml.capture.trace.selections": "solvent.ml.capture.data_dependent.selections",
    "solvent.ml.capture.trace.side_effects": "solvent.ml.capture.user_step.side_effects",
    "solvent.ml.capture.trace.step_arguments": "solvent.ml.capture.user_step.step_arguments",
    "solvent.ml.capture.trace.wrappers": "solvent.ml.capture.user_step.wrappers",
    "solvent.ml.workers.common": "solvent.ml.workers",
    "solvent.ml.workers.common.activations": "solvent.ml.workers.resources.activations",
    "solvent.ml.workers.common.base_models": "solvent.ml.workers.inputs.base_models",
    "solvent.ml.workers.common.compute": "solvent.ml.workers.resources.compute",
    "solvent.ml.workers.common.declining": "solvent.ml.workers.admission.declining",
    "solvent.ml.workers.common.demand_costs": "solvent.ml.workers.admission.demand_costs",
    "solvent.ml.workers.common.event_log": "solvent.ml.workers.telemetry.event_log",
    "solvent.ml.workers.common.fines": "solvent.ml.workers.telemetry.fines",
    "solvent.ml.workers.common.gpus": "solvent.ml.workers.resources.gpus",
    "solvent.ml.workers.common.hosted_data": "solvent.ml.workers.inputs.hosted_data",
    "solvent.ml.workers.common.jobs": "solvent.ml.workers.service.jobs",
    "solvent.ml.workers.common.lazy_upload": "solvent.ml.workers.solving.lazy_upload",
    "solvent.ml.workers.common.limits": "solvent.ml.workers.resources.limits",
    "solvent.ml.workers.common.messages": "solvent.ml.workers.telemetry.messages",
    "solvent.ml.workers.common.metrics": "solvent.ml.workers.telemetry.metrics",
    "solvent.ml.workers.common.monitor": "solvent.ml.workers.service.monitor",
    "solvent.ml.workers.common.own_start": "solvent.ml.workers.inputs.own_start",
    "solvent.ml.workers.common.private_tasks": "solvent.ml.workers.inputs.private_tasks",
    "solvent.ml.workers.common.publishing": "solvent.ml.workers.solving.publishing",
    "solvent.ml.workers.common.result_cache": "solvent.ml.workers.audit.result_cache",
    "solvent.ml.workers.common.session": "solvent.ml.workers.service.session",
    "solvent.ml.workers.common.start_state": "solvent.ml.workers.inputs.start_state",
    "solvent.ml.workers.common.status_file": "solvent.ml.workers.telemetry.status_file",
    "solvent.ml.workers.common.strategy": "solvent.ml.workers.service.strategy",
    "solvent.ml.workers.common.task_inputs": "solvent.ml.workers.inputs.task_inputs",
    "solvent.ml.workers.common.tolerant_runner": "solvent.ml.workers.resources.tolerant_runner",
    "solvent.ml.workers.common.training": "solvent.ml.workers.solving.training",
    "solvent.ml.workers.common.wakeups": "solvent.ml.workers.service.wakeups",
    "solvent.runtime.drawing": "solvent.runtime.random_draws",
    "solvent.runtime.pallets.democracy.flow": "solvent.runtime.pallets.democracy.hooks",
    "solvent.runtime.pallets.democracy.forgetting": "solvent.runtime.pallets.democracy.pruning",
    "solvent.runtime.pallets.democracy.running": "solvent.runtime.pallets.democracy.referenda",
    "solvent.runtime.pallets.disputes.forgetting": "solvent.runtime.pallets.disputes.pruning",
    "solvent.runtime.pallets.disputes.lines": "solvent.runtime.pallets.disputes.open_disputes",
    "solvent.runtime.pallets.disputes.sealed": "solvent.runtime.pallets.disputes.encrypted_states",
    "solvent.runtime.pallets.profiles.flow": "solvent.runtime.pallets.profiles.lifecycle",
    "solvent.runtime.pallets.proofs.endings": "solvent.runtime.pallets.proofs.verdicts",
    "solvent.runtime.pallets.proofs.losses": "solvent.runtime.pallets.proofs.lost_disputes",
    "solvent.runtime.pallets.reports.forgetting": "solvent.runtime.pallets.reports.pruning",
    "solvent.runtime.pallets.tasks.closed": "solvent.runtime.pallets.tasks.private",
    "solvent.runtime.pallets.tasks.flow": "solvent.runtime.pallets.tasks.lifecycle",
    "solvent.runtime.pallets.tasks.forgetting": "solvent.runtime.pallets.tasks.pruning",
    "solvent.runtime.pallets.tasks.keeping": "solvent.runtime.pallets.tasks.size_limits",
    "solvent.runtime.pallets.tasks.money": "solvent.runtime.pallets.tasks.accounting",
    "solvent.runtime.pallets.tasks.needs": "solvent.runtime.pallets.tasks.required_version",
    "solvent.runtime.pallets.tasks.stacking": "solvent.runtime.pallets.tasks.start_states",
    "solvent.runtime.pallets.tasks.wages": "solvent.runtime.pallets.tasks.minimum_prices",
    "solvent.runtime.renewal": "solvent.runtime.parameter_migration",
    "solvent.runtime.sealed_tensors": "solvent.runtime.encrypted_tensors",
    "solvent.arguments": "solvent.extrinsics.arguments",
    "solvent.blobs": "solvent.connection.blobs",
    "solvent.endpoint": "solvent.connection.endpoint",
    "solvent.failover": "solvent.connection.failover",
    "solvent.half_names": "solvent.formats.half_precision",
    "solvent.heads": "solvent.connection.heads",
    "solvent.inclusion": "solvent.connection.inclusion",
    "solvent.means": "solvent.extrinsics.balance_checks",
    "solvent.model_format": "solvent.formats.model_format",
    "solvent.places": "solvent.machine.directories",
    "solvent.reach": "solvent.downloads.url_policy",
    "solvent.remote": "solvent.downloads.remote",
    "solvent.republishing": "solvent.connection.blob_reupload",
    "solvent.resources": "solvent.machine.resources",
    "solvent.sending": "solvent.extrinsics.sending",
    "solvent.snapshots": "solvent.connection.storage_snapshots",
    "solvent.transport": "solvent.connection.transport",
    "solvent.ml.submitter.agreeing": "solvent.ml.submitter.train_call.confirmation",
    "solvent.ml.submitter.base_models": "solvent.ml.submitter.inputs.base_models",
    "solvent.ml.submitter.budget": "solvent.ml.submitter.engine.budget",
    "solvent.ml.submitter.builder": "solvent.ml.submitter.engine.builder",
    "solvent.ml.submitter.caches": "solvent.ml.submitter.engine.cache_limit",
    "solvent.ml.submitter.calls": "solvent.ml.submitter.train_call.call",
    "solvent.ml.submitter.continuing": "solvent.ml.submitter.inputs.start_state",
    "solvent.ml.submitter.delivery": "solvent.ml.submitter.outputs.delivery",
    "solvent.ml.submitter.equivalence": "solvent.ml.submitter.inputs.equivalence",
    "solvent.ml.submitter.files": "solvent.ml.submitter.inputs.task_files",
    "solvent.ml.submitter.interactive": "solvent.ml.submitter.train",
    "solvent.ml.submitter.journal": "solvent.ml.submitter.engine.journal",
    "solvent.ml.submitter.live": "solvent.ml.submitter.train_call.user_objects",
    "solvent.ml.submitter.loops": "solvent.ml.submitter.train_call.trainer_adapter",
    "solvent.ml.submitter.market": "solvent.ml.submitter.pricing.market",
    "solvent.ml.submitter.names": "solvent.ml.submitter.engine.task_names",
    "solvent.ml.submitter.optimizer_state": "solvent.ml.submitter.train_call.optimizer_state",
    "solvent.ml.submitter.origins": "solvent.ml.submitter.train_call.model_origin",
    "solvent.ml.submitter.pace": "solvent.ml.submitter.pricing.min_speed",
    "solvent.ml.submitter.private": "solvent.ml.submitter.inputs.private_tasks",
    "solvent.ml.submitter.results": "solvent.ml.submitter.outputs.results",
    "solvent.ml.submitter.reuse": "solvent.ml.submitter.train_call.deduplication",
    "solvent.ml.submitter.sizing": "solvent.ml.submitter.pricing.audit_sizing",
    "solvent.ml.submitter.snapshots": "solvent.ml.submitter.engine.snapshots",
    "solvent.ml.submitter.submission": "solvent.ml.submitter.engine.submission",
    "solvent.ml.submitter.submitter": "solvent.ml.submitter.compat.submitter",
    "solvent.ml.submitter.terms": "solvent.ml.submitter.request",
    "solvent.ml.submitter.verifying": "solvent.ml.submitter.outputs.task_verify",
    "solvent.ml.submitter.waiting": "solvent.ml.submitter.engine.retry",
    "solvent.chain.archive": "solvent.chain.storage.archive",
    "solvent.chain.checkpoint": "solvent.chain.sync.trusted_checkpoint",
    "solvent.chain.clock_watch": "solvent.chain.network.clock_drift",
    "solvent.chain.columns": "solvent.chain.storage.columns",
    "solvent.chain.copying": "solvent.chain.storage.db_snapshot",
    "solvent.chain.db": "solvent.chain.storage.db",
    "solvent.chain.evidence": "solvent.chain.consensus.evidence",
    "solvent.chain.finality": "solvent.chain.consensus.finality",
    "solvent.chain.finality_requests": "solvent.chain.network.finality_requests",
    "solvent.chain.fork_choice": "solvent.chain.consensus.fork_choice",
    "solvent.chain.gossip": "solvent.chain.network.gossip",
    "solvent.chain.history": "solvent.chain.sync.history",
    "solvent.chain.keyring": "solvent.chain.consensus.keyring",
    "solvent.chain.maintenance": "solvent.chain.storage.maintenance",
    "solvent.chain.messages": "solvent.chain.network.messages",
    "solvent.chain.propagation": "solvent.chain.network.propagation",
    "solvent.chain.readiness": "solvent.chain.runtime_upgrades.readiness",
    "solvent.chain.requests": "solvent.chain.network.requests",
    "solvent.chain.serve": "solvent.chain.network.serve",
    "solvent.chain.signing_memory": "solvent.chain.consensus.signing_memory",
    "solvent.chain.slot_author": "solvent.chain.consensus.slot_author",
    "solvent.chain.slots": "solvent.chain.consensus.slots",
    "solvent.chain.state_download": "solvent.chain.sync.state_download",
    "solvent.chain.statuses": "solvent.chain.network.peer_status",
    "solvent.chain.store": "solvent.chain.storage.store",
    "solvent.chain.sync": "solvent.chain.sync.block_sync",
    "solvent.chain.tree": "solvent.chain.consensus.voter_tree",
    "solvent.chain.trial": "solvent.chain.runtime_upgrades.upgrade_dry_run",
    "solvent.chain.upgrades": "solvent.chain.runtime_upgrades.schedule",
    "solvent.chain.verified": "solvent.chain.signature_cache",
    "solvent.chain.views": "solvent.chain.storage.views",
    "solvent.chain.vote_memory": "solvent.chain.consensus.vote_memory",
    "solvent.chain.warp": "solvent.chain.sync.warp",
    "solvent.ml.capture.frontends.trainers.arguments": (
        "solvent.ml.capture.frontends.trainers.libraries.training_arguments"
    ),
    "solvent.ml.capture.frontends.trainers.hugging_face": (
        "solvent.ml.capture.frontends.trainers.libraries.hugging_face"
    ),
    "solvent.ml.capture.frontends.trainers.lightning": "solvent.ml.capture.frontends.trainers.libraries.lightning",
    "solvent.ml.training.base_downloads": "solvent.ml.training.weights.base_downloads",
    "solvent.ml.training.base_files": "solvent.ml.training.weights.base_files",
    "solvent.ml.training.checkpoint_writer": "solvent.ml.training.checkpoints.checkpoint_writer",
    "solvent.ml.training.checkpoints": "solvent.ml.training.checkpoints.store",
    "solvent.ml.training.data": "solvent.ml.training.datasets.data",
    "solvent.ml.training.data_errors": "solvent.ml.training.datasets.errors",
    "solvent.ml.training.dtypes": "solvent.ml.training.datasets.dtypes",
    "solvent.ml.training.full_checkpoints": "solvent.ml.training.checkpoints.full_checkpoints",
    "solvent.ml.training.half_programs": "solvent.ml.training.precision.half_programs",
    "solvent.ml.training.int8_programs": "solvent.ml.training.precision.int8_programs",
    "solvent.ml.training.loss_log": "solvent.ml.training.checkpoints.loss_log",
    "solvent.ml.training.mapped_blobs": "solvent.ml.training.weights.mapped_blobs",
    "solvent.ml.training.model_folder": "solvent.ml.training.saved_models.model_folder",
    "solvent.ml.training.npz": "solvent.ml.training.datasets.npz",
    "solvent.ml.training.partial_checkpoints": "solvent.ml.training.checkpoints.partial_checkpoints",
    "solvent.ml.training.start_weights": "solvent.ml.training.weights.start_weights",
    "solvent.ml.training.weight_cache": "solvent.ml.training.weights.weight_cache",
    "solvent.ml.capture.batches.arranging": "solvent.ml.capture.batches.fixed_shape",
    "solvent.ml.capture.batches.filling": "solvent.ml.capture.batches.partial_batches",
    "solvent.ml.capture.optim.carried": "solvent.ml.capture.optim.initial_state",
    "solvent.ml.capture.validate.as_given": "solvent.ml.capture.validate.reference_step",
    "solvent.ml.capture.validate.own_loop": "solvent.ml.capture.validate.reference_loop",
    "solvent.ml.capture.validate.same_draws": "solvent.ml.capture.validate.constant_rng",
    "solvent.ml.exact.cuda.products": "solvent.ml.exact.cuda.matmul",
    "solvent.ml.privacy.demanded": "solvent.ml.privacy.demanded_states",
    "solvent.ml.privacy.sealing": "solvent.ml.privacy.encryption",
    "solvent.ml.samples.parts": "solvent.ml.samples.sample_fields",
    "solvent.ml.samples.pieces": "solvent.ml.samples.chunked_tables",
    "solvent.ml.samples.table_form": "solvent.ml.samples.table_format",
    "solvent.ml.tolerant.places": "solvent.ml.tolerant.layout_ops",
    "solvent.ml.workers.audit.answering": "solvent.ml.workers.audit.contest_report",
    "solvent.ml.workers.audit.auditing": "solvent.ml.workers.audit.auditor",
    "solvent.ml.workers.audit.betting": "solvent.ml.workers.audit.jackpot_bets",
    "solvent.ml.workers.audit.challenging": "solvent.ml.workers.audit.commit_reveal",
    "solvent.ml.workers.audit.disputing": "solvent.ml.workers.audit.dispute_loop",
    "solvent.ml.workers.audit.profiling": "solvent.ml.workers.audit.noise_profiles",
    "solvent.ml.workers.audit.reporting": "solvent.ml.workers.audit.tolerance_reports",
    "solvent.ml.workers.audit.surveying": "solvent.ml.workers.audit.magnitude_checks",
    "solvent.ml.workers.audit.vetting": "solvent.ml.workers.audit.profile_duties",
    "solvent.ml.workers.audit.withheld": "solvent.ml.workers.audit.withheld_checkpoints",
    "solvent.ml.workers.audit.witnessing": "solvent.ml.workers.audit.witnesses",
    "solvent.ml.workers.caution": "solvent.ml.workers.tolerant_training",
    "solvent.ml.workers.common.closed": "solvent.ml.workers.inputs.private_tasks",
    "solvent.ml.workers.common.figures": "solvent.ml.workers.telemetry.metrics",
    "solvent.ml.workers.common.hosted": "solvent.ml.workers.inputs.hosted_data",
    "solvent.ml.workers.common.journal": "solvent.ml.workers.telemetry.event_log",
    "solvent.ml.workers.common.learner": "solvent.ml.workers.resources.tolerant_runner",
    "solvent.ml.workers.common.materials": "solvent.ml.workers.inputs.task_inputs",
    "solvent.ml.workers.common.notebook": "solvent.ml.workers.audit.result_cache",
    "solvent.ml.workers.common.shelf": "solvent.ml.workers.solving.lazy_upload",
    "solvent.ml.workers.common.starts": "solvent.ml.workers.inputs.start_state",
    "solvent.ml.workers.common.waking": "solvent.ml.workers.service.wakeups",
    "solvent.ml.workers.income": "solvent.ml.workers.expected_reward",
    "solvent.ml.workloads.course": "solvent.ml.workloads.round_schedule",
    "solvent.ml.workloads.outlook": "solvent.ml.workloads.estimate",
    "solvent.cli.asking": "solvent.cli.prompts",
    "solvent.cli.client.deciding": "solvent.cli.client.gov_propose",
    "solvent.cli.client.governing": "solvent.cli.client.gov_output",
    "solvent.cli.client.seats": "solvent.cli.client.gov_council",
    "solvent.cli.client.spending": "solvent.cli.client.gov_treasury",
    "solvent.cli.demo.stage": "solvent.cli.demo.environment",
    "solvent.cli.demo.story": "solvent.cli.demo.default_scenario",
    "solvent.cli.demo.tales": "solvent.cli.demo.misbehaviour_scenarios",
    "solvent.cli.demo.votes": "solvent.cli.demo.governance_scenario",
    "solvent.cli.families": "solvent.cli.root",
    "solvent.cli.worker.leaving": "solvent.cli.worker.leave",
    "solvent.cli.worker.troubles": "solvent.cli.worker.obstacles",
    "solvent.node.hurrying": "solvent.node.fast_forward",
    "solvent.node.visit": "solvent.node.network_probe",
    "solvent.p2p.places": "solvent.p2p.connection_slots",
    "solvent.rpc.answers.words": "solvent.rpc.answers.basic_types",
    "solvent.rpc.bell": "solvent.rpc.notifier",
    "solvent.rpc.index.takings": "solvent.rpc.index.daily_earnings",
    "solvent.rpc.kinds": "solvent.rpc.param_types",
    "solvent.rpc.transport.rations": "solvent.rpc.transport.rate_limit",
    "solvent.rpc.views.past": "solvent.rpc.views.pruned_tasks",
    "solvent.rpc.views.standing": "solvent.rpc.views.eligibility",
    "solvent.bench.comparison.protocol_pictures": "solvent.bench.comparison.protocol_plots",
    "solvent.bench.market.characters": "solvent.bench.market.adversary_cases",
    "solvent.bench.market.economics": "solvent.bench.market.economics.safety_margins",
    "solvent.bench.market.economics_modes": "solvent.bench.market.economics.modes",
    "solvent.bench.market.economics_picture": "solvent.bench.market.economics.plots",
    "solvent.bench.market.incentives": "solvent.bench.market.economics.incentives",
    "solvent.bench.market.incentives_play": "solvent.bench.market.economics.best_response",
    "solvent.bench.market.profit": "solvent.bench.market.profit.exploit_search",
    "solvent.bench.market.profit_calls": "solvent.bench.market.profit.calls",
    "solvent.bench.market.profit_coalition": "solvent.bench.market.profit.coalition",
    "solvent.bench.market.profit_costs": "solvent.bench.market.profit.costs",
    "solvent.bench.market.profit_draws": "solvent.bench.market.profit.draws",
    "solvent.bench.market.profit_evidence": "solvent.bench.market.profit.evidence",
    "solvent.bench.market.profit_game": "solvent.bench.market.profit.game",
    "solvent.bench.market.profit_judge": "solvent.bench.market.profit.judge",
    "solvent.bench.market.profit_models": "solvent.bench.market.profit.model_demands",
    "solvent.bench.market.profit_skipping": "solvent.bench.market.profit.skipped_replays",
    "solvent.bench.market.profit_strategies": "solvent.bench.market.profit.strategies",
    "solvent.bench.market.profit_world": "solvent.bench.market.profit.world",
    "solvent.bench.market.shards": "solvent.bench.market.shard_faults",
    "solvent.bench.market.stories": "solvent.bench.market.adversary_scenarios",
    "solvent.bench.market.validator_pay": "solvent.bench.market.economics.validator_pay",
    "solvent.bench.pictures": "solvent.bench.plot_style",
    "solvent.bench.privacy.people": "solvent.bench.privacy.sample_sets",
    "solvent.bench.privacy.picture": "solvent.bench.privacy.plot",
    "solvent.bench.privacy.readers": "solvent.bench.privacy.attacks",
    "solvent.bench.processor": "solvent.bench.process_usage",
    "solvent.bench.tolerance.picture": "solvent.bench.tolerance.plot",
}
"""Module of 0.4.0 or earlier -> the same module today."""

_FROM_REQUEST = (
    "solvent.ml.submitter.pricing.costs solvent.ml.submitter.pricing.task_terms solvent.ml.submitter.pricing.offer"
)
"""The modules that have been split off `solvent.ml.submitter.request`."""

SINCE_0_2 = {
    **SINCE_0_4,
    "solvent.cli.task.market": (
        "solvent.cli.task.list solvent.cli.task.cancel solvent.cli.task.disputes solvent.cli.task.lineage "
        "solvent.cli.task.result solvent.cli.task.keys"
    ),
    "solvent.cli.task.readers": "solvent.cli.task.options solvent.cli.task.market",
    "solvent.cli.task.stacking": "solvent.cli.task.options solvent.cli.task.market solvent.cli.task.report",
    "solvent.cli.task.submission": "solvent.cli.task.options solvent.cli.task.report",
    "solvent.ml.submitter.progress": "solvent.ml.submitter.events",
    "solvent.cli.task.local": "solvent.cli.task.compile solvent.cli.task.run solvent.cli.task.tolerance",
    "solvent.ml.submitter.chosen": "solvent.ml.submitter.inputs.private_tasks",
    "solvent.ml.submitter.hosted": "solvent.ml.submitter.inputs.task_files",
    "solvent.ml.submitter.leavers": "solvent.ml.submitter.inputs.private_tasks",
    "solvent.ml.submitter.needs": "solvent.ml.submitter.pricing.market",
    "solvent.ml.submitter.prices": "solvent.ml.submitter.pricing.market",
    "solvent.ml.submitter.remembered": "solvent.ml.submitter.train_call.deduplication",
    "solvent.ml.submitter.room": "solvent.ml.submitter.pricing.market",
    "solvent.ml.submitter.pricing.market": (
        "solvent.ml.submitter.pricing.block_space solvent.ml.submitter.compat.pricing"
    ),
    "solvent.ml.submitter.request": _FROM_REQUEST,
    "solvent.ml.submitter.stacking": "solvent.ml.submitter.inputs.start_state",
    "solvent.ml.submitter.wanted": "solvent.ml.submitter.train_call.deduplication",
    "solvent.rpc.views.rewards": "solvent.rpc.methods.account",
    "solvent.ml.workloads.kept": "solvent.ml.workloads.storage",
    "solvent.ml.workloads.plan": "solvent.ml.workloads.round_schedule",
    **{
        f"{old}.{name.partition(':')[0]}": f"{new}.{name.rpartition(':')[2]}"
        for old, new, names in ROWS_SINCE_0_2
        for name in names.split()
    },
    "solvent.ml.training.artifacts": (
        "solvent.ml.training.tensors solvent.ml.training.hashing solvent.ml.training.tensor_files "
        "solvent.ml.training.large_arrays solvent.ml.training.atomic_files solvent.ml.training.checkpoints.store"
    ),
    "solvent.ml.adversaries.strategies": "solvent.ml.adversaries.verifiers solvent.ml.adversaries.whistleblowers",
    "solvent.ml.workers.audit.replaying": "solvent.ml.adversaries.verifiers",
    "solvent.ml.workers.common.computing": "solvent.ml.adversaries.solvers",
    "solvent.ml.workers.service.session": "solvent.ml.adversaries.silence",
    "solvent.ml.workers.service.strategy": "solvent.ml.adversaries.verifiers solvent.ml.adversaries.whistleblowers",
    "solvent.ml.capture.building": "solvent.ml.capture.task_file solvent.ml.capture.validate.model_checks",
    "solvent.ml.capture.frontends.trainers.loop": (
        "solvent.ml.capture.frontends.trainers.patching solvent.ml.capture.frontends.trainers.guards.optimizer_options"
    ),
    "solvent.ml.capture.frontends.trainers.libraries.hugging_face": (
        "solvent.ml.capture.frontends.trainers.libraries.hugging_face_support"
    ),
    "solvent.ml.capture.frontends.trainers.libraries.lightning": (
        "solvent.ml.capture.frontends.trainers.libraries.lightning_support"
    ),
    "solvent.ml.capture.initial": "solvent.ml.capture.init.initializers solvent.ml.capture.init.distributions",
    "solvent.cli.task.parallel": "solvent.cli.task.train",
    "solvent.bench.market.profit": "solvent.bench.market.profit.exploit_search solvent.bench.market.profit.released",
    "solvent.bench.market.profit.strategies": (
        "solvent.bench.market.profit.sampling solvent.bench.market.profit.released"
    ),
    "solvent.bench.market.profit.judge": "solvent.bench.market.profit.findings",
    "solvent.bench.network.cluster_processes": "solvent.cli.released",
    "solvent.cli.chains": "solvent.cli.released",
    "solvent.cli.client.gov_output": "solvent.cli.released",
    "solvent.cli.node.invitation": "solvent.cli.chains",
    "solvent.cli.options": "solvent.cli.released",
    "solvent.cli.output": "solvent.cli.released",
    "solvent.cli.processes": "solvent.cli.released",
    "solvent.cli.task.main": "solvent.cli.task.watch",
    "solvent.ml.capture.saving": "solvent.ml.capture.released",
    "solvent.certificates.card": "solvent.certificates.released",
    "solvent.certificates.weights": "solvent.certificates.released",
    "solvent.cli.dispute_report": "solvent.cli.released",
    "solvent.cli.demo.main": "solvent.cli.released",
    "solvent.cli.demo.environment": "solvent.cli.released",
    "solvent.cli.task.report": "solvent.cli.released",
    "solvent.certificates.trust": "solvent.certificates.released",
    "solvent.ml.certificates.shards": "solvent.ml.certificates.released",
    "solvent.ml.submitter.pricing.audit_sizing": "solvent.ml.submitter.compat.pricing",
    "solvent.ml.submitter.train_call.confirmation": "solvent.ml.submitter.compat.pricing",
    "solvent.cli.task.restart": "solvent.cli.task.train",
    "solvent.cli.task.train": (
        "solvent.cli.released solvent.cli.task.run_steps solvent.cli.task.resume solvent.cli.task.sweep"
    ),
    "solvent.cli.task.watch": "solvent.ml.submitter.events",
    "solvent.ml.submitter.parts": f"solvent.ml.submitter.plan solvent.ml.submitter.request {_FROM_REQUEST}",
    "solvent.ml.submitter.training": f"solvent.ml.submitter.run solvent.ml.submitter.request {_FROM_REQUEST}",
    "solvent.ml.workloads.agreed": "solvent.ml.workloads.released",
    "solvent.ml.workloads.prices": "solvent.ml.submitter.engine.budget",
    "solvent.ml.workloads.purse": "solvent.ml.submitter.engine.budget",
    "solvent.ml.workloads.shards": "solvent.ml.workloads.storage",
    "solvent.ml.workloads.together": "solvent.ml.workloads.released",
    "solvent.ml.workloads.workload": "solvent.ml.workloads.released",
    "solvent.ml.capture.file": (
        "solvent.ml.capture.task_file solvent.ml.capture.compiler solvent.ml.capture.config "
        "solvent.ml.capture.optim.schedules solvent.ml.samples.sources"
    ),
    "solvent.ml.capture.schedules": "solvent.ml.capture.optim.schedules solvent.ml.capture.task_file",
    "solvent.ml.capture.telling": "solvent.ml.capture.process solvent.ml.progress solvent.ml.capture.released",
    "solvent.ml.submitter.inputs.private_tasks": "solvent.ml.submitter.inputs.key_rotation",
    "solvent.ml.submitter.inputs.start_state": (
        "solvent.ml.submitter.inputs.schedule_parts solvent.ml.submitter.inputs.local_start"
    ),
    "solvent.ml.submitter.outputs.task_verify": "solvent.ml.submitter.outputs.verification",
    "solvent.ml.submitter.train": "solvent.ml.submitter.train_call.stages",
    "solvent.ml.submitter.train_call.call": "solvent.ml.submitter.compat.shuffled_calls",
    "solvent.ml.submitter.train_call.deduplication": (
        "solvent.ml.submitter.train_call.fingerprint solvent.ml.submitter.train_call.identity "
        "solvent.ml.submitter.train_call.open_run solvent.ml.submitter.compat.request_text "
        "solvent.ml.submitter.compat.shuffled_calls"
    ),
    "solvent.ml.submitter.train_call.user_objects": (
        "solvent.ml.submitter.train_call.fingerprint solvent.ml.capture.frontends.objects solvent.ml.capture.released"
    ),
}
"""Module of 0.2.0 or later -> the modules that have its names now, separated by spaces.

A module that still exists, but has lost names, says ``__getattr__ = forward(__name__)``.
"""

FINDER = "SolventsOldNames"
"""The class that ``solvent.pth`` makes. It may exist twice: a virtual environment can have two names for a folder."""


def new_name(old: str) -> str:
    """Return the name under which a module of 0.1.0 imports today."""
    name = MOVED.get(old, f"solvent.{old}")
    return SINCE_0_4.get(name, name)


def forward(old: str) -> Callable[[str], Any]:
    """Return a ``__getattr__`` for a module of 0.2.0, which resolves moved names through `SINCE_0_2`."""

    def find_name(name: str) -> Any:
        for new in () if name.startswith("__") else SINCE_0_2.get(old, "").split():
            if name in (names := vars(import_module(new))):
                return names[name]
        raise AttributeError(f"module {old!r} has no attribute {name!r}")

    return find_name


class MovedModules(MetaPathFinder, Loader):
    """Imports the modules of `SINCE_0_2` that no longer exist. One that moved as a whole is the very same module."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in SINCE_0_2 else None

    def exec_module(self, module: ModuleType) -> None:
        old, new = module.__name__, SINCE_0_2[module.__name__].split()
        modules = [import_module(name) for name in new]
        if len(modules) == 1:
            sys.modules[old] = modules[0]
            return
        for source in reversed(modules):
            vars(module).update({name: value for name, value in vars(source).items() if not name.startswith("__")})


def install() -> None:
    """Install `MovedModules` right after the finder of real files."""
    if not any(isinstance(finder, MovedModules) for finder in sys.meta_path):
        # Not last: an editable installation of another checkout would answer with its own file of the old name.
        sys.meta_path.insert(sys.meta_path.index(PathFinder) + 1, MovedModules())


class OldName(Loader):
    """Loads a module of 0.1.0 as an alias of its new name. A package gets a proxy, so old submodules resolve."""

    def exec_module(self, module: ModuleType) -> None:
        old = module.__name__
        new = import_module(new_name(old))
        warn(f"{old} is {new.__name__} now", DeprecationWarning, stacklevel=2)
        if hasattr(new, "__path__"):
            names = {name: value for name, value in vars(new).items() if not isinstance(value, ModuleType)}
            vars(module).update({name: value for name, value in names.items() if not name.startswith("__")})
        else:
            sys.modules[old] = new

    def get_code(self, old: str) -> CodeType | None:
        """Return the module's code, so that ``python -m`` works with an old name."""
        spec = find_spec(new_name(old))
        return spec.loader.get_code(spec.name) if spec and isinstance(spec.loader, SourceFileLoader) else None


def find(old: str, path: Sequence[str] | None) -> ModuleSpec | None:
    """Return the spec for a module name of 0.1.0, unless another package provides that name."""
    others = (finder.find_spec(old, path) for finder in sys.meta_path if getattr(finder, "__name__", "") != FINDER)
    theirs = next((spec for spec in others if spec), None)
    if theirs and not is_ours(theirs):
        return None
    package = sys.modules.get(old.rpartition(".")[0])
    if not theirs and path and getattr(package, "__file__", None):
        return None  # somebody else's package, which has no such module
    new = find_spec(new_name(old))
    return ModuleSpec(old, OldName(), is_package=new.submodule_search_locations is not None) if new else None


def is_ours(spec: ModuleSpec) -> bool:
    """Return whether a spec is a folder of the checkout that `solvent` links to."""
    linked = Path(__file__).parent / spec.name / "__init__.py"
    return spec.has_location and linked.exists() and linked.samefile(str(spec.origin))
