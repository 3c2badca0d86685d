/* im2col: pack the pixels of a convolution's windows into the panels of gemm.h, each NR columns by up to KC values of
 * k. It only copies. */

/* Adjacent outputs of one row: columns [at, at + count) of a panel. (top, left) is their first window in `plane`. */
struct run {
    int64_t at, count, top, left;
    const float *plane;
};

static int find_runs(const struct convolution *c, int64_t group, int64_t first, int64_t count, struct run *runs) {
    int64_t positions = c->out_height * c->out_width, image = first / positions, index = first % positions;
    int64_t y = index / c->out_width, x = index % c->out_width;
    int run_count = 0;
    for (int64_t at = 0; at < count; run_count++) {
        int64_t length = c->out_width - x < count - at ? c->out_width - x : count - at;
        runs[run_count] =
            (struct run){at, length, y * c->v.stride - c->v.padding, x * c->h.stride - c->h.padding,
                         c->image + (image * c->channels + group * c->group_channels) * c->height * c->width};
        at += length;
        x = 0;
        if (++y == c->out_height) y = 0, image++;
    }
    return run_count;
}

/* What one tap reads for a run: outputs low, low + step, ... (`count` of them) read pixels x, x + skip, ...; the others
 * +0. */
struct taps {
    int64_t low, step, count, x, skip;
};

INLINE struct taps find_taps(int64_t stride, int64_t input_dilation, int64_t left, int64_t outputs, int64_t width) {
    struct taps t = {0, 1, 0, 0, stride};
    if (input_dilation > 1) {
        /* Any step from `outputs` on leaves at most one pixel, so the search ends there. */
        while (t.step < outputs && t.step * stride % input_dilation != 0) t.step++;
        while (t.low < t.step && (left + t.low * stride) % input_dilation != 0) t.low++;
        if (t.low == t.step) return t;
        t.skip = ceil_div(t.step * stride, input_dilation);
    }
    t.x = (left + t.low * stride) / input_dilation;
    if (t.x < 0) {
        int64_t outside = (t.skip - 1 - t.x) / t.skip;
        t.low += outside * t.step;
        t.x += outside * t.skip;
    }
    int64_t outputs_left = t.low < outputs ? (outputs - 1 - t.low) / t.step + 1 : 0;
    int64_t pixels_left = t.x < width ? (width - 1 - t.x) / t.skip + 1 : 0;
    t.count = outputs_left < pixels_left ? outputs_left : pixels_left;
    return t;
}

/* Copy taps [tap, tap + n) of row i of the window at (top, left). */
INLINE void copy_taps(const struct convolution *c, const float *plane, int64_t top, int64_t left, int64_t i,
                      int64_t tap, int64_t n, float *to) {
    struct taps t = find_taps(c->h.dilation, c->h.input_dilation, left + tap * c->h.dilation, n, c->width);
    int64_t y = pixel_at(top + i * c->v.dilation, c->v.input_dilation, c->height);
    const float *from = plane + y * c->width + t.x;
    if (y < 0) t.count = 0;
    if (t.count < n) memset(to, 0, (size_t)n * sizeof(float));
    if (t.count > 0 && t.step == 1 && t.skip == 1) copy_few(to + t.low, from, t.count);
    else
        for (int64_t j = 0; j < t.count; j++) to[t.low + j * t.step] = from[j * t.skip];
}

/* Copy terms [start, start + depth) of each window of some runs into [column][KC], one row of the kernel at a time. */
INLINE void copy_long_windows(const struct convolution *c, const struct run *runs, int run_count, int64_t start,
                              int64_t depth, float *columns) {
    for (int64_t k = start, n; k < start + depth; k += n) {
        int64_t row = k / c->kernel_width, tap = k % c->kernel_width;
        int64_t plane = row / c->kernel_height * c->height * c->width, i = row % c->kernel_height;
        n = min_i64(c->kernel_width - tap, start + depth - k);
        for (int r = 0; r < run_count; r++)
            for (int64_t j = 0; j < runs[r].count; j++)
                copy_taps(c, runs[r].plane + plane, runs[r].top, runs[r].left + j * c->h.stride, i, tap, n,
                          columns + (runs[r].at + j) * KC + k - start);
    }
}

