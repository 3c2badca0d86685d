"""Operator categories by which a training step's time is broken down, for the exact kernels and PyTorch alike."""

from __future__ import annotations

KINDS = (
    "products, attention",
    "quantization",
    "convolution",
    "pooling",
    "sums",
    "losses",
    "layer norm",
    "indexing and copies",
    "optimizer",
    "element-wise",
    "framework",
)

EXACT_KINDS = {
    **dict.fromkeys(("matmul", "matmul_int8", "batch_matmul", "softmax", "softmax_backward"), "products, attention"),
    **dict.fromkeys(("visible_keys", "attention"), "products, attention"),
    "quantize_int8": "quantization",
    "conv2d": "convolution",
    **dict.fromkeys(("max_pool", "max_pool_backward"), "pooling"),
    **dict.fromkeys(("row_sum", "col_sum", "block_sum", "block_square_sum", "row_max"), "sums"),
    **dict.fromkeys(("log_softmax", "log_softmax_backward", "nll", "nll_backward", "guard_labels"), "losses"),
    **dict.fromkeys(("layer_norm", "layer_norm_backward"), "layer norm"),
    **dict.fromkeys(
        ("move_f32", "move_word", "move_byte", "pad", "concat", "take_rows", "scatter_rows", "fill", "iota"),
        "indexing and copies",
    ),
    "sgd": "optimizer",
}
"""Kernel -> kind; all others are element-wise. Fused updates of Adam and batch norm's pieces are element-wise too."""

_TORCH_KINDS = (
    ("optimizer", ("Optimizer.", "aten::_foreach", "aten::_fused")),
    ("convolution", ("conv",)),
    ("products, attention", ("aten::mm", "aten::addmm", "aten::bmm", "aten::baddbmm", "aten::matmul", "attention")),
    ("pooling", ("pool",)),
    ("losses", ("softmax", "nll_loss", "cross_entropy")),
    ("layer norm", ("layer_norm",)),
    ("sums", ("aten::sum", "aten::mean")),
    (
        "indexing and copies",
        (
            "aten::copy_",
            "aten::index",
            "aten::embedding",
            "aten::cat",
            "aten::fill_",
            "aten::zero_",
            "aten::clone",
            "aten::arange",
            "aten::contiguous",
        ),
    ),
    (
        "element-wise",
        ("aten::add", "aten::mul", "aten::div", "aten::sub", "relu", "threshold", "gelu", "batch_norm", "aten::neg"),
    ),
)


def torch_kind(name: str) -> str:
    """Return the category of an event of PyTorch's profiler. One that only passes tensors on is framework overhead."""
    return next(
        (kind for kind, fragments in _TORCH_KINDS if any(fragment in name for fragment in fragments)), "framework"
    )
