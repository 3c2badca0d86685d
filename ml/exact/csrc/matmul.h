/* matmul and batch_matmul: choose a kernel by the shape, and divide the work. All kernels give the same bits. */
enum matmul_kernel {
    GENERAL_KERNEL, /* gemm.h */
    WIDE_KERNEL,    /* wide_gemm.h */
    THIN_A_KERNEL,  /* thin_gemm.h, with A as the thin operand */
    THIN_B_KERNEL,
    FEW_ROWS_KERNEL, /* few_rows_gemm.h */
};

/* The limits below are measured. gemm.h is faster with a Q that fits the L2 cache. */
INLINE int suits_thin(struct operand p, struct operand q, int64_t inner) {
    int is_large = q.count >= 256 && inner >= KC && q.count * inner >= 1 << 18;
    return p.count >= THIN_MR && p.count <= MAX_THIN && q.row_stride == 1 && is_large;
}

INLINE int suits_wide(const struct matmul *m) {
    int64_t rows = m->a.count, columns = m->b.count;
    if (rows < 64 || m->a.repeated_terms > 0) return 0;
    if (m->a.k_stride != 1) {
        /* A is copied for each chunk. That pays if chunks are large. */
        int copying_pays = m->a.row_stride == 1 && LANES == 16;
        return copying_pays && rows >= 256 && columns >= 128 && m->inner >= 64;
    }
    if (columns < LANES) return columns >= LANES / 2; /* gemm.h writes partial tiles once for each block of k */
    return rows >= 512 ? columns >= 128 : columns >= 256 && m->inner >= 64;
}

INLINE int suits_few_rows(const struct matmul *m) {
    int64_t rows = m->a.count;
#if !defined(SOLVENT_FUSED)
    if (rows % LANES != 0) return 0; /* each idle lane would cost a scalar FMA */
#endif
    int hides_stores = m->inner >= 64 && m->inner >= 8 * rows; /* the output is stored one float at a time */
    int fits = rows <= MAX_FEW_ROWS && m->inner <= MAX_FEW_TERMS && m->b.count >= FEW_COLUMNS;
    return m->b.k_stride == 1 && m->a.triangle == DENSE && hides_stores && fits;
}

static enum matmul_kernel choose_kernel(const struct matmul *m) {
    if (suits_few_rows(m)) return FEW_ROWS_KERNEL;
    if (m->b_bf16 != NULL) return WIDE_KERNEL;
    if (m->a.triangle != DENSE) return GENERAL_KERNEL;
    if (m->a.repeated_rows == 0 && suits_thin(m->a, m->b, m->inner)) return THIN_A_KERNEL;
    if (m->a.repeated_rows == 0 && suits_thin(m->b, m->a, m->inner)) return THIN_B_KERNEL;
    return suits_wide(m) ? WIDE_KERNEL : GENERAL_KERNEL;
}

static void multiply(const struct matmul *m, struct solvent_team team) {
    switch (choose_kernel(m)) {
        case GENERAL_KERNEL: general_gemm(m, team); break;
        case WIDE_KERNEL: wide_gemm(m, team); break;
        case FEW_ROWS_KERNEL: few_rows_gemm(m, team); break;
        case THIN_A_KERNEL: {
            struct thin_matmul thin = {m->a, m->b, m->inner, m->out, m->out_stride, 1};
            solvent_team_run(team, thin_gemm_part, &thin, team.threads);
            break;
        }
        case THIN_B_KERNEL: {
            struct thin_matmul thin = {m->b, m->a, m->inner, m->out, 1, m->out_stride};
            solvent_team_run(team, thin_gemm_part, &thin, team.threads);
            break;
        }
    }
}

/* Point B at an element of the second input, which is bfloat16 if scalar[2] is set. */
INLINE void locate_b(struct matmul *m, const struct solvent_instruction *in, int64_t element) {
    if (in->scalar[2]) m->b_bf16 = (const char *)in->in[1] + element * BF16_BYTES;
    else m->b.data = (const float *)in->in[1] + element;
}

/* size: m, n, k. scalar: whether A is transposed, whether B is, and whether B is bfloat16. */
static void matmul(const struct solvent_instruction *in, struct solvent_team team) {
    int64_t rows = in->size[0], columns = in->size[1], inner = in->size[2];
    struct operand a = {in->in[0], rows, in->scalar[0] ? 1 : inner, in->scalar[0] ? rows : 1};
    struct operand b = {NULL, columns, in->scalar[1] ? inner : 1, in->scalar[1] ? 1 : columns};
    struct matmul m = {a, b, inner, in->out[0], columns};
    locate_b(&m, in, 0);
    if (!in->scalar[0]) {
        m.a.repeated_rows = count_repeated_rows(a.data, rows, inner);
        m.a.count -= m.a.repeated_rows;
    } else if (!in->scalar[1] && m.b_bf16 == NULL) {
        m.a.repeated_terms = m.b.repeated_terms = count_repeated_terms(a.data, rows, m.b.data, columns, inner);
    }
    multiply(&m, team);
}

