/* Matmuls and convolutions.
 *
 * Summation order (blocked_sum in runtime/vm/instructions.py): k is cut into blocks of 256. Within a block,
 * s = fma(a, b, s) from +0, with k ascending. The blocks' sums are added in order, also with split-k. k is not padded.
 *
 * Blocking: a thread block computes ROWS x COLUMNS outputs, and each thread 8 x 8 or 4 x 8. Operands are
 * double-buffered in shared memory, in slices of SLICE_K values of k. A loader fetches the next slice into registers
 * while the current one is multiplied. matmul.py chooses the tile and the loaders, and instantiates the kernel. */
#include "common.cuh"
#include "window.h"

enum {
    SLICE_K = 8,
    THREAD_COLUMNS = 8,
    PADDING = 4,         /* against bank conflicts */
    TERMS_PER_VOTE = 32, /* terms between votes */
};

/* How a thread reads a matrix: in groups of four elements. */
enum layout {
    K_VECTORS,   /* four k of a row, in one access */
    K_SCALARS,   /* the same, unaligned */
    ROW_VECTORS, /* four rows of one k, in one access */
    ROW_SCALARS, /* the same, unaligned */
    STRIDED,     /* four k of a row, with any strides; neighbouring threads have neighbouring rows */
};

/* Element (i, k) is at[i * row_stride + k * k_stride], for i < count. */
struct matrix {
    const float *at;
    int64_t row_stride, k_stride, count;
};

/* Rows beyond the matrix repeat its last ones, or are zeros. Their outputs are not written. */
template <int EXTENT, int THREADS, layout LAYOUT> struct matrix_loader {
    enum {
        GROUPS = EXTENT * SLICE_K / 4 / THREADS,
        ALONG_ROWS = LAYOUT == ROW_VECTORS || LAYOUT == ROW_SCALARS,
    };
    const float *at[GROUPS];
    int64_t k_stride;
    int rows; /* how many of the four exist, which is the same for all groups */
    float registers[GROUPS][4];

    INLINE int row_of(int group) {
        unsigned number = threadIdx.x + group * THREADS;
        return ALONG_ROWS ? number % (EXTENT / 4) * 4 : LAYOUT == STRIDED ? number % EXTENT : number / (SLICE_K / 4);
    }

    INLINE int depth_of(int group) {
        unsigned number = threadIdx.x + group * THREADS;
        return ALONG_ROWS          ? number / (EXTENT / 4)
               : LAYOUT == STRIDED ? number / EXTENT * 4
                                   : number % (SLICE_K / 4) * 4;
    }

    __forceinline__ matrix_loader(const matrix &m, int64_t first, int64_t k) : registers{} {
        k_stride = LAYOUT == K_VECTORS || LAYOUT == K_SCALARS ? 1 : m.k_stride;
        rows = smaller<int64_t>(m.count - first - row_of(0), 4);
        int64_t last = m.count - (LAYOUT == ROW_VECTORS ? 4 : 1);
        UNROLL
        for (int g = 0; g < GROUPS; g++)
            at[g] = m.at + smaller(first + row_of(g), last) * m.row_stride + (k + depth_of(g)) * k_stride;
    }

    __forceinline__ void fetch(int depth) {
        UNROLL
        for (int g = 0; g < GROUPS; g++) {
            if (LAYOUT == K_VECTORS || LAYOUT == ROW_VECTORS) {
                if (depth == SLICE_K || depth_of(g) < depth) read_four(registers[g], at[g]);
            } else if (LAYOUT == ROW_SCALARS) {
                UNROLL
                for (int e = 0; e < 4; e++)
                    if (e < rows && (depth == SLICE_K || depth_of(g) < depth)) registers[g][e] = at[g][e];
            } else {
                UNROLL
                for (int e = 0; e < 4; e++)
                    if (depth == SLICE_K || depth_of(g) + e < depth) registers[g][e] = at[g][e * k_stride];
            }
            at[g] += SLICE_K * k_stride;
        }
    }

    /* Whether something fetched has a larger magnitude, or is NaN. */
    __forceinline__ bool exceeds(float limit) const {
        bool found = false;
        UNROLL
        for (int g = 0; g < GROUPS; g++) {
            UNROLL
            for (int e = 0; e < 4; e++) found |= !(fabsf(registers[g][e]) <= limit);
        }
        return found;
    }

    __forceinline__ void store_shared(float (*slice)[EXTENT + PADDING]) const {
        UNROLL
        for (int g = 0; g < GROUPS; g++) {
            if (ALONG_ROWS) {
                write_four(&slice[depth_of(g)][row_of(g)], registers[g]);
            } else {
                UNROLL
                for (int e = 0; e < 4; e++) slice[depth_of(g) + e][row_of(g)] = registers[g][e];
            }
        }
    }
};

