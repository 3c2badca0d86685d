/* Element-wise operations as X macros. Columns: opcode, result type, operand type (f32 if absent), and an expression in
 * x and y. The CPU expands each into a loop, and the GPU into a function of one element. */

#define BINARY_OPERATIONS(BINARY) \
    BINARY(OP_ADD, float, canonical(x + y)) \
    BINARY(OP_SUB, float, canonical(x - y)) \
    BINARY(OP_MUL, float, canonical(x *y)) \
    BINARY(OP_DIV, float, canonical(x / y)) \
    BINARY(OP_MAXIMUM, float, maximum(x, y)) \
    BINARY(OP_MINIMUM, float, minimum(x, y)) \
    BINARY(OP_EQUAL, int32_t, x == y) \
    BINARY(OP_LESS, int32_t, x < y) \
    BINARY(OP_LESS_EQUAL, int32_t, x <= y) \
    BINARY(OP_RELU_BACKWARD, float, y <= 0.0f ? 0.0f : canonical(x))

#define UNARY_OPERATIONS(UNARY) \
    UNARY(OP_NEG, float, float, canonical(from_bits(to_bits(x) ^ 0x80000000u))) \
    UNARY(OP_ABS, float, float, canonical(from_bits(to_bits(x) & 0x7fffffffu))) \
    UNARY(OP_SQRT, float, float, canonical(sqrtf(x))) \
    UNARY(OP_RELU, float, float, x > 0.0f ? x : (x == x ? 0.0f : from_bits(0x7fc00000u))) \
    UNARY(OP_U8_TO_F32, float, uint8_t, (float)x) \
    UNARY(OP_I32_TO_F32, float, int32_t, (float)x) \
    UNARY(OP_U32_TO_F32, float, uint32_t, (float)x) \
    UNARY(OP_F32_TO_I32, int32_t, float, truncate(x)) \
    UNARY(OP_U8_TO_I32, int32_t, uint8_t, (int32_t)x)

/* The operations of a map. PROGRAMS are those of approximations.h. Each backend implements exp, log and select
 * itself. */
enum { MAP_SLOTS = SOLVENT_INPUTS + 32 };

#define MAP_OPERATIONS(BINARY, UNARY) \
    PROGRAMS(UNARY) \
    BINARY(MAP_ADD_F32, float, float, x + y) \
    BINARY(MAP_SUB_F32, float, float, x - y) \
    BINARY(MAP_MUL_F32, float, float, x *y) \
    BINARY(MAP_DIV_F32, float, float, x / y) \
    BINARY(MAP_MAX_F32, float, float, maximum(x, y)) \
    BINARY(MAP_MIN_F32, float, float, minimum(x, y)) \
    BINARY(MAP_EQUAL_F32, int32_t, float, x == y) \
    BINARY(MAP_LESS_F32, int32_t, float, x < y) \
    BINARY(MAP_LESS_EQUAL_F32, int32_t, float, x <= y) \
    UNARY(MAP_NEG_F32, float, float, from_bits(to_bits(x) ^ 0x80000000u)) \
    UNARY(MAP_ABS_F32, float, float, from_bits(to_bits(x) & 0x7fffffffu)) \
    UNARY(MAP_SQRT_F32, float, float, sqrtf(x)) \
    UNARY(MAP_I32_TO_F32, float, int32_t, (float)x) \
    UNARY(MAP_F32_TO_I32, int32_t, float, truncate(x)) \
    BINARY(MAP_ADD_I32, uint32_t, uint32_t, x + y) \
    BINARY(MAP_SUB_I32, uint32_t, uint32_t, x - y) \
    BINARY(MAP_MUL_I32, uint32_t, uint32_t, x *y) \
    BINARY(MAP_EQUAL_I32, int32_t, int32_t, x == y) \
    BINARY(MAP_LESS_I32, int32_t, int32_t, x < y)
