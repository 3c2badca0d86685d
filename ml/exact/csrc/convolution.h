/* conv2d as an implicit matmul of the weights [O, K] with the im2col matrix [K, output positions].
 *
 * Summation order: that of gemm.h, with k = (channel, kernel row, kernel column). A tap in the padding, or between the
 * pixels of a dilated input, multiplies +0 and is not skipped.
 *
 * Blocking: MR x NR register tiles, and KC values of k at a time. conv2d takes the first path that suits the shape:
 *   multiply_windows   one window per image: a plain matmul
 *   convolve_channels  short rows: lanes run over output channels
 *   convolve_direct    lanes run over an output row, and read a padded copy of the image
 *   convolve_packed    gemm.h, on panels that window_packing.h packs from the image */

/* Compute a range of output positions (`columns`) and output channels (`rows`) of one group. */
static void convolve_packed(const struct convolution *c, const float *weights, int64_t group, struct range columns,
                            struct range rows, float *out, float *scratch) {
    int64_t positions = c->out_height * c->out_width, inner = c->group_channels * c->kernel_height * c->kernel_width;
    struct image_group from = {c, group};
    struct operand p = {weights + (group * c->outputs + rows.first) * inner, rows.last - rows.first, inner, 1};
    struct output_view to = {out + (group * c->outputs + rows.first) * positions, positions, 1, positions,
                             c->groups * c->outputs * positions};
    gemm(p, (struct panel_source){&from, pack_image, NULL, 0}, columns, inner, to, scratch);
}

/* -- Direct convolution: lanes run over an output row.
 *
 * One group of an image is copied once, with its padding. Each row is split into as many phases as the horizontal
 * stride, so that adjacent outputs read adjacent floats. The micro-kernel finds term k at tap_offset[k]. Lanes beyond
 * the end of a row are computed and discarded. */
enum { MAX_TAPS = 8192 };

/* Accumulate a tile over all of k, in blocks of KC. */
#define SUM_PRODUCTS(inner, right, left, sums) \
    for (int64_t start = 0; start < (inner); start += KC) { \
        int64_t end = (inner) - start < KC ? (inner) : start + KC; \
        SUM_BLOCK(s, start, end, right, left) \
        UNROLL \
        for (int i = 0; i < rows; i++) { \
            UNROLL \
            for (int v = 0; v < vectors; v++) { \
                float *sum = (sums) + (i * NR_VECTORS + v) * LANES; \
                store(sum, start == 0 ? s[i][v] : load(sum) + s[i][v]); \
            } \
        } \
    }

INLINE void direct_micro_kernel(const int rows, const int vectors, int64_t inner, const float *p, int64_t p_row_stride,
                                const float *const *from, const int32_t *tap_offset, float *sums) {
    SUM_PRODUCTS(inner, from[v] + tap_offset[k], p[i * p_row_stride + k], sums)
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

static struct padded_layout padded_layout_of(const struct convolution *c) {
    struct padded_layout s;
    s.rows = (c->out_height - 1) * c->v.stride + (c->kernel_height - 1) * c->v.dilation + 1;
    int64_t vectors = (c->out_width + LANES - 1) / LANES;
    s.phase_stride = vectors * LANES + (c->kernel_width - 1) * c->h.dilation / c->h.stride + 1;
    s.row_stride = s.phase_stride * c->h.stride;
    s.size = c->group_channels * s.rows * s.row_stride;
    return s;
}

static int fits_direct(const struct convolution *c) {
    int64_t padded_width = (c->out_width + LANES - 1) / LANES * LANES;
    return 2 * c->out_width >= padded_width && c->group_channels * c->kernel_height * c->kernel_width <= MAX_TAPS &&
           padded_layout_of(c).size <= SCRATCH_FLOATS;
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
        for (phase += c->h.input_dilation; phase >= stride; phase -= stride) index++;
    }
}

