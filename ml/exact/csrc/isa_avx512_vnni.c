/* AVX-512 with VNNI: vpdpbusd multiplies 64 pairs of bytes. Every operator but matmul_int8 is that of isa_avx512.c. */
#if defined(__x86_64__)
#if defined(__clang__)
#pragma clang attribute push(__attribute__((target("avx512f,avx512vl,avx512bw,avx512dq,avx512vnni,avx2,fma"))), \
                             apply_to = function)
#else
#pragma GCC target("avx512f,avx512vl,avx512bw,avx512dq,avx512vnni,avx2,fma,prefer-vector-width=512")
#endif
#include <immintrin.h>
#define LANES 16
#define KERNELS solvent_avx512_vnni
#define SET_NAME "avx512vnni"
#define EXTENDS solvent_avx512
#define SOLVENT_FUSED(a, b, c) (lanes) _mm512_fmadd_ps((__m512)(a), (__m512)(b), (__m512)(c))
#define INT8_TERMS 4
#define INT8_UNSIGNED
#define INT8_ROWS 8
#define INT8_VECTORS 2
#define INT8_DOT(sum, a, b) (lane_bits) _mm512_dpbusd_epi32((__m512i)(sum), (__m512i)(b), (__m512i)(a))
#include "int8_extension.h"
#if defined(__clang__)
#pragma clang attribute pop
#endif
#endif
