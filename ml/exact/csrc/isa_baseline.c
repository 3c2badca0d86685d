/* The baseline instruction set. On aarch64 it is NEON with FMA (4 lanes, 32 registers). On x86-64 it is SSE2, where FMA
 * is emulated (vectors.h): slower, with the same bits. */
#define LANES 4
#define NR_VECTORS 2
#define KERNELS solvent_baseline
#if defined(__aarch64__)
#include <arm_neon.h>
#define MR 8
#define WIDE_VECTORS 3
#define SET_NAME "neon"
#define SOLVENT_FUSED(a, b, c) (lanes) vfmaq_f32((float32x4_t)(c), (float32x4_t)(a), (float32x4_t)(b))
#define SOLVENT_FUSED_DOUBLE(a, b, c) (doubles) vfmaq_f64((float64x2_t)(c), (float64x2_t)(a), (float64x2_t)(b))
#else
#define MR 4
#define WIDE_VECTORS 2
#define SET_NAME "baseline"
#endif
#if defined(__x86_64__)
#include <emmintrin.h>
#define INT8_TERMS 2
#define INT8_ROWS 2
#define INT8_DOT(sum, a, b) (sum + (lane_bits)_mm_madd_epi16((__m128i)(a), (__m128i)(b)))
#else
#define INT8_TERMS 1
#define INT8_ROWS 4
#endif
#define INT8_VECTORS 4
#include "kernels.h"
