/* Block-scaled int8 quantization and matmul (runtime/vm/operators_int8.py). int8.py defines ROTATION, GROUP, PANEL and
 * the bits of the constants, and instantiates the kernels. A word is four bytes along k of one row, and a run is
 * ROTATION values of k.
 *
 * Summation order: butterflies at distances 1, 2, ..., 32. In the matmul, from +0 and for each group in order,
 * sum = fma(integer dot product, scale_a * scale_b, sum). The dot products are exact in any order.
 *
 * Blocking: a warp quantizes one group of a panel. In the matmul, a thread block computes ROWS x COLUMNS outputs, a
 * warp 64 x 32, and a thread 8 x 8. */
#include "common.cuh"

enum {
    WARP = 32,
    WORDS = ROTATION / 4, /* of a run */
};
static_assert(GROUP == 2 * ROTATION && WARP == 2 * PANEL, "a warp quantizes one group of a panel");

/* From 2^23 to 2^24 the floats are the integers. So adding this one rounds, and adding to its bits converts. */
#define ROUNDER 0x1.8p23f
static_assert(GROUP * 128 * 128 <= 1 << 22, "a dot product is counted from MIDDLE");

/* -- Quantization. A thread has one run of one row. */

enum source {
    ALONG_K_VECTORS,
    ALONG_K_SCALARS,
    TRANSPOSED,
};

/* Reads `count` floats, and zeros after them. */
template <source SOURCE> INLINE void read_run(float *r, const float *x, int64_t k_stride, int count) {
    UNROLL
    for (int i = 0; i < ROTATION; i++) r[i] = 0.0f;
    UNROLL
    for (int i = 0; i < ROTATION; i += SOURCE == ALONG_K_VECTORS ? 4 : 1) {
        if (SOURCE == ALONG_K_VECTORS && i < count) read_four(r + i, x + i);
        else if (i < count) r[i] = x[SOURCE == TRANSPOSED ? i * k_stride : i];
    }
}

INLINE void rotate(float *r) {
    UNROLL
    for (int i = 0; i < ROTATION; i++) r[i] = NEGATED >> i & 1 ? -r[i] : r[i];
    UNROLL
    for (int distance = 1; distance < ROTATION; distance *= 2) {
        UNROLL
        for (int i = 0; i < ROTATION; i++)
            if (!(i & distance)) {
                float a = r[i], b = r[i + distance];
                r[i] = a + b, r[i + distance] = a - b;
            }
    }
}

/* As bits, magnitudes have the order of their values, and NaN is the largest. */
INLINE float scale_of_group(const float *r) {
    uint32_t largest = 0;
    UNROLL
    for (int i = 0; i < ROTATION; i++) largest = max(largest, to_bits(r[i]) & 0x7fffffffu);
    largest = max(largest, __shfl_xor_sync(~0u, largest, PANEL));
    float scale = from_bits(largest) * from_bits(TO_SCALE);
    return scale < from_bits(SMALLEST_SCALE) ? 0.0f : canonical(scale);
}

/* size: rows, K. */
template <source SOURCE> INLINE void quantize_int8(const record &in) {
    const int64_t rows = in.size[0], inner = in.size[1];
    const uint32_t runs = (inner + ROTATION - 1) / ROTATION, groups = (runs + 1) / 2, lane = threadIdx.x % PANEL;
    const uint32_t warp = blockIdx.x * (blockDim.x / WARP) + threadIdx.x / WARP,
                   run = warp % groups * 2 + threadIdx.x / PANEL % 2;
    const int64_t panel = warp / groups, row = panel * PANEL + lane, k = (int64_t)run * ROTATION;
    if (panel * PANEL >= rows) return;
    float r[ROTATION];
    const float *x = input<float>(in, 0) + (SOURCE == TRANSPOSED ? k * rows + row : row * inner + k);
    read_run<SOURCE>(r, x, rows, row < rows ? smaller<int64_t>(inner - k, ROTATION) : 0);
    rotate(r);
    const float scale = scale_of_group(r), inverse = scale > 0.0f ? from_bits(NORM) / scale : 0.0f;
    if (run % 2 == 0) output<float>(in, 0)[(int64_t)warp * PANEL + lane] = scale;
    if (run >= runs) return;
    uint32_t *words = output<uint32_t>(in, 1) + (panel * runs + run) * WORDS * PANEL + lane;
    UNROLL
    for (int w = 0; w < WORDS; w++) {
        uint32_t word = 0;
        UNROLL
        for (int e = 0; e < 4; e++) word |= (to_bits(r[4 * w + e] * inverse + ROUNDER) & 0xff) << 8 * e;
        words[w * PANEL] = inverse > 0.0f ? word : 0; /* otherwise a product may be NaN */
    }
}

/* -- The matmul. Operands are double-buffered in shared memory, as in matmul.cuh. A slice is one run: a line for each
 * of its words, and a last one for its scales. */

