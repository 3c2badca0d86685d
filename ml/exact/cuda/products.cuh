/* Matmuls and convolutions. Each output is summed in blocks of 256 along k: in a block s = fma(a, b, s) from +0, with k ascending,
 * and the blocks' sums are added in order. No k beyond the end enters a sum.
 *
 * A thread block computes a tile of ROWS x COLUMNS outputs, each thread 8 x 8 or 4 x 8. Operands pass through shared memory in *pieces* of
 * DEEP values of k. A *side* `fetch`es its next piece into registers while the current one is multiplied, and then `stash`es it
 * in the other of two buffers. matmul.py chooses the tile and the sides, and instantiates the kernel. */
#include "common.cuh"
#include "window.h"

enum { DEEP = 8, EACH = 8, PADDING = 4 /* against bank conflicts */, SCANNED = 32 /* terms between votes */ };

/* How a thread reads a matrix: in groups of four elements. */
enum layout {
    K_VECTORS,   /* four k of a row, in one access */
    K_SCALARS,   /* the same, unaligned */
    ROW_VECTORS, /* four rows of one k, in one access */
    ROW_SCALARS, /* the same, unaligned */
    STRIDED,     /* four k of a row, with any strides; neighbouring threads have neighbouring rows */
};

/* Element (i, k) is at[i * row + k * next], for i < count. */
struct matrix {
    const float *at;
    int64_t row, next, count;
};

/* Rows beyond the matrix repeat its last ones, or are zeros. Their outputs are not written. */
template <int EXTENT, int THREADS, layout LAYOUT> struct matrix_side {
    enum { GROUPS = EXTENT * DEEP / 4 / THREADS, ALONG_ROWS = LAYOUT == ROW_VECTORS || LAYOUT == ROW_SCALARS };
    const float *at[GROUPS];
    int64_t next;
    int rows; /* how many of the four exist, which is the same for all groups */
    float held[GROUPS][4];

    INLINE int row_of(int group) {
        unsigned number = threadIdx.x + group * THREADS;
        return ALONG_ROWS ? number % (EXTENT / 4) * 4 : LAYOUT == STRIDED ? number % EXTENT : number / (DEEP / 4);
    }

    INLINE int depth_of(int group) {
        unsigned number = threadIdx.x + group * THREADS;
        return ALONG_ROWS ? number / (EXTENT / 4) : LAYOUT == STRIDED ? number / EXTENT * 4 : number % (DEEP / 4) * 4;
    }

    __forceinline__ matrix_side(const matrix &m, int64_t first, int64_t k) : held{} {
        next = LAYOUT == K_VECTORS || LAYOUT == K_SCALARS ? 1 : m.next;
        rows = smaller<int64_t>(m.count - first - row_of(0), 4);
        int64_t last = m.count - (LAYOUT == ROW_VECTORS ? 4 : 1);
        UNROLL for (int g = 0; g < GROUPS; g++) at[g] = m.at + smaller(first + row_of(g), last) * m.row + (k + depth_of(g)) * next;
    }

    __forceinline__ void fetch(int depth) {
        UNROLL for (int g = 0; g < GROUPS; g++) {
            if (LAYOUT == K_VECTORS || LAYOUT == ROW_VECTORS) {
                if (depth == DEEP || depth_of(g) < depth) read_four(held[g], at[g]);
            } else if (LAYOUT == ROW_SCALARS) {
                UNROLL for (int e = 0; e < 4; e++)
                    if (e < rows && (depth == DEEP || depth_of(g) < depth)) held[g][e] = at[g][e];
            } else {
                UNROLL for (int e = 0; e < 4; e++)
                    if (depth == DEEP || depth_of(g) + e < depth) held[g][e] = at[g][e * next];
            }
            at[g] += DEEP * next;
        }
    }

    /* Whether something fetched has a larger magnitude, or is NaN. */
    __forceinline__ bool exceeds(float limit) const {
        bool found = false;
        UNROLL for (int g = 0; g < GROUPS; g++) UNROLL for (int e = 0; e < 4; e++) found |= !(fabsf(held[g][e]) <= limit);
        return found;
    }

    __forceinline__ void stash(float (*piece)[EXTENT + PADDING]) const {
        UNROLL for (int g = 0; g < GROUPS; g++) {
            if (ALONG_ROWS) write_four(&piece[depth_of(g)][row_of(g)], held[g]);
            else UNROLL for (int e = 0; e < 4; e++) piece[depth_of(g) + e][row_of(g)] = held[g][e];
        }
    }
};