/* Pack windows that are wider than the output, as in weight gradients: copy them, and then transpose vectors. */
static void pack_long_windows(const struct convolution *c, const struct run *runs, int run_count, int64_t start,
                              int64_t depth, float *panel) {
    float columns[NR * KC] __attribute__((aligned(64)));
    if (c->h.dilation == 1 && c->h.input_dilation == 1 && c->v.input_dilation == 1) {
        struct convolution dense = *c; /* with these constants, copy_taps divides nothing */
        dense.h.dilation = dense.h.input_dilation = dense.v.input_dilation = 1;
        copy_long_windows(&dense, runs, run_count, start, depth, columns);
    } else {
        copy_long_windows(c, runs, run_count, start, depth, columns);
    }
    int64_t count = runs[run_count - 1].at + runs[run_count - 1].count;
    struct stored_matrix windows = {(const char *)columns, count, depth, KC * F32_BYTES, F32_BYTES};
    pack_stored(F32_BYTES, (struct panels){panel, NR}, windows);
}

/* Rows [start, start + depth) of the matrix of one group, for columns [first, first + count), at most NR. */
static void pack_windows(const struct convolution *c, int64_t group, int64_t first, int64_t count, int64_t start,
                         int64_t depth, float *panel) {
    int64_t area = c->kernel_height * c->kernel_width, plane = c->height * c->width;
    struct run runs[NR];
    int run_count = find_runs(c, group, first, count, runs);
    if (count < NR) memset(panel, 0, (size_t)(depth * NR) * sizeof(float));
    if (c->kernel_width > c->out_width) {
        pack_long_windows(c, runs, run_count, start, depth, panel);
        return;
    }
    for (int64_t k = 0; k < area && k < depth; k++) {
        int64_t channel = (start + k) / area, tap = (start + k) % area, channels = (depth - k + area - 1) / area;
        for (int r = 0; r < run_count; r++) {
            struct run run = runs[r];
            int64_t left = run.left + tap % c->kernel_width * c->h.dilation;
            struct taps t = find_taps(c->h.stride, c->h.input_dilation, left, run.count, c->width);
            int64_t y = pixel_at(run.top + tap / c->kernel_width * c->v.dilation, c->v.input_dilation, c->height);
            const float *from = run.plane + channel * plane + y * c->width + t.x;
            float *to = panel + k * NR + run.at;
            if (y < 0) t.count = 0;
            for (int64_t n = 0; n < channels; n++, from += plane, to += area * NR) {
                if (t.count == run.count && t.skip == 1) {
                    if (run.count == NR) memcpy(to, from, NR * sizeof(float));
                    else copy_few(to, from, run.count);
                    continue;
                }
                for (int64_t i = 0; i < run.count; i++) to[i] = 0.0f;
                for (int64_t i = 0; i < t.count; i++) to[t.low + i * t.step] = from[i * t.skip];
            }
        }
    }
}

struct image_group {
    const struct convolution *c;
    int64_t group;
};

/* Pack for a 1 x 1 convolution with stride 1: a column is a pixel, and k a channel. The loop order is that of
 * pack_panels. */
static void pack_pointwise(const struct convolution *c, int64_t group, int64_t first, int64_t count, int64_t start,
                           int64_t depth, float *to) {
    enum { K_STEP = 8 };
    int64_t positions = c->out_height * c->out_width, image = first / positions, index = first % positions;
    if (count % NR != 0) memset(to + count / NR * NR * depth, 0, (size_t)(depth * NR) * sizeof(float));
    for (int64_t k = 0; k < depth; k += K_STEP) {
        int64_t rows = depth - k < K_STEP ? depth - k : K_STEP, i = image, at = index;
        for (int64_t j = 0; j < count;) {
            const float *from = c->image + (i * c->channels + group * c->group_channels + start + k) * positions + at;
            float *panel = to + j / NR * NR * depth + k * NR + j % NR;
            int64_t run = NR - j % NR;
            if (run > positions - at) run = positions - at;
            if (run > count - j) run = count - j;
            if (run == NR)
                for (int64_t l = 0; l < rows; l++) memcpy(panel + l * NR, from + l * positions, NR * sizeof(float));
            else
                for (int64_t l = 0; l < rows; l++)
                    for (int64_t r = 0; r < run; r++) panel[l * NR + r] = from[l * positions + r];
            j += run;
            at += run;
            if (at == positions) at = 0, i++;
        }
    }
}

static int is_pointwise(const struct convolution *c) {
    return c->kernel_height * c->kernel_width == 1 && c->out_height == c->height && c->out_width == c->width &&
           c->v.stride == 1 && c->h.stride == 1 && c->v.padding == 0 && c->h.padding == 0 && c->v.input_dilation == 1 &&
           c->h.input_dilation == 1;
}

static void pack_image(const void *from, int64_t first, int64_t count, int64_t start, int64_t depth, float *to) {
    const struct image_group *g = from;
    if (is_pointwise(g->c)) {
        pack_pointwise(g->c, g->group, first, count, start, depth, to);
        return;
    }
    for (int64_t j = 0; j < count; j += NR)
        pack_windows(g->c, g->group, first + j, count - j < NR ? count - j : NR, start, depth, to + j * depth);
}
