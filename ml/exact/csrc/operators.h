/* Written from the operator table by the build (ml/exact/operator_header.py): do not edit. */

enum solvent_op {
    OP_ADD,
    OP_SUB,
    OP_MUL,
    OP_DIV,
    OP_MAXIMUM,
    OP_MINIMUM,
    OP_EQUAL,
    OP_LESS,
    OP_LESS_EQUAL,
    OP_RELU_BACKWARD,
    OP_NEG,
    OP_ABS,
    OP_SQRT,
    OP_EXP,
    OP_LOG,
    OP_RELU,
    OP_SELECT,
    OP_MATMUL,
    OP_ROW_SUM,
    OP_COL_SUM,
    OP_BLOCK_SUM,
    OP_LOG_SOFTMAX,
    OP_LOG_SOFTMAX_BACKWARD,
    OP_NLL_BACKWARD,
    OP_SGD,
    OP_FILL,
    OP_UNIFORM,
    OP_DITHER,
    OP_MAP,
    OP_BATCH_MATMUL,
    OP_BLOCK_SQUARE_SUM,
    OP_PAD,
    OP_CONCAT,
    OP_CONV2D,
    OP_MAX_POOL,
    OP_MAX_POOL_BACKWARD,
    OP_TAKE_ROWS,
    OP_SCATTER_ROWS,
    OP_ROW_MAX,
    OP_SOFTMAX,
    OP_SOFTMAX_BACKWARD,
    OP_LAYER_NORM,
    OP_LAYER_NORM_BACKWARD,
    OP_QUANTIZE_INT8,
    OP_MATMUL_INT8,
    OP_SELECT_WORD,
    OP_U8_TO_F32,
    OP_I32_TO_F32,
    OP_U32_TO_F32,
    OP_F32_TO_I32,
    OP_U8_TO_I32,
    OP_MOVE_F32,
    OP_MOVE_WORD,
    OP_MOVE_BYTE,
    OP_IOTA,
    OP_NLL,
    OP_WIDEN_BF16,
    OP_WIDEN_F16,
    OP_TAKE_ROWS_BF16,
    OP_TAKE_ROWS_F16,
    OP_VISIBLE_KEYS,
    OP_ATTENTION,
    OP_GUARD_LABELS,
    OP_ADD_ROWS,
    OP_SELECT_ROWS,
};

/* Operators whose kernel is their function in elements.h. */
#define ELEMENTS(EACH) \
    EACH(OP_IOTA, iota) \
    EACH(OP_NLL, nll) \
    EACH(OP_WIDEN_BF16, widen_bf16) \
    EACH(OP_WIDEN_F16, widen_f16) \
    EACH(OP_TAKE_ROWS_BF16, take_rows_bf16) \
    EACH(OP_TAKE_ROWS_F16, take_rows_f16)

/* Operations of a map's line, by code. */
enum map_code {
    MAP_ADD_F32,
    MAP_SUB_F32,
    MAP_MUL_F32,
    MAP_DIV_F32,
    MAP_MAX_F32,
    MAP_MIN_F32,
    MAP_EQUAL_F32,
    MAP_LESS_F32,
    MAP_LESS_EQUAL_F32,
    MAP_NEG_F32,
    MAP_ABS_F32,
    MAP_SQRT_F32,
    MAP_RSQRT_F32,
    MAP_EXP_F32,
    MAP_LOG_F32,
    MAP_TANH_F32,
    MAP_SIGMOID_F32,
    MAP_ERF_F32,
    MAP_GELU_F32,
    MAP_GELU_SLOPE_F32,
    MAP_SELECT_F32,
    MAP_SELECT_I32,
    MAP_I32_TO_F32,
    MAP_F32_TO_I32,
    MAP_ADD_I32,
    MAP_SUB_I32,
    MAP_MUL_I32,
    MAP_EQUAL_I32,
    MAP_LESS_I32,
    MAP_SIN_F32,
    MAP_COS_F32,
    MAP_QUICK_GELU_F32,
    MAP_QUICK_GELU_SLOPE_F32,
};

/* Those that are functions of approximations.h. */
#define PROGRAMS(UNARY) \
    UNARY(MAP_RSQRT_F32, float, float, rsqrt_one(x)) \
    UNARY(MAP_TANH_F32, float, float, tanh_one(x)) \
    UNARY(MAP_SIGMOID_F32, float, float, sigmoid_one(x)) \
    UNARY(MAP_ERF_F32, float, float, erf_one(x)) \
    UNARY(MAP_GELU_F32, float, float, gelu_one(x)) \
    UNARY(MAP_GELU_SLOPE_F32, float, float, gelu_slope_one(x)) \
    UNARY(MAP_SIN_F32, float, float, sin_one(x)) \
    UNARY(MAP_COS_F32, float, float, cos_one(x)) \
    UNARY(MAP_QUICK_GELU_F32, float, float, quick_gelu_one(x)) \
    UNARY(MAP_QUICK_GELU_SLOPE_F32, float, float, quick_gelu_slope_one(x))