/* A convolution's right matrix: a column for each output pixel of all images, and k = (channel, kernel row, kernel
 * column). A thread keeps one column, and counts k up in steps of STEP with carries instead of dividing. INPUT_DILATED:
 * there are zeros between the pixels, as in a transposed convolution. */
template <int EXTENT, int THREADS, class index, bool INPUT_DILATED> struct image_loader {
    enum {
        STEP = THREADS / EXTENT,
        LOADS = SLICE_K / STEP,
    };
    struct axis {
        index start, dilation, input_dilation, size, taps; /* the window's first position; the rest as in window.h */
        index tap, step;                                   /* this digit of k, and of STEP */

        /* The pixel of the current tap, or a negative number. */
        __forceinline__ index pixel() const {
            index position = start + tap * dilation, found = INPUT_DILATED ? position / input_dilation : position;
            return found < size && (!INPUT_DILATED || found * input_dilation == position) ? found : -1;
        }

        /* Returns the carry. */
        __forceinline__ bool advance(bool carry) {
            tap += step + carry;
            carry = tap >= taps;
            if (carry) tap -= taps;
            return carry;
        }
    } v, h;
    const float *image;
    index channel, channel_step;
    float registers[LOADS];

    __forceinline__ image_loader(const convolution &c, int64_t group, int64_t first, int64_t from) : registers{} {
        index width = c.out_width, positions = c.out_height * width, across = c.kernel_width, down = c.kernel_height;
        index column = smaller<index>(first + threadIdx.x % EXTENT, c.images * positions - 1),
              k = from + threadIdx.x / EXTENT;
        index top = column % positions / width * c.v.stride - c.v.padding,
              left = column % width * c.h.stride - c.h.padding;
        v = {top,  (index)c.v.dilation, (index)c.v.input_dilation, (index)c.height,
             down, k / across % down,   STEP / across % down};
        h = {left, (index)c.h.dilation, (index)c.h.input_dilation, (index)c.width, across, k % across, STEP % across};
        channel = k / across / down, channel_step = STEP / across / down;
        image = c.image + (column / positions * c.channels + group * c.group_channels) * c.height * c.width;
    }

    __forceinline__ void fetch(int depth) {
        UNROLL
        for (int n = 0; n < LOADS; n++) {
            index y = v.pixel(), x = h.pixel();
            bool exists = (y | x) >= 0 && (depth == SLICE_K || (int)(threadIdx.x / EXTENT) + n * STEP < depth);
            registers[n] = exists ? image[(channel * v.size + y) * h.size + x] : 0.0f;
            channel += channel_step + v.advance(h.advance(false));
        }
    }

    __forceinline__ void store_shared(float (*slice)[EXTENT + PADDING]) const {
        UNROLL
        for (int n = 0; n < LOADS; n++) slice[threadIdx.x / EXTENT + n * STEP][threadIdx.x % EXTENT] = registers[n];
    }
};

