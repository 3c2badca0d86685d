/* conv2d as an implicit matmul of the weights [O, K] with the im2col matrix [K, output positions].
 *
 * Summation order: that of gemm.h, with k = (channel, kernel row, kernel column). A tap in the padding, or between the
 * pixels of a dilated input, multiplies +0 and is not skipped.
 *
 * Blocking: MR x NR register tiles, and KC values of k at a time. conv2d takes the first path that suits the shape:
 *   multiply_windows   one window per image: a plain matmul
 *   convolve_channels  lanes run over output channels (channel_convolution.h)
 *   convolve_direct    lanes run over an output row, and read a padded copy of the image
 *   convolve_packed    gemm.h, on panels that window_packing.h packs from the image */

/* The length of an output's sum. */
INLINE int64_t count_taps(const struct convolution *c) {
    return c->group_channels * c->kernel_height * c->kernel_width;
}

/* Compute one group. */
static void convolve_packed(const struct solvent_instruction *in, int64_t group, struct solvent_team team) {
    struct convolution c = convolution_of(in);
    const float *weights = in->in[1];
    float *out = in->out[0];
    int64_t positions = c.out_height * c.out_width, inner = count_taps(&c);
    struct image_group from = {&c, group};
    struct operand p = {weights + group * c.outputs * inner, c.outputs, inner, 1};
    struct output_view to = {out + group * c.outputs * positions, positions, 1, positions,
                             c.groups * c.outputs * positions};
    gemm(p, (struct panel_source){&from, pack_image, c.images * positions}, inner, to, team);
}

static void convolve_some_groups(const void *instruction, int part, int parts, float *scratch) {
    struct range groups = partition(convolution_of(instruction).groups, part, parts);
    for (int64_t group = groups.first; group < groups.last; group++)
        convolve_packed(instruction, group, alone(scratch));
}

/* -- Direct convolution: lanes run over an output row.
 *
 * One group of an image is copied once, with its padding. Each row is split into as many phases as the horizontal
 * stride, so that adjacent outputs read adjacent floats. The micro-kernel finds term k at tap_offset[k]. Lanes beyond
 * the end of a row are computed and discarded. */
enum { MAX_TAPS = 8192 };

/* Accumulate a tile over all of k, in blocks of KC. */
INLINE void direct_micro_kernel(const int rows, const int vectors, int64_t inner, const float *p, int64_t p_row_stride,
                                const float *const *from, const int32_t *tap_offset, float *sums) {
    for (int64_t start = 0; start < inner; start += KC) {
        int64_t end = min_i64(start + KC, inner);
        SUM_BLOCK(s, start, end, from[v] + tap_offset[k], p[i * p_row_stride + k]);
        EACH_SUM {
            float *sum = sums + (i * NR_VECTORS + v) * LANES;
            store(sum, start == 0 ? s[i][v] : load(sum) + s[i][v]);
        }
    }
}

#define DIRECT_CASE(n) \
    case n: \
        if (vectors == 1) direct_micro_kernel(n, 1, inner, p, p_row_stride, from, tap_offset, sums); \
        else direct_micro_kernel(n, NR_VECTORS, inner, p, p_row_stride, from, tap_offset, sums); \
        break;

static __attribute__((noinline)) void dispatch_direct(int rows, int vectors, int64_t inner, const float *p,
                                                      int64_t p_row_stride, const float *const *from,
                                                      const int32_t *tap_offset, float *sums) {
    switch (rows) {
        DIRECT_CASE(1)
        DIRECT_CASE(2)
        DIRECT_CASE(3)
        DIRECT_CASE(4)
#if MR > 4
        DIRECT_CASE(5)
        DIRECT_CASE(6)
#endif
#if MR > 6
        DIRECT_CASE(7)
        DIRECT_CASE(8)
#endif
        default: break;
    }
}

/* The layout of the padded image: [channel][row][phase][column]. */
struct padded_layout {
    int64_t rows, phase_stride, row_stride, size;
};

/* Limit a count of floats to one that is still too large for the scratch, so that products cannot overflow. */
INLINE int64_t saturate_floats(int64_t floats) { return min_i64(floats, SCRATCH_FLOATS + 1); }

static struct padded_layout padded_layout_of(const struct convolution *c) {
    struct padded_layout s;
    s.rows = (c->out_height - 1) * c->v.stride + (c->kernel_height - 1) * c->v.dilation + 1;
    int64_t vectors = (c->out_width + LANES - 1) / LANES;
    s.phase_stride = vectors * LANES + (c->kernel_width - 1) * c->h.dilation / c->h.stride + 1;
    s.row_stride = s.phase_stride * c->h.stride;
    s.size = c->group_channels * saturate_floats(saturate_floats(s.rows) * saturate_floats(s.row_stride));
    return s;
}