static void pad_image(const struct convolution *c, struct padded_layout s, int64_t image, int64_t group, float *to) {
    const float *from = c->image + (image * c->channels + group * c->group_channels) * c->height * c->width;
    memset(to, 0, (size_t)s.size * sizeof(float));
    for (int64_t channel = 0; channel < c->group_channels; channel++)
        for (int64_t y = 0; y < c->height; y++) {
            int64_t row = y * c->v.input_dilation + c->v.padding;
            if (row < 0 || row >= s.rows) continue;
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
                            struct range rows, float *out, float *scratch) {
    struct padded_layout s = padded_layout_of(c);
    int32_t tap_offset[MAX_TAPS];
    int64_t inner = c->group_channels * c->kernel_height * c->kernel_width;
    int64_t vectors_per_row = (c->out_width + LANES - 1) / LANES, total = vectors_per_row * c->out_height;
    find_tap_offsets(c, s, tap_offset);
    pad_image(c, s, image, group, scratch);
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
            for (int64_t i = rows.first; i < rows.last; i += MR) {
                int height = rows.last - i < MR ? (int)(rows.last - i) : MR;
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

/* -- Lanes run over output channels.
 *
 * This suits short rows, as in weight gradients and small images. The weights are packed once as [K, channels], and
 * pixels are broadcast from the padded image. */
INLINE void channels_micro_kernel(const int rows, const int vectors, int64_t inner, const float *const *from,
                                  const int32_t *tap_offset, const float *weights, float *sums) {
    SUM_PRODUCTS(inner, weights + (k * vectors + v) * LANES, from[i][tap_offset[k]], sums)
}

#define CHANNELS_CASE(n) \
    case n: \
        if (vectors == 1) channels_micro_kernel(n, 1, inner, from, tap_offset, weights, sums); \
        else channels_micro_kernel(n, NR_VECTORS, inner, from, tap_offset, weights, sums); \
        break;

static __attribute__((noinline)) void dispatch_channels(int rows, int vectors, int64_t inner, const float *const *from,
                                                        const int32_t *tap_offset, const float *weights, float *sums) {
    switch (rows) {
        CHANNELS_CASE(1)
        CHANNELS_CASE(2)
        CHANNELS_CASE(3)
        CHANNELS_CASE(4)
#if MR > 4
        CHANNELS_CASE(5)
        CHANNELS_CASE(6)
#endif
#if MR > 6
        CHANNELS_CASE(7)
        CHANNELS_CASE(8)
#endif
        default: break;
    }
}

/* The scratch size in floats: packed weights, tap offsets and the padded image. */
static int64_t channels_scratch(const struct convolution *c) {
    int64_t inner = c->group_channels * c->kernel_height * c->kernel_width;
    int64_t padded_channels = c->outputs <= LANES ? LANES : (c->outputs + NR - 1) / NR * NR;
    return inner * (padded_channels + 1) + LANES + padded_layout_of(c).size;
}

/* Whether vectors over channels waste fewer lanes than vectors over rows. */
static int prefers_channels(const struct convolution *c) {
    int64_t padded_width = (c->out_width + LANES - 1) / LANES * LANES,
            padded_channels = (c->outputs + LANES - 1) / LANES * LANES;
    return c->groups == 1 && c->out_width * padded_channels < c->outputs * padded_width &&
           channels_scratch(c) <= SCRATCH_FLOATS;
}

/* Each thread takes consecutive tiles of output positions. The tiles of an image have nearly equal heights. */
static void convolve_channels(const struct convolution *c, const float *weights, int part, int parts, float *out,
                              float *scratch) {
    struct padded_layout s = padded_layout_of(c);
    int64_t inner = c->group_channels * c->kernel_height * c->kernel_width, positions = c->out_height * c->out_width;
    int64_t tiles = (positions + MR - 1) / MR, width = c->outputs <= LANES ? LANES : NR;
    int64_t panels = (c->outputs + width - 1) / width, padded_number = -1;
    struct range assigned = partition(c->images * tiles, part, parts);
    if (assigned.first >= assigned.last) return;
    for (int64_t p = 0; p < panels; p++) {
        int64_t columns = c->outputs - p * width < width ? c->outputs - p * width : width;
        const float *from = weights + p * width * inner;
        float *to = scratch + p * inner * width;
        if (columns < width) memset(to, 0, (size_t)(inner * width) * sizeof(float));
        if (width == LANES) pack_transposed(LANES, to, from, columns, inner, inner, 1);
        else pack_transposed(NR, to, from, columns, inner, inner, 1);
    }
    int32_t *tap_offset = (int32_t *)(scratch + panels * width * inner);
    float *image = scratch + panels * width * inner + (inner + LANES - 1) / LANES * LANES;
    float sums[MR * NR] __attribute__((aligned(64)));
    find_tap_offsets(c, s, tap_offset);
    for (int64_t unit = assigned.first; unit < assigned.last; unit++) {
        int64_t number = unit / tiles;
        struct range rows = partition(positions, (int)(unit % tiles), (int)tiles);
        const float *from[MR];
        if (number != padded_number) pad_image(c, s, number, 0, image);
        padded_number = number;
        for (int64_t i = rows.first; i < rows.last; i++)
            from[i - rows.first] = image + i / c->out_width * c->v.stride * s.row_stride + i % c->out_width;
        for (int64_t p = 0; p < panels; p++) {
            int64_t columns = c->outputs - p * width < width ? c->outputs - p * width : width;
            dispatch_channels((int)(rows.last - rows.first), (int)(width / LANES), inner, from, tap_offset,
                              scratch + p * inner * width, sums);
            for (int64_t i = 0; i < rows.last - rows.first; i++)
                for (int64_t j = 0; j < columns; j++)
                    out[(number * c->outputs + p * width + j) * positions + rows.first + i] =
                        canonical(sums[i * NR + j]);
        }
    }
}

/* One window per image, as in the weight gradient of a strided 1 x 1 convolution. The windows are the rows of a matmul.
 * They are read in place if they are whole images, and otherwise gathered. */
static void multiply_windows(const struct convolution *c, const float *weights, int part, int parts, float *out,
                             float *scratch) {
    int64_t inner = c->group_channels * c->kernel_height * c->kernel_width, plane = c->height * c->width;
    int whole = c->kernel_height == c->height && c->kernel_width == c->width && c->v.padding == 0 &&
                c->h.padding == 0 && c->v.input_dilation == 1 && c->h.input_dilation == 1 && c->v.dilation == 1 &&
                c->h.dilation == 1;
    struct operand right = {weights, c->outputs, inner, 1};
    if (whole) {
        struct operand left = {c->image, c->images, inner, 1};
        gemm_part(&(struct matmul){left, right, inner, out, c->outputs}, part, parts, scratch);
        return;
    }
    struct range images = partition(c->images, part, parts);
    float *windows = scratch + GEMM_SCRATCH;
    for (int64_t first = images.first, count; first < images.last; first += count) {
        count = (SCRATCH_FLOATS - GEMM_SCRATCH) / inner;
        if (count > images.last - first) count = images.last - first;
        for (int64_t n = 0; n < count; n++)
            for (int64_t row = 0; row < c->group_channels * c->kernel_height; row++)
                copy_taps(c, c->image + ((first + n) * c->group_channels + row / c->kernel_height) * plane,
                          -c->v.padding, -c->h.padding, row % c->kernel_height, 0, c->kernel_width,
                          windows + n * inner + row * c->kernel_width, 1);
        gemm_oriented((struct operand){windows, count, inner, 1}, right, inner, out + first * c->outputs, c->outputs, 1,
                      scratch);
    }
}

/* Compare the estimated cycles of packing with those of direct convolution, which wastes lanes at the ends of rows. */
static int prefers_packing(const struct convolution *c) {
    int64_t inner = c->group_channels * c->kernel_height * c->kernel_width, products = inner * c->outputs / (2 * LANES);
    int64_t padded_width = (c->out_width + LANES - 1) / LANES * LANES,
            phases = c->h.stride > 1 || c->h.input_dilation > 1 ? 2 : 0;
    int64_t direct_cycles =
        c->out_height * padded_width * products * 11 / 10 + phases * c->group_channels * c->height * c->width;
    return c->kernel_height * c->kernel_width == 1 || c->out_height * c->out_width * (products + inner) < direct_cycles;
}

static void conv2d(const struct solvent_instruction *in, int part, int parts, float *scratch) {
    struct convolution c = convolution_of(in);
    const float *weights = in->in[1];
    float *out = in->out[0];
    int64_t inner = c.group_channels * c.kernel_height * c.kernel_width, total = c.images * c.out_height * c.out_width;
    if (c.groups == 1 && c.out_height * c.out_width == 1 && inner <= (SCRATCH_FLOATS - GEMM_SCRATCH) / MR) {
        multiply_windows(&c, weights, part, parts, out, scratch);
        return;
    }
    if (c.kernel_height * c.kernel_width > 1 && prefers_channels(&c)) {
        convolve_channels(&c, weights, part, parts, out, scratch);
        return;
    }
    if (fits_direct(&c) && c.images * c.groups >= parts && !prefers_packing(&c)) {
        struct range images = partition(c.images * c.groups, part, parts);
        for (int64_t unit = images.first; unit < images.last; unit++)
            convolve_direct(&c, weights, unit / c.groups, unit % c.groups, (struct range){0, c.outputs}, out, scratch);
        return;
    }
    struct range columns = {0, total}, rows = {0, c.outputs};
    if (total >= c.outputs) {
        columns = partition((total + NR - 1) / NR, part, parts);
        columns.first *= NR;
        columns.last = columns.last * NR < total ? columns.last * NR : total;
    } else {
        rows = partition(c.outputs, part, parts);
    }
    for (int64_t group = 0; group < c.groups; group++) convolve_packed(&c, weights, group, columns, rows, out, scratch);
}
