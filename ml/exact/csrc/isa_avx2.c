/* AVX2 and FMA: 8 lanes, 16 registers. */
#if defined(__x86_64__)
#if defined(__clang__)
#pragma clang attribute push(__attribute__((target("avx2,fma"))), apply_to = function)
#else
#pragma GCC target("avx2,fma")
#endif
#include <immintrin.h>
#define LANES 8
#define MR 6
#define NR_VECTORS 2
#define WIDE_VECTORS 2
#define KERNELS solvent_avx2
#define SET_NAME "avx2"
#define SOLVENT_FUSED(a, b, c) (lanes) _mm256_fmadd_ps((__m256)(a), (__m256)(b), (__m256)(c))
#define SOLVENT_FUSED_DOUBLE(a, b, c) (doubles) _mm256_fmadd_pd((__m256d)(a), (__m256d)(b), (__m256d)(c))
#define SOLVENT_CLAMP(low, x, high) (lanes) _mm256_max_ps(_mm256_min_ps((__m256)(x), (__m256)(high)), (__m256)(low))
#define SOLVENT_RSQRT_ESTIMATE(x) (lanes) _mm256_rsqrt_ps((__m256)(x))
#define SOLVENT_SIGN_MASK(x) (uint32_t)_mm256_movemask_ps((__m256)(x))
#define SOLVENT_MAX_I32(a, b) (lane_bits) _mm256_max_epi32((__m256i)(a), (__m256i)(b))
#define SOLVENT_LOAD_QUADS(p, stride) (lanes) _mm256_loadu2_m128(p + stride, p)
/* vpmaddubsw saturates. Avoiding that costs as much as it saves, and makes the time depend on the data. */
#define INT8_TERMS 2
#define INT8_ROWS 4
#define INT8_VECTORS 2
#define INT8_DOT(sum, a, b) (sum + (lane_bits)_mm256_madd_epi16((__m256i)(a), (__m256i)(b)))
#include "kernels.h"
#if defined(__clang__)
#pragma clang attribute pop
#endif
#endif