static int fits_direct(const struct convolution *c) {
    int64_t padded_width = (c->out_width + LANES - 1) / LANES * LANES;
    return 2 * c->out_width >= padded_width && count_taps(c) <= MAX_TAPS && padded_layout_of(c).size <= SCRATCH_FLOATS;
}

/* Scatter one row of pixels into its phases, without a division for each pixel. */
INLINE void pad_row(const struct convolution *c, struct padded_layout s, const float *in, float *out) {
    int64_t stride = c->h.stride,
            x = c->h.padding < 0 ? (c->h.input_dilation - 1 - c->h.padding) / c->h.input_dilation : 0;
    int64_t at = x * c->h.input_dilation + c->h.padding, phase = at % stride, index = at / stride;
    if (stride == 1 && c->h.input_dilation == 1) {
        int64_t count = c->width - x < s.phase_stride - index ? c->width - x : s.phase_stride - index;
        if (count > 0) memcpy(out + index, in + x, (size_t)count * sizeof(float));
        return;
    }
    for (; x < c->width && index < s.phase_stride; x++) {
        out[phase * s.phase_stride + index] = in[x];
        for (phase += c->h.input_dilation; phase >= stride && index < s.phase_stride; phase -= stride) index++;
    }
}

/* Write the first channels of a group of an image, padded, at `to`. */
static void pad_image(const struct convolution *c, struct padded_layout s, int64_t image, int64_t group,
                      int64_t channels, float *to) {
    const float *from = c->image + (image * c->channels + group * c->group_channels) * c->height * c->width;
    int64_t top = c->v.padding < 0 ? ceil_div(-c->v.padding, c->v.input_dilation) : 0;
    memset(to, 0, (size_t)(channels * s.rows * s.row_stride) * sizeof(float));
    for (int64_t channel = 0; channel < channels; channel++)
        for (int64_t y = top; y < c->height; y++) {
            int64_t row = y * c->v.input_dilation + c->v.padding;
            if (row >= s.rows) break;
            pad_row(c, s, from + (channel * c->height + y) * c->width, to + (channel * s.rows + row) * s.row_stride);
        }
}

/* For each k, the offset of its pixel from the first pixel of the window. */
static void find_tap_offsets(const struct convolution *c, struct padded_layout s, int32_t *tap_offset) {
    for (int64_t channel = 0; channel < c->group_channels; channel++)
        for (int64_t i = 0; i < c->kernel_height; i++)
            for (int64_t j = 0; j < c->kernel_width; j++) {
                int64_t x = j * c->h.dilation, row = channel * s.rows + i * c->v.dilation;
                *tap_offset++ = (int32_t)(row * s.row_stride + x % c->h.stride * s.phase_stride + x / c->h.stride);
            }
}

static void convolve_direct(const struct convolution *c, const float *weights, int64_t image, int64_t group,
                            const int32_t *tap_offset, float *out, float *scratch) {
    struct padded_layout s = padded_layout_of(c);
    int64_t inner = count_taps(c);
    int64_t vectors_per_row = (c->out_width + LANES - 1) / LANES, total = vectors_per_row * c->out_height;
    pad_image(c, s, image, group, c->group_channels, scratch);
    float sums[MR * NR] __attribute__((aligned(64)));
    for (int64_t first = 0; first < total; first += NR_VECTORS) {
        int vectors = total - first < NR_VECTORS ? 1 : NR_VECTORS,
            count = total - first < NR_VECTORS ? (int)(total - first) : 1;
        for (int single = 0; single < count; single++) {
            const float *from[NR_VECTORS];
            for (int v = 0; v < vectors; v++) {
                int64_t index = first + single + v;
                from[v] =
                    scratch + index / vectors_per_row * c->v.stride * s.row_stride + index % vectors_per_row * LANES;
            }
            for (int64_t i = 0; i < c->outputs; i += MR) {
                int height = (int)min_i64(c->outputs - i, MR);
                dispatch_direct(height, vectors, inner, weights + (group * c->outputs + i) * inner, inner, from,
                                tap_offset, sums);
                for (int r = 0; r < height; r++)
                    for (int v = 0; v < vectors; v++) {
                        int64_t index = first + single + v, x = index % vectors_per_row * LANES;
                        int64_t width = c->out_width - x < LANES ? c->out_width - x : LANES;
                        float *to = out +
                                    (((image * c->groups + group) * c->outputs + i + r) * c->out_height +
                                     index / vectors_per_row) *
                                        c->out_width +
                                    x;
                        const float *sum = sums + (r * NR_VECTORS + v) * LANES;
                        for (int64_t l = 0; l < width; l++) to[l] = canonical(sum[l]);
                    }
            }
        }
    }
}

