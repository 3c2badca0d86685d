/* Untuned operators: one function returns the bits of element `at` of an output. There is no blocking: the CPU loops
 * over the elements, and the GPU gives each a thread. An operator without a tuned kernel (ml/exact/instructions.py)
 * needs a function of its name here. The caller makes a float NaN canonical.
 *
 * in->in and in->out are whole tensors, and earlier outputs are complete. size[k] is the element count of output k.
 * stride[k] is the shape of input k, padded with leading 1s to SOLVENT_RANK dimensions. */
#define ELEMENT(name) \
    INLINE uint32_t element_##name(const struct solvent_instruction *in, int output, int64_t at, uint32_t step)

/* Attribute `n` of the node. */
INLINE int64_t attribute(const struct solvent_instruction *in, int n) {
    return (int64_t)((uint64_t)(uint32_t)in->code[2 * n] | (uint64_t)(uint32_t)in->code[2 * n + 1] << 32);
}

/* Elements of the last dimension of an input. */
INLINE int64_t columns_of(const struct solvent_instruction *in, int input) {
    return in->stride[input][SOLVENT_RANK - 1];
}

ELEMENT(iota) { return (uint32_t)attribute(in, 0) + (uint32_t)attribute(in, 1) * (uint32_t)at; }

/* A label outside of the columns reads NaN. */
ELEMENT(nll) {
    int64_t label = ((const int32_t *)in->in[1])[at], columns = columns_of(in, 0);
    int is_valid = label >= 0 && label < columns;
    return is_valid ? to_bits(((const float *)in->in[0])[at * columns + label]) ^ 0x80000000u : 0x7fc00000u;
}

/* Element `at` of a half-precision tensor, widened. A float16 subnormal is an integer times 2^-24, which is exact. */
INLINE uint32_t half_at(const void *tensor, int64_t at) {
    uint16_t half;
    memcpy(&half, (const char *)tensor + 2 * at, 2); /* bytes in a mapped file need not be aligned */
    return half;
}
INLINE uint32_t bf16_at(const void *tensor, int64_t at) { return half_at(tensor, at) << 16; }
INLINE uint32_t f16_at(const void *tensor, int64_t at) {
    uint32_t half = half_at(tensor, at), size = half & 0x7fffu;
    uint32_t small = to_bits((float)(int32_t)size * 0x1p-24f),
             large = (size << 13) + (size >= 0x7c00u ? 0x70000000u : 0x38000000u);
    /* a mask, since compilers do not vectorize a branch around a float operation */
    uint32_t is_small = 0u - (size < 0x400u);
    return (half & 0x8000u) << 16 | (small & is_small) | (large & ~is_small);
}

ELEMENT(widen_bf16) { return bf16_at(in->in[0], at); }
ELEMENT(widen_f16) { return f16_at(in->in[0], at); }

/* The table index of output element `at`; -1 if its row is out of range, which reads NaN. */
INLINE int64_t table_index(const struct solvent_instruction *in, int64_t at) {
    int64_t rows = in->stride[0][SOLVENT_RANK - 3], columns = in->stride[0][SOLVENT_RANK - 2];
    int64_t row = ((const int32_t *)in->in[1])[at / columns];
    return row >= 0 && row < rows ? row * columns + at % columns : -1;
}

ELEMENT(take_rows_bf16) {
    int64_t index = table_index(in, at);
    return index < 0 ? 0x7fc00000u : bf16_at(in->in[0], index);
}

ELEMENT(take_rows_f16) {
    int64_t index = table_index(in, at);
    return index < 0 ? 0x7fc00000u : f16_at(in->in[0], index);
}
