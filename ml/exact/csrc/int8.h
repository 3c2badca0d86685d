/* The layout of a block-scaled int8 matrix (runtime/vm/operators_int8.py).
 *
 * Rows lie in panels of PANEL. A panel's bytes are [k / 4][row][k % 4], so a 32-bit lane holds four terms of one row.
 * Its scales are [k / INT8_GROUP][row]. k is padded to a multiple of ROTATION. */
enum {
    PANEL = 16,
    ROTATION = 64,
    INT8_GROUP = 128,
};

typedef uint32_t lane_words __attribute__((vector_size(LANES * 4)));

INLINE int64_t ceil_div(int64_t count, int64_t unit) { return (count + unit - 1) / unit; }
INLINE int64_t min_i64(int64_t x, int64_t limit) { return x < limit ? x : limit; }
