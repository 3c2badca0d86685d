/* WebAssembly with relaxed SIMD: 4 lanes. The tiles fit the 16 registers of x86-64, less those that a browser keeps. */
#include <wasm_simd128.h>
#define LANES 4
#define MR 4
#define NR_VECTORS 2
#define WIDE_VECTORS 2
#define KERNELS solvent_baseline
#define SET_NAME "wasm"
#define SOLVENT_FUSED(a, b, c) __builtin_wasm_relaxed_madd_f32x4(a, b, c)
#define SOLVENT_FUSED_DOUBLE(a, b, c) __builtin_wasm_relaxed_madd_f64x2(a, b, c)
#define SOLVENT_SIGN_MASK(x) wasm_i32x4_bitmask((v128_t)(x))
#define SOLVENT_MAX_I32(a, b) (lane_bits) wasm_i32x4_max((v128_t)(a), (v128_t)(b))
#define INT8_TERMS 2
#define INT8_ROWS 2
#define INT8_VECTORS 4
#define INT8_DOT(sum, a, b) (sum + (lane_bits)wasm_i32x4_dot_i16x8((v128_t)(a), (v128_t)(b)))
#include "kernels.h"

/* Whether relaxed_madd rounds once. A browser may round twice, and does on a CPU without FMA. */
int solvent_is_fused(void) {
    volatile float x = 1.0f + 0x1p-23f;
    return fused(broadcast(x), broadcast(x), broadcast(-(x * x)))[0] == 0x1p-46f;
}
