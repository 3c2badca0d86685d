/* The parts of the kernels that maps.py generates: a function apply_CODE on bit patterns for every elementwise
 * operation. */
#include "functions.cuh"
#include "operations.h"

#define FOUR \
    UNROLL \
    for (int e = 0; e < 4; e++)

INLINE uint32_t raw(float x) { return to_bits(x); }
INLINE uint32_t raw(int32_t x) { return (uint32_t)x; }
INLINE uint32_t raw(uint32_t x) { return x; }
template <class type> INLINE type as(uint32_t bits) { return (type)bits; }
template <> __device__ __forceinline__ float as<float>(uint32_t bits) { return from_bits(bits); }

#define APPLY(code, type, from, expression) \
    INLINE uint32_t apply_##code(uint32_t a, uint32_t b = 0, uint32_t c = 0) { \
        from x = as<from>(a), y = as<from>(b); \
        return raw((type)(expression)); \
    }
#define APPLY_TO_FLOATS(code, type, expression) APPLY(code, type, float, expression)

#define sigmoid_one sigmoid_estimated
#define tanh_one tanh_estimated
#define erf_one erf_estimated
#define gelu_one gelu_estimated
#define gelu_slope_one gelu_slope_estimated

MAP_OPERATIONS(APPLY, APPLY)
APPLY(MAP_EXP_F32, float, float, exp_estimated(x))
APPLY(MAP_LOG_F32, float, float, log_estimated(x))
APPLY(MAP_SELECT_F32, uint32_t, uint32_t, x != 0 ? y : c)
APPLY(MAP_SELECT_I32, uint32_t, uint32_t, x != 0 ? y : c)

BINARY_OPERATIONS(APPLY_TO_FLOATS)
UNARY_OPERATIONS(APPLY)
APPLY(OP_EXP, float, float, exp_estimated(x))
APPLY(OP_LOG, float, float, canonical(log_estimated(x)))
APPLY(OP_SELECT, float, float, canonical(a != 0 ? y : from_bits(c)))
APPLY(OP_SELECT_WORD, uint32_t, uint32_t, x != 0 ? y : c)
APPLY(OP_MOVE_F32, float, float, canonical(x))
APPLY(OP_MOVE_WORD, uint32_t, uint32_t, x)
APPLY(OP_MOVE_BYTE, uint32_t, uint32_t, x)
