/* The layout of a block-scaled int8 matrix (runtime/vm/operators_int8.py).
 *
 * Rows lie in panels of PANEL. A panel's bytes are [k / 4][row][k % 4], so a 32-bit lane holds four terms of one row.
 * Its scales are [k / INT8_GROUP][row]. k is padded to a multiple of ROTATION. */
enum {
    PANEL = 16,
    ROTATION = 64,
    INT8_GROUP = 128,
};
