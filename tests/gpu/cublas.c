/* The part of cuBLAS that bench/kernels/cublas.py calls, on the stand-in's memory: matrices are read column by column. */
#include <stddef.h>

int cuMemcpyDtoH_v2(void *to, const void *from, size_t size);
int cuMemcpyHtoD_v2(void *to, const void *from, size_t size);

const char *cublasGetStatusString(int status) { return status ? "an unsupported value was passed" : "success"; }
int cublasCreate_v2(void **handle) {
    static int library;
    *handle = &library;
    return 0;
}
int cublasSetMathMode(void *handle, int mode) { return handle == NULL || mode != 0 ? 7 : 0; }
int cublasSgemm_v2(void *handle, int transpose_a, int transpose_b, int m, int n, int k, const float *alpha, const float *a,
                   int lda, const float *b, int ldb, const float *beta, float *c, int ldc) {
    if (handle == NULL || transpose_a || transpose_b || lda != m || ldb != k || ldc != m || *alpha != 1 || *beta != 0) return 7;
    float left[k][m], right[n][k], result[n][m];
    if (cuMemcpyDtoH_v2(left, a, sizeof left) || cuMemcpyDtoH_v2(right, b, sizeof right)) return 7;
    for (int column = 0; column < n; column++)
        for (int row = 0; row < m; row++) {
            double sum = 0;
            for (int i = 0; i < k; i++) sum += (double)left[i][row] * right[column][i];
            result[column][row] = (float)sum;
        }
    return cuMemcpyHtoD_v2(c, result, sizeof result);
}
