/* SIMD types and operations, in the vector width of this translation unit. The including file sets LANES. */
#include <math.h>
#include <string.h>

#define INLINE static inline __attribute__((always_inline))
#if defined(__clang__)
#define INDEPENDENT _Pragma("clang loop vectorize(assume_safety)")
#define UNROLL _Pragma("clang loop unroll(full)")
#define UNROLL_TWICE _Pragma("clang loop unroll_count(2)")
#define UNROLL_FOUR_TIMES _Pragma("clang loop unroll_count(4)")
#else
#define INDEPENDENT _Pragma("GCC ivdep")
#define UNROLL _Pragma("GCC unroll 16")
#define UNROLL_TWICE _Pragma("GCC unroll 2")
#define UNROLL_FOUR_TIMES _Pragma("GCC unroll 4")
#endif

#include "scalars.h"

typedef float lanes __attribute__((vector_size(LANES * 4)));
typedef int32_t lane_bits __attribute__((vector_size(LANES * 4)));
typedef uint32_t lane_words __attribute__((vector_size(LANES * 4)));
typedef float unaligned_lanes __attribute__((vector_size(LANES * 4), aligned(4), may_alias));
typedef float quad __attribute__((vector_size(16)));
typedef float unaligned_quad __attribute__((vector_size(16), aligned(4), may_alias));

enum { LINE_FLOATS = 16 }; /* in a cache line */

INLINE int64_t ceil_div(int64_t count, int64_t unit) { return (count + unit - 1) / unit; }
INLINE int64_t min_i64(int64_t x, int64_t limit) { return x < limit ? x : limit; }

struct range {
    int64_t first, last;
};
INLINE int64_t length_of(struct range range) { return range.last - range.first; }
INLINE struct range partition(int64_t count, int part, int parts) {
    return (struct range){count * part / parts, count * (part + 1) / parts};
}

/* A part of `count` elements that is cut at multiples of `unit`. */
INLINE struct range partition_by(int64_t unit, int64_t count, int part, int parts) {
    struct range units = partition(ceil_div(count, unit), part, parts);
    return (struct range){units.first * unit, min_i64(units.last * unit, count)};
}

INLINE lanes load(const float *p) { return *(const unaligned_lanes *)p; }
INLINE void store(float *p, lanes v) { *(unaligned_lanes *)p = v; }
INLINE lanes broadcast(float x) { return x - (lanes){0}; }

/* Load or store only the first n <= LANES lanes. The others load as +0. */
INLINE lanes load_first(const float *p, int64_t n) {
    if (n == LANES) return load(p);
    lanes v = {0};
    memcpy(&v, p, (size_t)n * sizeof(float));
    return v;
}
INLINE void store_first(float *p, lanes v, int64_t n) {
    if (n == LANES) store(p, v);
    else memcpy(p, &v, (size_t)n * sizeof(float));
}

INLINE lanes canonical_lanes(lanes v) {
    lane_bits ordered = v == v;
    lane_bits nan = (lane_bits){0} + 0x7fc00000;
    return (lanes)(((lane_bits)v & ordered) | (nan & ~ordered));
}

INLINE lanes magnitudes(lanes x) { return (lanes)((lane_bits)x & INT32_MAX); }

INLINE lanes square_roots(lanes x) {
    lanes roots;
    for (int l = 0; l < LANES; l++) roots[l] = sqrtf(x[l]);
    return roots;
}

INLINE lane_bits max_i32(lane_bits a, lane_bits b) {
#if defined(SOLVENT_MAX_I32)
    return SOLVENT_MAX_I32(a, b);
#else
    return (a & (a > b)) | (b & ~(a > b));
#endif
}

/* Clamp x to [-limit, limit]. The result for NaN is unspecified. */
INLINE lanes clamp_magnitude(lanes x, float limit) {
#if defined(SOLVENT_CLAMP)
    return SOLVENT_CLAMP(broadcast(-limit), x, broadcast(limit));
#else
    lane_bits inside = magnitudes(x) < limit;
    return (lanes)(((lane_bits)x & (inside | INT32_MIN)) | ((lane_bits)broadcast(limit) & ~inside));
#endif
}

/* The highest bit of each lane, that of lane 0 lowest. */
INLINE uint64_t sign_mask(lane_bits x) {
#if defined(SOLVENT_SIGN_MASK)
    return SOLVENT_SIGN_MASK(x);
#else
    uint64_t signs = 0;
    for (int l = 0; l < LANES; l++) signs |= (uint64_t)(x[l] < 0) << l;
    return signs;
#endif
}

