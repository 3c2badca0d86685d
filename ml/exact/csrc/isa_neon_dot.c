/* NEON with the dot product extension: sdot multiplies 16 pairs of bytes. Every operator but matmul_int8 is that of
 * isa_baseline.c. */
#include "solvent.h"
#if defined(SOLVENT_NEON_DOT)
#include <arm_neon.h>
#if defined(__ARM_FEATURE_DOTPROD)
#elif defined(__clang__)
#pragma clang attribute push(__attribute__((target("dotprod"))), apply_to = function)
#else
#pragma GCC target("arch=armv8.2-a+dotprod")
#endif
#define LANES 4
#define KERNELS solvent_neon_dot
#define SET_NAME "neondot"
#define EXTENDS solvent_baseline
#define SOLVENT_FUSED(a, b, c) (lanes) vfmaq_f32((float32x4_t)(c), (float32x4_t)(a), (float32x4_t)(b))
#define INT8_TERMS 4
#define INT8_ROWS 4
#define INT8_VECTORS 4
#define INT8_DOT(sum, a, b) (lane_bits) vdotq_s32((int32x4_t)(sum), (int8x16_t)(b), (int8x16_t)(a))
#define BY_LANE(sum, a, i, b) (lane_bits) vdotq_laneq_s32((int32x4_t)(sum), (int8x16_t)(b), (int8x16_t)(a), i)
#define INT8_DOT_LANE(sum, a, i, b) \
    (i == 0   ? BY_LANE(sum, a, 0, b) \
     : i == 1 ? BY_LANE(sum, a, 1, b) \
     : i == 2 ? BY_LANE(sum, a, 2, b) \
              : BY_LANE(sum, a, 3, b))
#include "int8_extension.h"
#if defined(__clang__) && !defined(__ARM_FEATURE_DOTPROD)
#pragma clang attribute pop
#endif
#endif