enum {
    THREAD_TILE = 8,
    PADDING = 8, /* against bank conflicts */
};
enum unit {
    DP4A,
    MMA,
    FASTEST = __CUDA_ARCH__ >= 750 ? MMA : DP4A,
};
template <int EXTENT> using slice_of = uint32_t[WORDS + 1][EXTENT + PADDING];

/* A thread moves four rows. Panels beyond the matrix repeat its last one; their outputs are not written. */
template <int EXTENT, int THREADS> struct panel_loader {
    enum {
        THREADS_ACROSS = EXTENT / 4,
        STEP = THREADS / THREADS_ACROSS,
        LOADS = WORDS / STEP,
    };
    const uint32_t *scales, *words;
    uint32_t registers[LOADS][4], scale_registers[4];

    __forceinline__ panel_loader(const record &in, int number, int64_t first, int64_t count, uint32_t runs)
        : scale_registers{} {
        const int64_t row = first + threadIdx.x % THREADS_ACROSS * 4, panel = smaller(row, count - 1) / PANEL;
        scales = input<uint32_t>(in, number) + panel * ((runs + 1) / 2) * PANEL + row % PANEL;
        words = input<uint32_t>(in, number + 1) + (panel * runs * WORDS + threadIdx.x / THREADS_ACROSS) * PANEL +
                row % PANEL;
    }

    __forceinline__ void fetch(int64_t run) {
        UNROLL
        for (int n = 0; n < LOADS; n++) read_four(registers[n], words + (run * WORDS + n * STEP) * PANEL);
        if (threadIdx.x < THREADS_ACROSS) read_four(scale_registers, scales + run / 2 * PANEL);
    }

    __forceinline__ void store_shared(slice_of<EXTENT> &slice) const {
        UNROLL
        for (int n = 0; n < LOADS; n++)
            write_four(&slice[threadIdx.x / THREADS_ACROSS + n * STEP][threadIdx.x % THREADS_ACROSS * 4], registers[n]);
        if (threadIdx.x < THREADS_ACROSS) write_four(&slice[WORDS][threadIdx.x * 4], scale_registers);
    }
};

/* Lane 4 g + t gives word t of row g of A and of column g of B, and has the sums of row g with columns 2 t and 2 t +
 * 1. */
INLINE void mma_8x8x16(int &c0, int &c1, uint32_t a, uint32_t b) {
    asm("mma.sync.aligned.m8n8k16.row.col.s32.s8.s8.s32 {%0, %1}, {%2}, {%3}, {%0, %1};"
        : "+r"(c0), "+r"(c1)
        : "r"(a), "r"(b));
}

/* mma_8x8x16 for two rows (a0 and a1) and two words (a2, a3 and b1 are the second). */
INLINE void mma_16x8x32(int &c0, int &c1, int &c2, int &c3, uint32_t a0, uint32_t a1, uint32_t a2, uint32_t a3,
                        uint32_t b0, uint32_t b1) {
#if __CUDA_ARCH__ >= 800
    asm("mma.sync.aligned.m16n8k32.row.col.s32.s8.s8.s32 {%0, %1, %2, %3}, {%4, %5, %6, %7}, {%8, %9}, {%0, %1, %2, %3};"
        : "+r"(c0), "+r"(c1), "+r"(c2), "+r"(c3)
        : "r"(a0), "r"(a1), "r"(a2), "r"(a3), "r"(b0), "r"(b1));
#else
    mma_8x8x16(c0, c1, a0, b0), mma_8x8x16(c2, c3, a1, b0), mma_8x8x16(c0, c1, a2, b1), mma_8x8x16(c2, c3, a3, b1);
#endif
}

/* clang-format off */
#define EACH_OUTPUT UNROLL for (int i = 0; i < THREAD_TILE; i++) UNROLL for (int j = 0; j < THREAD_TILE; j++)
/* clang-format on */

/* A thread's outputs. In its warp's part of the tile, lane 4 g + t has rows 4 g + {0..3, 32..35} and columns
 * 8 t + {0..7}. */
