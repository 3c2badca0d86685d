/* Pack a strided matrix of f32 or bfloat16 into the f32 panels of wide_gemm.h. It only copies and widens. */

/* A matrix of `count` columns and `depth` values of k. Element (j, k) is at data + j * column_bytes + k * k_bytes,
 * which need not be aligned. */
struct stored_matrix {
    const char *data;
    int64_t count, depth, column_bytes, k_bytes;
};

/* Panels [k][column] of `width` columns each, a multiple of LANES. */
struct panels {
    float *data;
    int64_t width;
};

enum { BF16_BYTES = 2, F32_BYTES = 4 };

typedef uint16_t stored_halves __attribute__((vector_size(LANES * 2), aligned(1), may_alias));
typedef float stored_floats __attribute__((vector_size(LANES * 4), aligned(1), may_alias));

/* Load LANES adjacent elements of `size` bytes. */
INLINE lanes load_stored(const int size, const char *from) {
    if (size == F32_BYTES) return *(const stored_floats *)from;
    return (lanes)(__builtin_convertvector(*(const stored_halves *)from, lane_words) << 16);
}

/* Where column j begins. */
INLINE float *find_column(struct panels to, int64_t depth, int64_t j) {
    return to.data + j / to.width * to.width * depth + j % to.width;
}

/* Pack the vector of columns that starts at j, from `first_k` on, one element at a time. Missing columns are +0. */
INLINE void pack_elements(const int size, struct panels to, struct stored_matrix x, int64_t j, int64_t first_k) {
    float *out = find_column(to, x.depth, j);
    for (int64_t k = first_k; k < x.depth; k++) store(out + k * to.width, (lanes){0});
    for (int64_t l = 0; l < min_i64(x.count - j, LANES); l++)
        for (int64_t k = first_k; k < x.depth; k++) {
            char *high_bytes = (char *)(out + k * to.width + l) + F32_BYTES - size;
            memcpy(high_bytes, x.data + (j + l) * x.column_bytes + k * x.k_bytes, size);
        }
}

/* Pack `count` adjacent columns, a multiple of LANES. A few rows are read at a time, each in order. */
INLINE void pack_adjacent_columns(const int size, struct panels to, struct stored_matrix x, int64_t count) {
    enum { K_STEP = 8 };
    for (int64_t start = 0; start < x.depth; start += K_STEP)
        for (int64_t j = 0; j < count; j += LANES) {
            float *out = find_column(to, x.depth, j);
            for (int64_t k = start; k < min_i64(start + K_STEP, x.depth); k++) {
                const char *from = x.data + j * size + k * x.k_bytes;
                __builtin_prefetch(from + K_STEP * x.k_bytes, 0, 2);
                store(out + k * to.width, load_stored(size, from));
            }
        }
}

/* Pack the vector of columns that starts at j, if k is contiguous. bfloat16 are transposed in pairs. */
INLINE void pack_adjacent_terms(const int size, struct panels to, struct stored_matrix x, int64_t j) {
    const int step = LANES * F32_BYTES / size;
    float *out = find_column(to, x.depth, j);
    int64_t k = 0;
    for (; k + step <= x.depth; k += step) {
        lanes square[LANES];
        const char *from = x.data + j * x.column_bytes + k * size;
        UNROLL
        for (int l = 0; l < LANES; l++) {
            __builtin_prefetch(from + (l + LANES) * x.column_bytes, 0, 2);
            square[l] = j + l < x.count ? load_stored(F32_BYTES, from + l * x.column_bytes) : (lanes){0};
        }
        transpose_lanes(square);
        UNROLL
        for (int l = 0; l < LANES; l++) {
            if (size == F32_BYTES) {
                store(out + (k + l) * to.width, square[l]);
            } else {
                store(out + (k + 2 * l) * to.width, (lanes)((lane_words)square[l] << 16));
                store(out + (k + 2 * l + 1) * to.width, (lanes)((lane_words)square[l] & 0xffff0000u));
            }
        }
    }
    pack_elements(size, to, x, j, k);
}

/* Pack a matrix whose elements have `size` bytes, and pad its last vector of columns with +0. */
INLINE void pack_stored(const int size, struct panels to, struct stored_matrix x) {
    int64_t adjacent = x.column_bytes == size ? x.count - x.count % LANES : 0;
    pack_adjacent_columns(size, to, x, adjacent);
    for (int64_t j = adjacent; j < x.count; j += LANES) {
        if (x.k_bytes == size) pack_adjacent_terms(size, to, x, j);
        else pack_elements(size, to, x, j, 0);
    }
}