/* A convolution's right matrix: a column for each output pixel of all images, and k = (channel, kernel row, kernel column). A
 * thread keeps one column, and counts k up in steps of STEP with carries instead of dividing. SPREAD: there are zeros between
 * the pixels, as in a transposed convolution. */
template <int EXTENT, int THREADS, class index, bool SPREAD> struct image_side {
    enum { STEP = THREADS / EXTENT, HELD = DEEP / STEP };
    struct axis {
        index start, apart, spread, size, taps; /* the window's first position; the rest as in window.h */
        index tap, step;                        /* this digit of k, and of STEP */

        /* The pixel of the current tap, or a negative number. */
        __forceinline__ index pixel() const {
            index position = start + tap * apart, found = SPREAD ? position / spread : position;
            return found < size && (!SPREAD || found * spread == position) ? found : -1;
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
    float held[HELD];

    __forceinline__ image_side(const convolution &c, int64_t group, int64_t first, int64_t from) : held{} {
        index width = c.out_width, places = c.out_height * width, across = c.kernel_width, down = c.kernel_height;
        index column = smaller<index>(first + threadIdx.x % EXTENT, c.images * places - 1), k = from + threadIdx.x / EXTENT;
        index top = column % places / width * c.v.stride - c.v.before, left = column % width * c.h.stride - c.h.before;
        v = {top, (index)c.v.apart, (index)c.v.spread, (index)c.height, down, k / across % down, STEP / across % down};
        h = {left, (index)c.h.apart, (index)c.h.spread, (index)c.width, across, k % across, STEP % across};
        channel = k / across / down, channel_step = STEP / across / down;
        image = c.image + (column / places * c.channels + group * c.inner) * c.height * c.width;
    }

    __forceinline__ void fetch(int depth) {
        UNROLL for (int n = 0; n < HELD; n++) {
            index y = v.pixel(), x = h.pixel();
            bool exists = (y | x) >= 0 && (depth == DEEP || (int)(threadIdx.x / EXTENT) + n * STEP < depth);
            held[n] = exists ? image[(channel * v.size + y) * h.size + x] : 0.0f;
            channel += channel_step + v.advance(h.advance(false));
        }
    }

    __forceinline__ void stash(float (*piece)[EXTENT + PADDING]) const {
        UNROLL for (int n = 0; n < HELD; n++) piece[threadIdx.x / EXTENT + n * STEP][threadIdx.x % EXTENT] = held[n];
    }
};

/* What a thread block computes. Its number counts tiles first, then matrices, then the blocks of a split sum. */
template <int ROWS, int COLUMNS> struct tile {
    enum { TALL = ROWS < 64 ? EACH / 2 : EACH /* a thread's rows */, THREADS = ROWS * COLUMNS / (TALL * EACH) };
    int64_t rows, columns, top, left, k, terms;
    uint32_t matrix;
    float *out;
    float start = EMPTY_SUM, total[TALL][EACH], sum[TALL][EACH];

    __forceinline__ tile(const record &in, const pass &on, int64_t m, int64_t n, int64_t inner, uint32_t matrices) : rows(m), columns(n) {
        uint32_t across = (n + COLUMNS - 1) / COLUMNS, down = (m + ROWS - 1) / ROWS, rest = blockIdx.x / across;
        left = (int64_t)(blockIdx.x % across) * COLUMNS, top = (int64_t)(rest % down) * ROWS;
        matrix = rest / down % matrices;
        uint32_t block = rest / down / matrices;
        k = (on.first + block) * SUM_BLOCK;
        terms = on.blocks ? smaller<int64_t>(inner - k, SUM_BLOCK) : inner;
        out = on.blocks ? on.workspace + block * on.elements : output<float>(in, 0);
    }

    /* Whether the next `count` terms of the two sides are all a zero times a finite number. All threads get the same answer. */
    template <class left_side, class right_side> INLINE bool are_zeros(left_side a, right_side b, int64_t count) {
        for (; count > 0; count -= SCANNED) {
            bool matters = false;
#pragma unroll 1
            for (int rest = smaller<int64_t>(count, SCANNED); rest > 0; rest -= DEEP) {
                if (rest >= DEEP) a.fetch(DEEP), b.fetch(DEEP);
                else a.fetch(rest), b.fetch(rest);
                matters |= a.exceeds(0.0f) | b.exceeds(0x1.fffffep127f);
            }
            if (__syncthreads_or(matters)) return false;
        }
        return true;
    }

    /* Behind a causal mask, A is a triangle. Leaves out the blocks after the diagonal's, or those before, if their terms are zeros.
     * Their sums are +0, which changes a total only if that is -0, wherever it is added. */
    template <class left_side, class right_side> __forceinline__ void skip_triangle(const struct matrix &a, const struct matrix &b) {
        const int64_t diagonal = top / SUM_BLOCK * SUM_BLOCK, stop = k + terms;
        const int64_t after = diagonal + SUM_BLOCK > k ? diagonal + SUM_BLOCK : k, before = smaller(diagonal, stop);
#pragma unroll 1
        for (int is_upper = 0; is_upper < 2; is_upper++) {
            const int64_t from = is_upper ? k : after, to = is_upper ? before : stop;
            if (from < to && are_zeros(left_side(a, top, from), right_side(b, left, from), to - from)) {
                k = is_upper ? to : k, terms -= to - from, start = 0.0f;
                return;
            }
        }
    }

    /* Where a thread's rows and columns are in the tile: runs of four, half a tile apart. */
    INLINE int row_of(int i) { return threadIdx.x / (COLUMNS / EACH) * 4 + i / 4 * (ROWS / 2) + i % 4; }
    INLINE int column_of(int j) { return threadIdx.x % (COLUMNS / EACH) * 4 + j / 4 * (COLUMNS / 2) + j % 4; }

#define EACH_OUTPUT UNROLL for (int i = 0; i < TALL; i++) UNROLL for (int j = 0; j < EACH; j++)

    __forceinline__ void add_term(const float *p, const float *q) {
        float a[TALL], b[EACH];
        UNROLL for (int run = 0; run < TALL; run += 4) read_four(a + run, p + row_of(run));
        UNROLL for (int run = 0; run < EACH; run += 4) read_four(b + run, q + column_of(run));
        EACH_OUTPUT sum[i][j] = __fmaf_rn(a[i], b[j], sum[i][j]);
    }

    __forceinline__ void end_block() { EACH_OUTPUT total[i][j] = total[i][j] + sum[i][j], sum[i][j] = 0.0f; }

    template <class left_side, class right_side> __forceinline__ void multiply(left_side a, right_side b) {
        __shared__ __align__(16) float p[2][DEEP][ROWS + PADDING], q[2][DEEP][COLUMNS + PADDING];
        const uint32_t pieces = terms / DEEP, of_block = SUM_BLOCK / DEEP;
        EACH_OUTPUT total[i][j] = start, sum[i][j] = 0.0f;
        if (pieces) a.fetch(DEEP), b.fetch(DEEP);
        for (uint32_t piece = 0; piece < pieces;) {
            const uint32_t stop = smaller(piece + of_block, pieces);
#pragma unroll 1
            do {
                const int buffer = piece % 2;
                a.stash(p[buffer]), b.stash(q[buffer]);
                __syncthreads();
                if (++piece < pieces) a.fetch(DEEP), b.fetch(DEEP);
                UNROLL for (int d = 0; d < DEEP; d++) add_term(p[buffer][d], q[buffer][d]);
            } while (piece < stop);
            if (piece % of_block == 0) end_block();
        }
        if (const int rest = terms % DEEP) {
            a.fetch(rest), b.fetch(rest);
            a.stash(p[pieces % 2]), b.stash(q[pieces % 2]);
            __syncthreads();
#pragma unroll 1
            for (int d = 0; d < rest; d++) add_term(p[pieces % 2][d], q[pieces % 2][d]);
        }
        if (terms % SUM_BLOCK) end_block();
    }

    /* Output (i, j) goes to out[first + i * row + place(j)]. `place` is contiguous within runs of `run` columns. */
    template <class function> __forceinline__ void write(int64_t first, int64_t row, int64_t run, function place) {
        float *corner = out + first + (top + row_of(0)) * row;
        const int height = smaller<int64_t>(rows - top, ROWS), width = smaller<int64_t>(columns - left, COLUMNS);
        EACH_OUTPUT total[i][j] = canonical(total[i][j]);
        if (run % 4 == 0 && (uint64_t)corner % 16 == 0) {
            UNROLL for (int j = 0; j < EACH; j += 4) {
                float *column = corner + place(left + column_of(j));
                UNROLL for (int i = 0; i < TALL; i++)
                    if (row_of(i) < height && column_of(j) < width) write_four(column + (row_of(i) - row_of(0)) * row, &total[i][j]);
            }
            return;
        }
        UNROLL for (int j = 0; j < EACH; j++) {
            float *column = corner + place(left + column_of(j));
            UNROLL for (int i = 0; i < TALL; i++)
                if (row_of(i) < height && column_of(j) < width) column[(row_of(i) - row_of(0)) * row] = total[i][j];
        }
    }
};

/* matmul. size: M, N, K. scalar: whether A, and whether B is transposed.
 * batch_matmul. size: B1, B2, M, N, K. stride[0]: A along B1, B2, M, K; stride[1]: B along B1, B2, K, N. scalar: 1 for an output
 * of [B1, M, B2, N]; 1 if nobody reads what is above the diagonal (ml/exact/masks.py). */
template <int ROWS, int COLUMNS, layout LEFT, layout RIGHT> INLINE void matmul(const record &in, const pass &on) {
    const bool batched = in.op == OP_BATCH_MATMUL, joins_heads = batched && in.scalar[0];
    const int64_t m = batched ? in.size[2] : in.size[0], n = batched ? in.size[3] : in.size[1], inner = batched ? in.size[4] : in.size[2];
    const uint32_t second = batched ? in.size[1] : 1;
    tile<ROWS, COLUMNS> t(in, on, m, n, inner, batched ? in.size[0] * second : 1);
    if (batched && in.scalar[1] && t.left >= t.top + ROWS) return;
    const int64_t outer = t.matrix / second, batch = t.matrix % second, *sa = in.stride[0], *sb = in.stride[1];
    matrix a = {input<float>(in, 0), in.scalar[0] ? 1 : inner, in.scalar[0] ? m : 1, m};
    matrix b = {input<float>(in, 1), in.scalar[1] ? inner : 1, in.scalar[1] ? 1 : n, n};
    if (batched) {
        a = {a.at + in.offset[0] + outer * sa[0] + batch * sa[1], sa[2], sa[3], m};
        b = {b.at + in.offset[1] + outer * sb[0] + batch * sb[1], sb[3], sb[2], n};
    }
    using left_side = matrix_side<ROWS, t.THREADS, LEFT>;
    using right_side = matrix_side<COLUMNS, t.THREADS, RIGHT>;
    if (batched && m == inner) t.template skip_triangle<left_side, right_side>(a, b);
    t.multiply(left_side(a, t.top, t.k), right_side(b, t.left, t.k));
    const int64_t first = joins_heads ? (outer * m * second + batch) * n : t.matrix * m * n;
    t.write(first, joins_heads ? second * n : n, n, [](int64_t j) { return j; });
}

template <int ROWS, int COLUMNS, layout LEFT, class index, bool SPREAD> INLINE void conv2d(const record &in, const pass &on) {
    const convolution c = convolution_of(&in);
    const int64_t places = c.out_height * c.out_width, inner = c.inner * c.kernel_height * c.kernel_width;
    tile<ROWS, COLUMNS> t(in, on, c.outputs, c.images * places, inner, c.groups);
    const matrix weights = {input<float>(in, 1) + t.matrix * c.outputs * inner, inner, 1, c.outputs};
    t.multiply(matrix_side<ROWS, t.THREADS, LEFT>(weights, t.top, t.k), image_side<COLUMNS, t.THREADS, index, SPREAD>(c, t.matrix, t.left, t.k));
    const index each = places, image = in.size[1] * places;
    t.write(t.matrix * c.outputs * places, places, places, [=](index j) { return j / each * image + j % each; });
}