template <int ROWS, int COLUMNS> struct accumulators {
    int dot[THREAD_TILE][THREAD_TILE]; /* counted from the bits of ROUNDER */
    float sum[THREAD_TILE][THREAD_TILE];

    INLINE int g() { return threadIdx.x % WARP / 4; }
    INLINE int t() { return threadIdx.x % 4; }
    INLINE int row_of(int i) { return threadIdx.x / COLUMNS * 64 + 4 * g() + i / 4 * 32 + i % 4; }
    INLINE int first_column() { return threadIdx.x % COLUMNS / WARP * 32; }
    INLINE int column_of(int j) { return first_column() + THREAD_TILE * t() + j; }
    INLINE void read_rows(uint32_t *a, const uint32_t *line) {
        read_four(a, line + row_of(0)), read_four(a + 4, line + row_of(4));
    }
    INLINE void read_columns(uint32_t *b, const uint32_t *line) {
        read_four(b, line + column_of(0)), read_four(b + 4, line + column_of(4));
    }

    __forceinline__ accumulators() {
        EACH_OUTPUT dot[i][j] = to_bits(ROUNDER), sum[i][j] = 0.0f;
    }

    __forceinline__ void add_by_dp4a(const slice_of<ROWS> &p, const slice_of<COLUMNS> &q) {
#pragma unroll 4
        for (int w = 0; w < WORDS; w++) {
            uint32_t a[THREAD_TILE], b[THREAD_TILE];
            read_rows(a, p[w]), read_columns(b, q[w]);
            EACH_OUTPUT dot[i][j] = __dp4a((int)a[i], (int)b[j], dot[i][j]);
        }
    }

    /* Column n of the j-th mma is the warp's column 4 n + j. */
    __forceinline__ void add_by_mma(const slice_of<ROWS> &p, const slice_of<COLUMNS> &q) {
        UNROLL
        for (int w = 0; w < WORDS; w += 8) {
            uint32_t a[2][THREAD_TILE], b[2][4];
            UNROLL
            for (int h = 0; h < 2; h++)
                read_rows(a[h], p[w + 4 * h + t()]), read_four(b[h], q[w + 4 * h + t()] + first_column() + 4 * g());
            UNROLL
            for (int i = 0; i < THREAD_TILE; i += 2) {
                UNROLL
                for (int j = 0; j < 4; j++)
                    mma_16x8x32(dot[i][j], dot[i][j + 4], dot[i + 1][j], dot[i + 1][j + 4], a[0][i], a[0][i + 1],
                                a[1][i], a[1][i + 1], b[0][j], b[1][j]);
            }
        }
    }

    __forceinline__ void end_group(const slice_of<ROWS> &p, const slice_of<COLUMNS> &q) {
        uint32_t a[THREAD_TILE], b[THREAD_TILE];
        read_rows(a, p[WORDS]), read_columns(b, q[WORDS]);
        EACH_OUTPUT sum[i][j] = __fmaf_rn(from_bits(dot[i][j]) - ROUNDER, from_bits(a[i]) * from_bits(b[j]), sum[i][j]);
        EACH_OUTPUT dot[i][j] = to_bits(ROUNDER);
    }

    __forceinline__ void write(float *corner, int64_t row, int height, int width) {
        EACH_OUTPUT sum[i][j] = canonical(sum[i][j]);
        UNROLL
        for (int i = 0; i < THREAD_TILE; i++) {
            float *line = corner + row_of(i) * row + column_of(0);
            const int count = row_of(i) < height ? width - column_of(0) : 0;
            if (count >= THREAD_TILE && (uint64_t)line % 16 == 0) {
                write_four(line, sum[i]), write_four(line + 4, sum[i] + 4);
            } else {
                UNROLL
                for (int j = 0; j < THREAD_TILE; j++)
                    if (j < count) line[j] = sum[i][j];
            }
        }
    }
};

/* size: M, N, padded K. Neighbouring blocks have the same columns, so that a large weight is read from memory once. */
template <int ROWS, int COLUMNS, unit UNIT> INLINE void matmul_int8(const record &in) {
    constexpr int THREADS = ROWS * COLUMNS / (THREAD_TILE * THREAD_TILE);
    __shared__ __align__(16) slice_of<ROWS> p[2];
    __shared__ __align__(16) slice_of<COLUMNS> q[2];
    const int64_t m = in.size[0], n = in.size[1];
    const uint32_t runs = in.size[2] / ROTATION, row_tiles = (m + ROWS - 1) / ROWS;
    const int64_t top = (int64_t)(blockIdx.x % row_tiles) * ROWS, left = (int64_t)(blockIdx.x / row_tiles) * COLUMNS;
    panel_loader<ROWS, THREADS> a(in, 0, top, m, runs);
    panel_loader<COLUMNS, THREADS> b(in, 2, left, n, runs);
    accumulators<ROWS, COLUMNS> sums;
    a.fetch(0), b.fetch(0);
#pragma unroll 1
    for (uint32_t run = 0; run < runs; run++) {
        const int buffer = run % 2;
        a.store_shared(p[buffer]), b.store_shared(q[buffer]);
        __syncthreads();
        if (run + 1 < runs) a.fetch(run + 1), b.fetch(run + 1);
        if constexpr (UNIT == MMA) sums.add_by_mma(p[buffer], q[buffer]);
        else sums.add_by_dp4a(p[buffer], q[buffer]);
        if (run % 2 || run + 1 == runs) sums.end_group(p[buffer], q[buffer]);
    }
    sums.write(output<float>(in, 0) + top * n + left, n, smaller<int64_t>(m - top, ROWS),
               smaller<int64_t>(n - left, COLUMNS));
}