/* One matrix of a batch_matmul.
 * size: B1, B2, M, N, K. stride[0]: A along B1, B2, M, K. stride[1]: B along B1, B2, K, N.
 * scalar: whether the output is [B1, M, B2, N], whether outputs above the diagonal are never read, and whether B is
 * bfloat16. */
INLINE struct matmul matrix_of_batch(const struct solvent_instruction *in, int64_t index) {
    int64_t batches = in->size[1], rows = in->size[2], columns = in->size[3];
    int64_t outer = index / batches, batch = index % batches;
    const int64_t *a_stride = in->stride[0], *b_stride = in->stride[1];
    const float *a_data = (const float *)in->in[0] + in->offset[0] + outer * a_stride[0] + batch * a_stride[1];
    struct operand a = {a_data, rows, a_stride[2], a_stride[3], in->scalar[1] ? MASKED : DENSE};
    struct operand b = {NULL, columns, b_stride[3], b_stride[2]};
    float *out = (float *)in->out[0] + (in->scalar[0] ? outer * rows * batches + batch : index * rows) * columns;
    struct matmul m = {a, b, in->size[4], out, in->scalar[0] ? batches * columns : columns};
    locate_b(&m, in, in->offset[1] + outer * b_stride[0] + batch * b_stride[1]);
    return m;
}

/* Compute some whole matrices of a batch_matmul. */
static void multiply_matrices(const void *instruction, int part, int parts, float *scratch) {
    const struct solvent_instruction *in = instruction;
    struct range assigned = partition(in->size[0] * in->size[1], part, parts);
    for (int64_t index = assigned.first; index < assigned.last; index++) {
        struct matmul m = matrix_of_batch(in, index);
        if (m.a.triangle == DENSE && m.b_bf16 == NULL && m.b.row_stride == 1)
            m.a.triangle = triangle_of(m.a, m.inner, m.b.data, m.b.k_stride, m.b.count);
        multiply(&m, alone(scratch));
    }
}

/* If the matrices along a batch axis share B, and their rows of A are evenly spaced, make them one matrix. */
static void fold_into_rows(struct solvent_instruction *in, int axis) {
    int64_t *a_stride = in->stride[0], rows = in->size[2];
    int is_even = rows == 1 || a_stride[axis] == rows * a_stride[2];
    if (in->size[axis] == 1 || in->stride[1][axis] != 0 || !is_even) return;
    if (rows == 1) a_stride[2] = a_stride[axis];
    in->size[2] *= in->size[axis];
    in->size[axis] = 1;
}

/* Return the same batch_matmul with fewer matrices, so that a shared B is read once. Larger matrices gain little, and
 * would lose their triangles. */
static struct solvent_instruction fold_batch(struct solvent_instruction in) {
    if (in.size[2] > MAX_FEW_ROWS || in.scalar[1]) return in;
    if (in.size[1] == 1 || in.size[2] == 1) in.scalar[0] = 0; /* both layouts of the output are the same */
    if (in.scalar[0]) return in;
    fold_into_rows(&in, 1);
    if (in.size[1] == 1) fold_into_rows(&in, 0);
    return in;
}

/* Threads take whole matrices. If there are too few, they share each. */
static void batch_matmul(const struct solvent_instruction *batch, struct solvent_team team) {
    const struct solvent_instruction folded = fold_batch(*batch), *in = &folded;
    int64_t count = in->size[0] * in->size[1];
    if (count >= team.threads || prefers_whole_items(team, count, in->work)) {
        run_units(team, multiply_matrices, in, count);
        return;
    }
    for (int64_t index = 0; index < count; index++) {
        struct matmul m = matrix_of_batch(in, index);
        multiply(&m, team_for_stage(team, in->work / count));
    }
}

/* A batch_matmul of one matrix, with labels as a third input. Rows that ignored_rows.h skips get +0. */
static void multiply_labelled_rows(const struct solvent_instruction *in, struct solvent_team team) {
    for (int64_t row = 0; row < in->size[2];) {
        struct range labelled = next_labelled(in->in[2], row, in->size[2]);
        struct matmul m = matrix_of_batch(in, 0);
        memset(m.out + row * m.out_stride, 0, (size_t)((labelled.first - row) * m.out_stride) * sizeof(float));
        if (labelled.first == labelled.last) return;
        m.a.data += labelled.first * m.a.row_stride;
        m.a.count = labelled.last - labelled.first;
        m.out += labelled.first * m.out_stride;
        multiply(&m, team);
        row = labelled.last;
    }
}
