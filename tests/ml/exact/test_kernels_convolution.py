"""Convolution and pooling kernels against the interpreter, over all attributes."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

from solvent.ml.exact.kernels import INSTRUCTION_SETS, CpuBackend
from solvent.ml.exact.numpy.backend import NumpyBackend
from solvent.ml.exact.selftest import SPECIALS
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.operators_convolution import MAX_WINDOW
from tests.ml.exact.kernel_cases import execute, one_operator
from tests.ml.exact.operands import assert_defined, floats, labels, seeds
from tests.ml.exact.single_instructions import assert_same_as_numpy

few = st.integers(1, 3)
Pair = tuple[int, int]


@pytest.mark.extended
@settings(max_examples=30, deadline=None)
@given(data=st.data(), seed=seeds, wild=st.booleans())
def test_convolutions_match_the_interpreter(data: st.DataObject, seed: int, wild: bool) -> None:
    images, groups, inner, outputs = (data.draw(few) for _ in range(4))
    size = data.draw(st.tuples(st.integers(1, 6), st.integers(1, 11)))
    kernel = data.draw(st.tuples(few, few))
    stride, spread, apart = (data.draw(st.tuples(few, few)) for _ in range(3))
    sides = data.draw(st.lists(st.integers(-1, 3), min_size=4, max_size=4))
    image, weight = (
        floats((images, groups * inner, *size), seed, wild),
        floats((groups * outputs, inner, *kernel), 7, wild),
    )
    attributes = (*stride, *sides, *spread, *apart, groups)
    try:
        one_operator("conv2d", attributes, [image, weight])
    except ProgramError:
        return  # the window is larger than the image
    assert_defined("conv2d", attributes, [image, weight])


def test_a_deep_convolution_sums_in_blocks() -> None:
    image, weight = floats((1, 40, 3, 3), 1, False), floats((2, 40, 3, 3), 2, False)
    assert_defined("conv2d", (1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1), [image, weight])


@pytest.mark.parametrize("shape", [(9, 300, 4, 9), (40, 300, 5, 3), (16, 70, 33, 3), (33, 30, 3, 35)])
def test_a_deep_convolution_is_the_same_with_every_instruction_set_and_thread_count(
    shape: tuple[int, int, int, int],
) -> None:
    """Lines, outputs or packed panels may lie on the lanes: by the shape and by the instruction set."""
    outputs, inner, height, width = shape
    image, weight = floats((2, inner, height, width), 1, False), floats((outputs, inner, 3, 3), 2, False)
    arrays = [image, weight]
    checked = one_operator("conv2d", (1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1), arrays)
    results = {tuple(execute(checked, arrays, backend=CpuBackend(n, s))) for s in INSTRUCTION_SETS for n in (1, 3)}
    assert len(results) == 1
    padded = np.pad(image.astype(np.float64), ((0, 0), (0, 0), (1, 1), (1, 1)))
    patches = np.lib.stride_tricks.sliding_window_view(padded, (3, 3), axis=(2, 3))
    exact = np.einsum("nchwij,ocij->nohw", patches, weight.astype(np.float64))
    found = np.frombuffer(results.pop()[-1], np.float32).reshape(exact.shape)
    assert np.abs(found - exact).max() < 1e-5 * np.abs(exact).max()


SIDES, ONCE = (1, 1, 1, 1), (1, 1)


@pytest.mark.extended(
    except_cases=[
        "image0-weight0-stride0-sides0-spread0-apart0",
        "image1-weight1-stride1-sides1-spread1-apart1",
        "image2-weight2-stride2-sides2-spread2-apart2",
    ]
)
@pytest.mark.parametrize(
    ("image", "weight", "stride", "sides", "spread", "apart"),
    [
        ((3, 270, 7, 7), (20, 270, 1, 1), ONCE, (0, 0, 0, 0), ONCE, ONCE),  # pixels of several images in a panel
        ((9, 2, 14, 14), (40, 2, 14, 14), ONCE, (0, 0, 0, 0), ONCE, ONCE),  # windows that are whole images
        ((9, 2, 14, 14), (40, 2, 7, 7), ONCE, (0, -1, 0, -1), ONCE, (2, 2)),  # one window of spread taps
        ((2, 30, 14, 14), (140, 30, 3, 3), (2, 2), SIDES, ONCE, ONCE),
        ((2, 30, 7, 7), (140, 30, 3, 3), ONCE, (1, 2, 1, 2), (2, 2), ONCE),
        ((3, 2, 9, 40), (64, 2, 8, 40), ONCE, SIDES, ONCE, ONCE),  # lines of taps longer than lines of outputs
    ],
)
def test_every_way_to_convolve_gives_the_same_bits(
    image: tuple[int, ...], weight: tuple[int, ...], stride: Pair, sides: tuple[int, ...], spread: Pair, apart: Pair
) -> None:
    """Instruction sets of other widths take other ways, and so do the NumPy definitions."""
    arrays = [floats(image, 1, False), floats(weight, 2, False)]
    checked = one_operator("conv2d", (*stride, *sides, *spread, *apart, 1), arrays)
    backends = [CpuBackend(threads, name) for name in INSTRUCTION_SETS for threads in (1, 3)]
    assert len({tuple(execute(checked, arrays, backend=one)) for one in [*backends, NumpyBackend()]}) == 1


@pytest.mark.parametrize("spread", [(1, 2), (2, 1), (3, 3)])
def test_a_dilated_image_that_is_cut_to_its_own_size_keeps_its_zeros(spread: Pair) -> None:
    """Its shapes are those of a pointwise convolution, which reads the pixels as they are."""
    below, right = (3 * (1 - distance) for distance in spread)
    arrays = [floats((1, 2, 4, 4), 1, False), floats((3, 2, 1, 1), 2, False)]
    assert_defined("conv2d", (*ONCE, 0, below, 0, right, *spread, *ONCE, 1), arrays)


@pytest.mark.parametrize("kernel", [(1, 1), (2, 1), (1, 12)])
@pytest.mark.parametrize("left", [3, 3 - MAX_WINDOW])
def test_pixels_may_be_further_apart_than_a_row_is_long(kernel: Pair, left: int) -> None:
    arrays = [floats((1, 1, 3, 2), 1, False), floats((2, 1, *kernel), 2, False)]
    sides = (0, 0, left, 12 - MAX_WINDOW - left)
    assert_defined("conv2d", (*ONCE, *sides, 1, MAX_WINDOW, *ONCE, 1), arrays)


@pytest.mark.extended
def test_a_padded_image_may_have_more_elements_than_64_bits_count() -> None:
    channels = 300_000
    arrays = [np.ones((1, channels, 1, 1), np.float32), np.ones((2, channels, 1, 2), np.float32)]
    attributes = (MAX_WINDOW, MAX_WINDOW, MAX_WINDOW, MAX_WINDOW, 0, 1, *ONCE, *ONCE, 1)
    checked = one_operator("conv2d", attributes, arrays)
    expected = np.array([0, channels, 0] * 2, np.float32)
    for name in INSTRUCTION_SETS:
        assert execute(checked, arrays, backend=CpuBackend(1, name))[-1] == expected.tobytes()


DIVIDED_SHAPES = {
    "whole images": ((30, 3, 5, 5), (48, 3, 3, 3)),
    "bands of rows": ((3, 50, 21, 9), (14, 50, 5, 7)),
    "output channels": ((1, 100, 5, 5), (150, 100, 3, 3)),
    "channels longer than a pass": ((3, 4, 30, 31), (20, 4, 28, 29)),
    "images too large for the scratch": ((2, 200, 6000, 1), (3, 200, 2, 1)),
    "direct": ((5, 4, 6, 34), (10, 2, 3, 3)),
    "shared weights": ((3, 270, 11, 11), (21, 270, 1, 1)),
    "shared pixels": ((2, 300, 7, 5), (140, 150, 3, 3)),
    "whole groups": ((2, 17, 4, 3), (34, 1, 3, 3)),
    "windows in place": ((70, 9, 13, 13), (41, 9, 13, 13)),
}
"""The shapes of an image and of weights, by what threads take or share."""


def draw_image(shape: tuple[int, ...], seed: int) -> np.ndarray:
    """Special values stay within the first sample, so that NaN hides few wrong sums."""
    random = np.random.default_rng(seed)
    image = random.standard_normal(shape, np.float32)
    image.view(np.uint32).flat[random.integers(image[0].size, size=3)] = random.choice(SPECIALS, 3)
    return image


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["whole images", "bands of rows", "output channels", "direct", "whole groups"])
@pytest.mark.parametrize("name", DIVIDED_SHAPES)
def test_every_division_of_a_convolution_among_threads_gives_the_defined_bits(name: str) -> None:
    image, weight = DIVIDED_SHAPES[name]
    attributes = (*ONCE, 0, 0, 0, 0, *ONCE, *ONCE, image[1] // weight[1])
    assert_same_as_numpy("conv2d", attributes, [draw_image(image, 1), floats(weight, 2, False)])


@pytest.mark.extended
@pytest.mark.thorough
def test_threads_gather_more_windows_than_their_scratch_holds() -> None:
    arrays = [draw_image((800, 20, 7, 6), 1), floats((3, 20, 7, 7), 2, False)]
    assert_same_as_numpy("conv2d", (*ONCE, 0, 0, 1, 0, *ONCE, *ONCE, 1), arrays)


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(40))
def test_generated_convolutions_give_the_defined_bits_on_any_number_of_threads(seed: int) -> None:
    random = np.random.default_rng(seed)
    images, channels, outputs, height, width = random.integers((1, 1, 1, 7, 7), (10, 12, 36, 9, 18)).tolist()
    groups = int(random.choice([1, 1, 1, 2, 3]))
    kernel = random.integers(1, 4, 2).tolist()
    stride, spread, apart = random.choice([1, 1, 2], (3, 2)).tolist()
    sides = random.integers(-1, 3, 4).tolist()
    image = draw_image((images, groups * channels, height, width), seed)
    weight = floats((groups * outputs, channels, *kernel), seed, False)
    assert_same_as_numpy("conv2d", (*stride, *sides, *spread, *apart, groups), [image, weight])


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0", "1"])
@pytest.mark.parametrize("seed", range(30))
def test_convolutions_of_several_passes_give_the_defined_bits(seed: int) -> None:
    """With lanes over output channels, only the input channels of one pass are padded at a time."""
    random = np.random.default_rng(seed)
    images, outputs, rows, columns = random.integers(1, (4, 40, 4, 4)).tolist()
    kernel = random.integers(2, 5 if seed % 2 else 30, 2)
    channels = int(random.integers(800, 1400)) // int(kernel.prod()) + 1
    stride, spread, apart = random.choice([1, 1, 2, 3], (3, 2))
    size = ((kernel - 1) * apart + np.array([rows, columns]) * stride + 2) // spread + 2
    attributes = np.concatenate([stride, random.integers(-1, 3, 4), spread, apart, [1]])
    image = draw_image((images, channels, *size.tolist()), seed)
    weight = floats((outputs, channels, *kernel.tolist()), seed, False)
    assert_same_as_numpy("conv2d", tuple(attributes.tolist()), [image, weight])


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["0", "1"])
@pytest.mark.parametrize("seed", range(24))
def test_windows_that_are_wider_than_the_output_give_the_defined_bits(seed: int) -> None:
    """Two groups of many outputs are packed, as the gradient of weights on large images is."""
    random = np.random.default_rng(seed)
    images, channels, height, width = random.integers((2, 2, 3, 5), (7, 5, 7, 41)).tolist()
    stride, spread, apart = random.choice([1, 1, 2], (3, 2)).tolist() if seed % 2 else (ONCE, ONCE, ONCE)
    sides = random.integers(1, 3, 4).tolist()
    kernel = [(size - 1) * gap // step + 1 for size, gap, step in zip((height, width), spread, apart, strict=True)]
    image = draw_image((images, 2 * channels, height, width), seed)
    weight = floats((2 * 21, channels, *kernel), seed, False)
    assert_same_as_numpy("conv2d", (*stride, *sides, *spread, *apart, 2), [image, weight])


@pytest.mark.extended
@settings(max_examples=25, deadline=None)
@given(data=st.data(), seed=seeds, wild=st.booleans())
def test_pools_match_the_interpreter(data: st.DataObject, seed: int, wild: bool) -> None:
    size = data.draw(st.tuples(st.integers(1, 7), st.integers(1, 7)))
    taps, stride = data.draw(st.tuples(few, few)), data.draw(st.tuples(few, few))
    before = tuple(data.draw(st.integers(0, tap - 1)) for tap in taps)
    apart = tuple(1 if pad else data.draw(few) for pad in before)
    out = tuple(
        data.draw(st.integers(1, 1 + (n - 1 + pad) // step)) for n, pad, step in zip(size, before, stride, strict=True)
    )
    attributes = (*out, *taps, *stride, *before, *apart)
    image = floats((2, 1, *size), seed, wild)
    assert_defined("max_pool", attributes, [image if wild else np.round(image)])
    places = labels(2 * out[0] * out[1], seed, size[0] * size[1]).reshape(2, 1, *out)
    assert_defined("max_pool_backward", (*attributes, *size), [floats((2, 1, *out), seed + 1, wild), places])


def test_a_pool_index_outside_its_window_gets_no_gradient() -> None:
    """Places are data: a program may feed any, so kernel and definition must agree on all of them."""
    attributes = (2, 2, 2, 2, 2, 2, 0, 0, 1, 1, 4, 4)
    for place in range(-1, 17):
        places = np.full((1, 1, 2, 2), place, np.int32)
        assert_defined("max_pool_backward", attributes, [floats((1, 1, 2, 2), 1, False), places])


@pytest.mark.parametrize("shape", [(5, 2, 40, 40), (2, 1, 9, 700)])
@pytest.mark.parametrize(("taps", "stride", "before"), [((2, 2), (2, 2), (0, 0)), ((3, 3), (1, 2), (1, 1))])
def test_large_pools_match_pytorch(
    shape: tuple[int, ...], taps: tuple[int, int], stride: tuple[int, int], before: tuple[int, int]
) -> None:
    """Many lines of windows are done at once, and long ones in parts: more than the interpreter could go through."""
    image = floats(shape, 3, False)
    values, places = torch.nn.functional.max_pool2d(torch.from_numpy(image), taps, stride, before, return_indices=True)
    attributes = (*values.shape[2:], *taps, *stride, *before, 1, 1)
    checked = one_operator("max_pool", attributes, [image])
    for name in INSTRUCTION_SETS:
        found = execute(checked, [image], backend=CpuBackend(2, name))
        assert found[-2:] == [values.numpy().tobytes(), places.numpy().astype(np.int32).tobytes()]