/* What a thread block computes. Its number counts tiles first, then matrices, then the blocks of a split sum. */
template <int ROWS, int COLUMNS> struct tile {
    enum {
        THREAD_ROWS = ROWS < 64 ? THREAD_COLUMNS / 2 : THREAD_COLUMNS, /* a thread's rows */
        THREADS = ROWS * COLUMNS / (THREAD_ROWS * THREAD_COLUMNS),
    };
    int64_t rows, columns, top, left, k, terms;
    uint32_t matrix;
    float *out;
    float start = EMPTY_SUM, total[THREAD_ROWS][THREAD_COLUMNS], sum[THREAD_ROWS][THREAD_COLUMNS];

    __forceinline__ tile(const record &in, const pass &on, int64_t m, int64_t n, int64_t inner, uint32_t matrices)
        : rows(m), columns(n) {
        uint32_t across = (n + COLUMNS - 1) / COLUMNS, down = (m + ROWS - 1) / ROWS, rest = blockIdx.x / across;
        left = (int64_t)(blockIdx.x % across) * COLUMNS, top = (int64_t)(rest % down) * ROWS;
        matrix = rest / down % matrices;
        uint32_t block = rest / down / matrices;
        k = (on.first + block) * SUM_BLOCK;
        terms = on.blocks ? smaller<int64_t>(inner - k, SUM_BLOCK) : inner;
        out = on.blocks ? on.workspace + block * on.elements : output<float>(in, 0);
    }

    /* Whether each of the next `count` terms is a zero times a finite number. All threads get the same result. */
    template <class a_loader, class b_loader> INLINE bool are_zeros(a_loader a, b_loader b, int64_t count) {
        for (; count > 0; count -= TERMS_PER_VOTE) {
            bool is_nonzero = false;
#pragma unroll 1
            for (int rest = smaller<int64_t>(count, TERMS_PER_VOTE); rest > 0; rest -= SLICE_K) {
                if (rest >= SLICE_K) a.fetch(SLICE_K), b.fetch(SLICE_K);
                else a.fetch(rest), b.fetch(rest);
                is_nonzero |= a.exceeds(0.0f) | b.exceeds(0x1.fffffep127f);
            }
            if (__syncthreads_or(is_nonzero)) return false;
        }
        return true;
    }

    /* After a causal mask, A is triangular. Skip the blocks of k after the diagonal's, or those before, if all their
     * terms are zeros. Their sums are +0, which changes only a total of -0, wherever it is added. */
    template <class a_loader, class b_loader>
    __forceinline__ void skip_triangle(const struct matrix &a, const struct matrix &b) {
        const int64_t diagonal = top / SUM_BLOCK * SUM_BLOCK, stop = k + terms;
        const int64_t after = diagonal + SUM_BLOCK > k ? diagonal + SUM_BLOCK : k, before = smaller(diagonal, stop);
#pragma unroll 1
        for (int is_upper = 0; is_upper < 2; is_upper++) {
            const int64_t from = is_upper ? k : after, to = is_upper ? before : stop;
            if (from < to && are_zeros(a_loader(a, top, from), b_loader(b, left, from), to - from)) {
                k = is_upper ? to : k, terms -= to - from, start = 0.0f;
                return;
            }
        }
    }

    /* Where a thread's rows and columns are in the tile: runs of four, half a tile apart. */
    INLINE int row_of(int i) { return threadIdx.x / (COLUMNS / THREAD_COLUMNS) * 4 + i / 4 * (ROWS / 2) + i % 4; }
    INLINE int column_of(int j) { return threadIdx.x % (COLUMNS / THREAD_COLUMNS) * 4 + j / 4 * (COLUMNS / 2) + j % 4; }

    /* clang-format off */
#define EACH_OUTPUT UNROLL for (int i = 0; i < THREAD_ROWS; i++) UNROLL for (int j = 0; j < THREAD_COLUMNS; j++)
    /* clang-format on */

    __forceinline__ void add_term(const float *p, const float *q) {
        float a[THREAD_ROWS], b[THREAD_COLUMNS];
        UNROLL
        for (int run = 0; run < THREAD_ROWS; run += 4) read_four(a + run, p + row_of(run));
        UNROLL
        for (int run = 0; run < THREAD_COLUMNS; run += 4) read_four(b + run, q + column_of(run));
        EACH_OUTPUT sum[i][j] = __fmaf_rn(a[i], b[j], sum[i][j]);
    }

    __forceinline__ void end_block() {
        EACH_OUTPUT total[i][j] = total[i][j] + sum[i][j], sum[i][j] = 0.0f;
    }

    template <class a_loader, class b_loader> __forceinline__ void multiply(a_loader a, b_loader b) {
        __shared__ __align__(16) float p[2][SLICE_K][ROWS + PADDING], q[2][SLICE_K][COLUMNS + PADDING];
        const uint32_t slices = terms / SLICE_K, slices_per_block = SUM_BLOCK / SLICE_K;
        EACH_OUTPUT total[i][j] = start, sum[i][j] = 0.0f;
        if (slices) a.fetch(SLICE_K), b.fetch(SLICE_K);
        for (uint32_t slice = 0; slice < slices;) {
            const uint32_t stop = smaller(slice + slices_per_block, slices);
#pragma unroll 1
            do {
                const int buffer = slice % 2;
                a.store_shared(p[buffer]), b.store_shared(q[buffer]);
                __syncthreads();
                if (++slice < slices) a.fetch(SLICE_K), b.fetch(SLICE_K);
                UNROLL
                for (int d = 0; d < SLICE_K; d++) add_term(p[buffer][d], q[buffer][d]);
            } while (slice < stop);
            if (slice % slices_per_block == 0) end_block();
        }
        if (const int rest = terms % SLICE_K) {
            a.fetch(rest), b.fetch(rest);
            a.store_shared(p[slices % 2]), b.store_shared(q[slices % 2]);
            __syncthreads();
#pragma unroll 1
            for (int d = 0; d < rest; d++) add_term(p[slices % 2][d], q[slices % 2][d]);
        }
        if (terms % SUM_BLOCK) end_block();
    }

    /* Write output (i, j) to out[first + i * row_stride + column_offset(j)]. Runs of `run` columns are adjacent. */
    template <class function>
    __forceinline__ void write(int64_t first, int64_t row_stride, int64_t run, function column_offset) {
        float *corner = out + first + (top + row_of(0)) * row_stride;
        const int height = smaller<int64_t>(rows - top, ROWS), width = smaller<int64_t>(columns - left, COLUMNS);
        EACH_OUTPUT total[i][j] = canonical(total[i][j]);
        if (run % 4 == 0 && (uint64_t)corner % 16 == 0) {
            UNROLL
            for (int j = 0; j < THREAD_COLUMNS; j += 4) {
                float *column = corner + column_offset(left + column_of(j));
                UNROLL
                for (int i = 0; i < THREAD_ROWS; i++)
                    if (row_of(i) < height && column_of(j) < width)
                        write_four(column + (row_of(i) - row_of(0)) * row_stride, &total[i][j]);
            }
            return;
        }
        UNROLL
        for (int j = 0; j < THREAD_COLUMNS; j++) {
            float *column = corner + column_offset(left + column_of(j));
            UNROLL
            for (int i = 0; i < THREAD_ROWS; i++)
                if (row_of(i) < height && column_of(j) < width)
                    column[(row_of(i) - row_of(0)) * row_stride] = total[i][j];
        }
    }
};

