/* The body of every instruction set: included once per translation unit, after LANES, MR, NR_VECTORS, WIDE_VECTORS and
 * KERNELS are set. */
#include "solvent.h"
#include "vectors.h"
#include "operations.h"
#include "teams.h"
#include "gemm.h"
#include "gemm_threads.h"
#include "wide_packing.h"
#include "wide_gemm.h"
#include "thin_gemm.h"
#include "few_rows_gemm.h"
#include "ignored_rows.h"
#include "matmul.h"
#include "int8.h"
#include "int8_quantize.h"
#include "int8_gemm.h"
#include "approximations.h"
#include "estimates.h"
#include "functions.h"
#include "elementwise.h"
#include "rows.h"
#include "subnormals.h"
#include "sgd.h"
#include "adam.h"
#include "map.h"
#include "indexing.h"
#include "row_updates.h"
#include "normalization.h"
#include "strips.h"
#include "attention.h"
#include "window.h"
#include "window_packing.h"
#include "convolution.h"
#include "pooling.h"
#include "elements.h"

/* Operators of elements.h. Outputs that may read earlier ones are computed by one thread (ml/exact/instructions.py).
 * No output can overwrite the copy of the record, so the compiler may keep it in registers and vectorize the loop. */
#define ELEMENT_LOOP(code, name) \
    case code: \
        for (int k = 0; k < in->outputs; k++) { \
            struct range assigned = partition(in->size[k], part, parts); \
            const struct solvent_instruction node = *in; \
            uint32_t *out = node.out[k]; \
            for (int64_t at = assigned.first; at < assigned.last; at++) { \
                uint32_t bits = element_##name(&node, k, at, step); \
                out[at] = node.scalar[k] && (bits & 0x7fffffffu) > 0x7f800000u ? 0x7fc00000u : bits; \
            } \
        } \
        break;

static void run(const struct solvent_instruction *in, uint32_t step, int part, int parts, float *scratch) {
    switch (in->op) {
        case OP_QUANTIZE_INT8: quantize_int8(in, part, parts, scratch); break;
        case OP_ADD:
        case OP_SUB:
        case OP_MUL:
        case OP_DIV:
        case OP_MAXIMUM:
        case OP_MINIMUM:
        case OP_EQUAL:
        case OP_LESS:
        case OP_LESS_EQUAL:
        case OP_RELU_BACKWARD: binary(in, part, parts); break;
        case OP_NEG:
        case OP_ABS:
        case OP_SQRT:
        case OP_EXP:
        case OP_LOG:
        case OP_RELU:
        case OP_U8_TO_F32:
        case OP_I32_TO_F32:
        case OP_U32_TO_F32:
        case OP_F32_TO_I32:
        case OP_U8_TO_I32: unary(in, part, parts); break;
        case OP_SELECT:
        case OP_SELECT_WORD: select_where(in, part, parts); break;
        case OP_ROW_SUM: row_sum(in, part, parts); break;
        case OP_COL_SUM: col_sum(in, part, parts); break;
        case OP_BLOCK_SUM: block_sum(in, part, parts); break;
        case OP_LOG_SOFTMAX: log_softmax(in, part, parts); break;
        case OP_LOG_SOFTMAX_BACKWARD: log_softmax_backward(in, part, parts); break;
        case OP_GUARD_LABELS: guard_labels(in, part); break;
        case OP_NLL_BACKWARD: nll_backward(in, part, parts); break;
        case OP_SGD: sgd(in, part, parts); break;
        case OP_FILL: fill(in, part, parts); break;
        case OP_UNIFORM: uniform(in, step, part, parts); break;
        case OP_DITHER: dither(in, part, parts); break;
        case OP_MOVE_F32:
        case OP_MOVE_WORD:
        case OP_MOVE_BYTE: move_strided(in, part, parts); break;
        case OP_MAP: map_fused(in, part, parts, scratch); break;
        case OP_BLOCK_SQUARE_SUM: block_square_sum(in, part, parts); break;
        case OP_PAD: pad(in, part, parts); break;
        case OP_CONCAT: concat(in, part, parts); break;
        case OP_TAKE_ROWS: take_rows(in, part, parts); break;
        case OP_SCATTER_ROWS: scatter_rows(in, part, parts); break;
        case OP_ADD_ROWS: add_rows(in, part, parts); break;
        case OP_SELECT_ROWS: select_rows(in, part, parts); break;
        case OP_ROW_MAX: row_max(in, part, parts); break;
        case OP_SOFTMAX: softmax(in, part, parts); break;
        case OP_SOFTMAX_BACKWARD: softmax_backward(in, part, parts); break;
        case OP_VISIBLE_KEYS: visible_keys(in, part, parts); break;
        case OP_ATTENTION: attention(in, part, parts, scratch); break;
        case OP_LAYER_NORM: layer_norm(in, part, parts); break;
        case OP_LAYER_NORM_BACKWARD: layer_norm_backward(in, part, parts); break;
        case OP_MAX_POOL: max_pool(in, part, parts); break;
        case OP_MAX_POOL_BACKWARD: max_pool_backward(in, part, parts); break;
        ELEMENTS(ELEMENT_LOOP)
        default: break;
    }
}

static void run_matmul(const struct solvent_instruction *in, struct solvent_team team) {
    if (in->op == OP_CONV2D) conv2d(in, team);
    else if (in->op == OP_MATMUL_INT8) matmul_int8(in, team);
    else if (in->op == OP_MATMUL) matmul(in, team);
    else if (in->inputs == 3) multiply_labelled_rows(in, team);
    else batch_matmul(in, team);
}

const struct solvent_kernels KERNELS = {SET_NAME, run, run_matmul};
