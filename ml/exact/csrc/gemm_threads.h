/* The entry points of gemm.h, which divide a matmul among threads.
 *
 * Threads take parts of the output's longer dimension, and each packs what only its part needs. All parts need the
 * other operand, so the threads first pack that together, in passes of some blocks of k. */
enum {
    PART_ROWS = 2 * MR, /* so that a part reads about whole cache lines of a transposed P */
    PASS_FLOATS = SHARED_FLOATS /
        4, /* for each thread: a few threads find a pass in L2, and many are woken less often */
    BRIEF_FLOATS = 4 * WAKE_NANOSECONDS, /* packing fewer takes no longer than waking threads to share them */
};

static void multiply_some_rows(const void *gemm, int part, int parts, float *scratch) {
    const struct gemm *g = gemm;
    multiply_blocks(g, partition_by(PART_ROWS, g->p.count, part, parts), (struct range){0, g->q.count}, scratch);
}

static void multiply_some_columns(const void *gemm, int part, int parts, float *scratch) {
    const struct gemm *g = gemm;
    multiply_blocks(g, (struct range){0, g->p.count}, partition_by(NR, g->q.count, part, parts), scratch);
}

/* Pack some panels of one block of k. Each block has the same number of parts. */
static void pack_shared_operand(const void *gemm, int part, int parts, float *scratch) {
    const struct gemm *g = gemm;
    int block_parts = parts / (int)ceil_div(length_of(g->terms), KC);
    int64_t k = g->terms.first + part / block_parts * KC;
    int64_t depth = count_block_terms(k, g->inner, g->p.repeated_terms);
    if (g->shared_q != NULL) {
        struct range columns = partition_by(NR, g->q.count, part % block_parts, block_parts);
        g->q.pack(g->q.from, columns.first, length_of(columns), k, depth, shared_q_at(g, columns.first, k, depth));
    } else {
        struct range rows = partition_by(MR, g->p.count, part % block_parts, block_parts);
        pack_p(&g->p, rows, k, depth, shared_p_at(g, rows.first, k, depth));
    }
}

/* Whether to share an operand. One of which not even a block fits is so large that packing is a small part of the work.
 */
INLINE int sharing_pays(struct solvent_team team, int64_t floats_per_term, int64_t inner) {
    if (team.threads == 1 || inner == 0 || floats_per_term * KC > team.threads * SHARED_FLOATS) return 0;
    return team.parts > team.threads || floats_per_term * inner > BRIEF_FLOATS;
}

/* Multiply P by Q. */
static void gemm(struct operand p, struct panel_source q, int64_t inner, struct output_view out,
                 struct solvent_team team) {
    struct gemm g = {p, q, out, inner, {0, inner}};
    int by_rows = p.count >= q.count;
    solvent_task *multiply_part = by_rows ? multiply_some_rows : multiply_some_columns;
    int64_t units = by_rows ? ceil_div(p.count, PART_ROWS) : ceil_div(q.count, NR);
    int64_t panels = by_rows ? ceil_div(q.count, NR) : ceil_div(p.count, MR);
    int64_t floats_per_term = panels * (by_rows ? NR : PACK_MR);
    int is_in_place = by_rows ? reads_q_in_place(&g) : reads_p_in_place(&g);
    if (units == 1 || is_in_place || !sharing_pays(team, floats_per_term, inner)) {
        run_units(team, multiply_part, &g, units);
        return;
    }
    if (by_rows) g.shared_q = team.shared;
    else g.shared_p = team.shared;
    int64_t depth = ceil_div(team.threads * PASS_FLOATS, floats_per_term * KC) * KC;
    for (int64_t k = 0; k < inner; k += depth) {
        g.terms = (struct range){k, min_i64(k + depth, inner)};
        struct solvent_team packers = team_for_packing(team, floats_per_term * length_of(g.terms));
        int64_t blocks = ceil_div(length_of(g.terms), KC);
        int64_t block_parts = min_i64(ceil_div(packers.parts, blocks), panels);
        solvent_team_run(packers, pack_shared_operand, &g, (int)(blocks * block_parts));
        run_units(team, multiply_part, &g, units);
    }
}

/* Estimate the cycles for this choice of P and Q. `transposed`: whether the output is then stored transposed. */
static int64_t estimate_cycles(struct operand p, struct operand q, int64_t inner, int transposed) {
    int64_t vectors = (q.count + LANES - 1) / LANES, blocks = (inner + KC - 1) / KC;
    int64_t packing = q.row_stride == 1 ? vectors * inner : q.count * inner;
    return vectors * p.count * inner / 2 + packing + (transposed ? 2 * blocks * p.count * q.count : 0);
}

/* Multiply A by B, with the cheaper one as Q. */
static void gemm_oriented(struct operand a, struct operand b, int64_t inner, float *out, int64_t row_stride,
                          int64_t column_stride, struct solvent_team team) {
    int swap = a.triangle == DENSE && estimate_cycles(b, a, inner, 1) < estimate_cycles(a, b, inner, 0);
    struct operand p = swap ? b : a, q = swap ? a : b;
    struct output_view to = {out, swap ? column_stride : row_stride, swap ? row_stride : column_stride, q.count, 0};
    struct panel_source q_source = {&q, pack_q, q.count, q.row_stride == 1 ? q.data : NULL, q.k_stride};
    gemm(p, q_source, inner, to, team);
}

/* A times B, into the rows of `out`. If `b_bf16` is set, B's elements are the bfloat16 there, not those of `b.data`. */
struct matmul {
    struct operand a, b;
    int64_t inner;
    float *out;
    int64_t out_stride;
    const char *b_bf16;
};

/* Fill some columns of the output's repeated rows, once the last distinct row has them. */
static void repeat_last_row(const struct matmul *m, struct range columns) {
    float *last_row = m->out + (m->a.count - 1) * m->out_stride;
    repeat_row(last_row + columns.first, columns.last - columns.first, m->out_stride, m->a.repeated_rows);
}

static void repeat_some_columns(const void *matmul, int part, int parts, float *scratch) {
    const struct matmul *m = matmul;
    repeat_last_row(m, partition_by(NR, m->b.count, part, parts));
}

/* Compute a matmul of f32. */
static void general_gemm(const struct matmul *m, struct solvent_team team) {
    gemm_oriented(m->a, m->b, m->inner, m->out, m->out_stride, 1, team);
    if (m->a.repeated_rows == 0) return;
    struct solvent_team copiers = team_for_packing(team, m->a.repeated_rows * m->b.count);
    run_units(copiers, repeat_some_columns, m, ceil_div(m->b.count, NR));
}