/* matmul. size: M, N, K. scalar: whether A, and whether B is transposed.
 * batch_matmul. size: B1, B2, M, N, K. stride[0]: A along B1, B2, M, K; stride[1]: B along B1, B2, K, N. scalar: 1 for
 * an output of [B1, M, B2, N]; 1 if nobody reads what is above the diagonal (ml/exact/masks.py). */
template <int ROWS, int COLUMNS, layout A_LAYOUT, layout B_LAYOUT>
INLINE void matmul(const record &in, const pass &on) {
    const bool batched = in.op == OP_BATCH_MATMUL, joins_heads = batched && in.scalar[0];
    const int64_t m = batched ? in.size[2] : in.size[0], n = batched ? in.size[3] : in.size[1],
                  inner = batched ? in.size[4] : in.size[2];
    const uint32_t inner_batches = batched ? in.size[1] : 1;
    tile<ROWS, COLUMNS> t(in, on, m, n, inner, batched ? in.size[0] * inner_batches : 1);
    if (batched && in.scalar[1] && t.left >= t.top + ROWS) return;
    const int64_t outer = t.matrix / inner_batches, batch = t.matrix % inner_batches, *a_stride = in.stride[0],
                  *b_stride = in.stride[1];
    matrix a = {input<float>(in, 0), in.scalar[0] ? 1 : inner, in.scalar[0] ? m : 1, m};
    matrix b = {input<float>(in, 1), in.scalar[1] ? inner : 1, in.scalar[1] ? 1 : n, n};
    if (batched) {
        a = {a.at + in.offset[0] + outer * a_stride[0] + batch * a_stride[1], a_stride[2], a_stride[3], m};
        b = {b.at + in.offset[1] + outer * b_stride[0] + batch * b_stride[1], b_stride[3], b_stride[2], n};
    }
    using a_loader = matrix_loader<ROWS, t.THREADS, A_LAYOUT>;
    using b_loader = matrix_loader<COLUMNS, t.THREADS, B_LAYOUT>;
    if (batched && m == inner) t.template skip_triangle<a_loader, b_loader>(a, b);
    t.multiply(a_loader(a, t.top, t.k), b_loader(b, t.left, t.k));
    const int64_t first = joins_heads ? (outer * m * inner_batches + batch) * n : t.matrix * m * n;
    t.write(first, joins_heads ? inner_batches * n : n, n, [](int64_t j) { return j; });
}

template <int ROWS, int COLUMNS, layout A_LAYOUT, class index, bool INPUT_DILATED>
INLINE void conv2d(const record &in, const pass &on) {
    const convolution c = convolution_of(&in);
    const int64_t positions = c.out_height * c.out_width, inner = c.group_channels * c.kernel_height * c.kernel_width;
    tile<ROWS, COLUMNS> t(in, on, c.outputs, c.images * positions, inner, c.groups);
    const matrix weights = {input<float>(in, 1) + t.matrix * c.outputs * inner, inner, 1, c.outputs};
    t.multiply(matrix_loader<ROWS, t.THREADS, A_LAYOUT>(weights, t.top, t.k),
               image_loader<COLUMNS, t.THREADS, index, INPUT_DILATED>(c, t.matrix, t.left, t.k));
    const index each = positions, image = in.size[1] * positions;
    t.write(t.matrix * c.outputs * positions, positions, positions,
            [=](index j) { return j / each * image + j % each; });
}