#define FOUR_LANES(INDEX, size, l) INDEX(size, l), INDEX(size, l + 1), INDEX(size, l + 2), INDEX(size, l + 3)
#define EIGHT_LANES(INDEX, size, l) FOUR_LANES(INDEX, size, l), FOUR_LANES(INDEX, size, l + 4)
#if LANES == 4
#define ALL_LANES(INDEX, size) FOUR_LANES(INDEX, size, 0)
#elif LANES == 8
#define ALL_LANES(INDEX, size) EIGHT_LANES(INDEX, size, 0)
#else
#define ALL_LANES(INDEX, size) EIGHT_LANES(INDEX, size, 0), EIGHT_LANES(INDEX, size, 8)
#endif

/* In each 2 x 2 group of blocks of size x size floats, swap the two blocks that are off the diagonal. */
#define UPPER_INDEX(size, l) ((l) & size ? LANES + (l) - size : (l))
#define LOWER_INDEX(size, l) ((l) & size ? LANES + (l) : (l) + size)
#define SWAP_BLOCKS(rows, size) \
    UNROLL \
    for (int pair = 0; pair < LANES / 2; pair++) { \
        int i = pair / size * 2 * size + pair % size; \
        lanes upper = rows[i], lower = rows[i + size]; \
        rows[i] = __builtin_shufflevector(upper, lower, ALL_LANES(UPPER_INDEX, size)); \
        rows[i + size] = __builtin_shufflevector(upper, lower, ALL_LANES(LOWER_INDEX, size)); \
    }

INLINE void transpose_lanes(lanes rows[LANES]) {
#if LANES > 8
    SWAP_BLOCKS(rows, 8);
#endif
#if LANES > 4
    SWAP_BLOCKS(rows, 4);
#endif
    SWAP_BLOCKS(rows, 2);
    SWAP_BLOCKS(rows, 1);
}

/* a * b + c rounded once. Without the instruction: the product of two floats is exact in double; TwoSum gives the sum's
 * error; rounding the sum to odd makes the second rounding, to float, that of the exact value (Boldo & Melquiond
 * 2008). */
#if defined(SOLVENT_FUSED)
INLINE lanes fused(lanes a, lanes b, lanes c) { return SOLVENT_FUSED(a, b, c); }
#else
INLINE float fused_one(float a, float b, float c) {
#if defined(FP_FAST_FMAF) || (defined(__riscv_flen) && __riscv_flen >= 32)
    return __builtin_fmaf(a, b, c);
#else
    double product = (double)a * (double)b, addend = (double)c;
    double sum = product + addend, part = sum - product;
    double error = (product - (sum - part)) + (addend - part);
    uint64_t bits;
    memcpy(&bits, &sum, 8);
    if (error != 0.0 && (bits & 1) == 0 && error - error == 0.0) {
        bits += (error > 0.0) == (sum > 0.0) ? 1 : ~(uint64_t)0;
        memcpy(&sum, &bits, 8);
    }
    return (float)sum;
#endif
}
INLINE lanes fused(lanes a, lanes b, lanes c) {
    lanes r;
    UNROLL
    for (int i = 0; i < LANES; i++) r[i] = fused_one(a[i], b[i], c[i]);
    return r;
}
#endif

/* Vectors of LANES / 2 doubles. */
typedef double doubles __attribute__((vector_size(LANES * 4)));
typedef uint64_t double_bits __attribute__((vector_size(LANES * 4)));
typedef double doubles_pair __attribute__((vector_size(LANES * 8)));
union halves {
    doubles_pair both;
    doubles half[2];
};

INLINE void widen(lanes x, doubles to[2]) {
    union halves y = {__builtin_convertvector(x, doubles_pair)};
    to[0] = y.half[0], to[1] = y.half[1];
}
INLINE lanes narrow(doubles first, doubles second) {
    union halves x = {.half = {first, second}};
    return __builtin_convertvector(x.both, lanes);
}
INLINE doubles broadcast_double(double x) { return (doubles){0} + x; }
INLINE doubles multiply_add(doubles a, doubles b, doubles c) {
#if defined(SOLVENT_FUSED_DOUBLE)
    return SOLVENT_FUSED_DOUBLE(a, b, c);
#else
    return a * b + c;
#endif
}