static void convolve_some_images(const void *instruction, int part, int parts, float *scratch) {
    const struct solvent_instruction *in = instruction;
    struct convolution c = convolution_of(in);
    int32_t tap_offset[MAX_TAPS];
    find_tap_offsets(&c, padded_layout_of(&c), tap_offset);
    struct range assigned = partition(c.images * c.groups, part, parts);
    for (int64_t unit = assigned.first; unit < assigned.last; unit++)
        convolve_direct(&c, in->in[1], unit / c.groups, unit % c.groups, tap_offset, in->out[0], scratch);
}

#include "channel_convolution.h"

/* -- One window per image, as in the weight gradient of a strided 1 x 1 convolution.
 *
 * The windows are the rows of a matmul. They are read in place if they are whole images, and otherwise gathered. */
struct gathered_windows {
    const struct convolution *c;
    int64_t first, count;
    float *rows;
};

static void gather_windows(const void *context, int part, int parts, float *scratch) {
    const struct gathered_windows *windows = context;
    const struct convolution *c = windows->c;
    struct range planes = partition(windows->count * c->channels, part, parts);
    for (int64_t plane = planes.first; plane < planes.last; plane++) {
        const float *from = c->image + (windows->first * c->channels + plane) * c->height * c->width;
        float *to = windows->rows + plane * c->kernel_height * c->kernel_width;
        for (int64_t i = 0; i < c->kernel_height; i++)
            copy_taps(c, from, -c->v.padding, -c->h.padding, i, 0, c->kernel_width, to + i * c->kernel_width);
    }
}

static void multiply_windows(const struct convolution *c, const float *weights, float *out, struct solvent_team team) {
    int64_t inner = count_taps(c);
    int whole = c->kernel_height == c->height && c->kernel_width == c->width && c->v.padding == 0 &&
                c->h.padding == 0 && c->v.input_dilation == 1 && c->h.input_dilation == 1 && c->v.dilation == 1 &&
                c->h.dilation == 1;
    struct operand right = {weights, c->outputs, inner, 1};
    if (whole) {
        gemm_oriented((struct operand){c->image, c->images, inner, 1}, right, inner, out, c->outputs, 1, team);
        return;
    }
    int64_t most = (SCRATCH_FLOATS - GEMM_SCRATCH) / inner;
    for (int64_t first = 0; first < c->images; first += most) {
        struct gathered_windows windows = {c, first, min_i64(c->images - first, most), team.scratch + GEMM_SCRATCH};
        run_units(team_for_packing(team, windows.count * inner), gather_windows, &windows, windows.count * c->channels);
        struct operand left = {windows.rows, windows.count, inner, 1};
        gemm_oriented(left, right, inner, out + first * c->outputs, c->outputs, 1, team);
    }
}

/* Compare the estimated cycles of packing with those of direct convolution, which wastes lanes at the ends of rows. */
static int prefers_packing(const struct convolution *c) {
    int64_t inner = count_taps(c), products = inner * c->outputs / (2 * LANES);
    int64_t padded_width = (c->out_width + LANES - 1) / LANES * LANES,
            phases = c->h.stride > 1 || c->h.input_dilation > 1 ? 2 : 0;
    int64_t direct_cycles =
        c->out_height * padded_width * products * 11 / 10 + phases * c->group_channels * c->height * c->width;
    return c->kernel_height * c->kernel_width == 1 || c->out_height * c->out_width * (products + inner) < direct_cycles;
}

/* Whether lanes over output channels are faster than lanes over rows. */
static int prefers_channels(const struct convolution *c) {
    int64_t padded_width = ceil_div(c->out_width, LANES) * LANES, padded_channels = ceil_div(c->outputs, LANES) * LANES;
    int wastes_fewer_lanes = c->out_width * padded_channels < c->outputs * padded_width;
    /* Measured: long sums hide the transposition, and a stride slows the other paths. */
    int is_large = c->outputs >= 2 * NR && (count_taps(c) >= 2 * KC || c->h.stride > 1);
    return c->kernel_height * c->kernel_width > 1 && (wastes_fewer_lanes || is_large) && fits_channels(c);
}

static void conv2d(const struct solvent_instruction *in, struct solvent_team team) {
    struct convolution c = convolution_of(in);
    if (c.groups == 1 && c.out_height * c.out_width == 1 && count_taps(&c) <= (SCRATCH_FLOATS - GEMM_SCRATCH) / MR) {
        multiply_windows(&c, in->in[1], in->out[0], team);
    } else if (prefers_channels(&c)) {
        convolve_channels(in, team);
    } else if (fits_direct(&c) && c.images * c.groups >= team.threads && !prefers_packing(&c)) {
        run_units(team, convolve_some_images, in, c.images * c.groups);
    } else if (prefers_whole_items(team, c.groups, in->work)) {
        run_units(team, convolve_some_groups, in, c.groups);
    } else {
        for (int64_t group = 0; group < c.groups; group++)
            convolve_packed(in, group, team_for_stage(team, in->work / c.groups));
    }
}
