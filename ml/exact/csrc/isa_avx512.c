/* AVX-512 (F, VL, BW, DQ): 16 lanes, 32 registers. */
#if defined(__x86_64__)
#if defined(__clang__)
#pragma clang attribute push(__attribute__((target("avx512f,avx512vl,avx512bw,avx512dq,avx2,fma"))), \
                             apply_to = function)
#else
#pragma GCC target("avx512f,avx512vl,avx512bw,avx512dq,avx2,fma,prefer-vector-width=512")
#endif
#include <immintrin.h>
#define LANES 16
#define MR 8
#define NR_VECTORS 2
#define WIDE_VECTORS 3
#define KERNELS solvent_avx512
#define SET_NAME "avx512"
#define SOLVENT_FUSED(a, b, c) (lanes) _mm512_fmadd_ps((__m512)(a), (__m512)(b), (__m512)(c))
#define SOLVENT_FUSED_DOUBLE(a, b, c) (doubles) _mm512_fmadd_pd((__m512d)(a), (__m512d)(b), (__m512d)(c))
#define SOLVENT_CLAMP(low, x, high) (lanes) _mm512_max_ps(_mm512_min_ps((__m512)(x), (__m512)(high)), (__m512)(low))
#define SOLVENT_SIGN_MASK(x) _mm512_movepi32_mask((__m512i)(x))
#define SOLVENT_MAX_I32(a, b) (lane_bits) _mm512_max_epi32((__m512i)(a), (__m512i)(b))
#define SOLVENT_LOAD_QUADS(p, stride) \
    (lanes) _mm512_insertf32x8(_mm512_castps256_ps512(_mm256_loadu2_m128(p + stride, p)), \
                               _mm256_loadu2_m128(p + 3 * stride, p + 2 * stride), 1)
#define INT8_TERMS 2
#define INT8_ROWS 8
#define INT8_VECTORS 2
#define INT8_DOT(sum, a, b) (sum + (lane_bits)_mm512_madd_epi16((__m512i)(a), (__m512i)(b)))
#include "kernels.h"
#if defined(__clang__)
#pragma clang attribute pop
#endif
#endif
