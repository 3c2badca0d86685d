// What each PTX instruction does, by its full name, after NVIDIA's "Parallel Thread Execution ISA".
//
// A module with any other instruction does not load. So nothing approximate, flushing or without a rounding mode can run.
// Add an instruction of one thread with `define`, and one of a whole warp, such as mma, with `define_collective`.
#pragma once
#include <algorithm>
#include <cmath>
#include <limits>
#include <unordered_map>
#include <utility>

#include "memory.h"

inline std::unordered_map<string, Handler> handlers;

// A GPU does not keep the payload of a NaN, as a CPU does.
template <class T> T as_gpu(T x) { return x; }
inline float as_gpu(float x) { return x == x ? x : __builtin_bit_cast(float, 0x7fffffffu); }
inline double as_gpu(double x) { return x == x ? x : __builtin_bit_cast(double, 0xfff8000000000000ull); }

template <class Function, class Result, class... Arguments> struct Pure {
    template <size_t... n> static void apply(Thread &t, const int *operands, std::index_sequence<n...>) {
        t.set(operands[0], as_gpu((Result)Function{}(t.get<Arguments>(operands[n + 1])...)));
    }
    static void run(Thread &t, const Instruction &i) { apply(t, i.operands.data(), std::index_sequence_for<Arguments...>{}); }
};

// operand 0 = function(operand 1, ...)
template <class Result, class... Arguments, class Function> void define(const string &name, Function) {
    handlers[name] = Pure<Function, Result, Arguments...>::run;
}

// The function gets the 32 threads of a warp, once all of them have reached the instruction.
template <class Function> void define_collective(const string &name, Function) {
    handlers[name] = [](Thread &t, const Instruction &) { t.status = Status::AT_WARP_INSTRUCTION, t.collective = Function{}; };
}

template <class T, Space space> void load(Thread &t, const Instruction &i) {
    size_t count = i.operands.size() - 1;
    const char *from = t.access(space, t.registers[i.operands[count]] + i.offset, count * sizeof(T), false);
    for (size_t n = 0; n < count; n++) t.set(i.operands[n], ((const T *)from)[n]);
}

template <class T, Space space> void store(Thread &t, const Instruction &i) {
    size_t count = i.operands.size() - 1;
    char *to = t.access(space, t.registers[i.operands[0]] + i.offset, count * sizeof(T), true);
    for (size_t n = 0; n < count; n++) ((T *)to)[n] = t.get<T>(i.operands[n + 1]);
}

template <class T, Space space> void define_accesses(const string &name, const string &type) {
    for (string vector : {"", ".v2", ".v4"}) {
        handlers["ld" + name + vector + type] = load<T, space>;
        if (space != Space::PARAM) handlers["st" + name + vector + type] = store<T, space>;
    }
}

// T has the size of the type. Moving a float changes no bit.
template <class T> void define_moves(const string &type) {
    define<T, T>("mov" + type, [](T a) { return a; });
    define<T, T, T, bool>("selp" + type, [](T a, T b, bool first) { return first ? a : b; });
    define_accesses<T, Space::GLOBAL>("", type);  // no instruction here makes a generic address of another space
    define_accesses<T, Space::GLOBAL>(".global", type);
    define_accesses<T, Space::SHARED>(".shared", type);
    define_accesses<T, Space::LOCAL>(".local", type);
    define_accesses<T, Space::PARAM>(".param", type);
}

template <class T> void define_comparisons(const string &type) {
    define<bool, T, T>("setp.eq" + type, [](T a, T b) { return a == b; });
    define<bool, T, T>("setp.ne" + type, [](T a, T b) { return a < b || a > b; });
    define<bool, T, T>("setp.lt" + type, [](T a, T b) { return a < b; });
    define<bool, T, T>("setp.le" + type, [](T a, T b) { return a <= b; });
    define<bool, T, T>("setp.gt" + type, [](T a, T b) { return a > b; });
    define<bool, T, T>("setp.ge" + type, [](T a, T b) { return a >= b; });
}

template <class T> void define_logic(const string &type) {
    define<T, T, T>("and" + type, [](T a, T b) { return a & b; });
    define<T, T, T>("or" + type, [](T a, T b) { return a | b; });
    define<T, T, T>("xor" + type, [](T a, T b) { return a ^ b; });
}

template <class T> void define_bits(const string &type) {
    define_moves<T>(type);
    define_comparisons<T>(type);
    define_logic<T>(type);
    define<T, T>("not" + type, [](T a) { return ~a; });
    define<T, T, uint32_t>("shl" + type, [](T a, uint32_t by) { return by < 8 * sizeof a ? (uint64_t)a << by : 0; });
}

template <class T> T divisor(T b) { return b ? b : throw Fault{719, "integer division by zero"}; }

// Built with -fwrapv, so that signed integers wrap as they do in PTX. Wide has twice the bits of T.
template <class T, class Wide> void define_integer(const string &type) {
    constexpr uint32_t bits = 8 * sizeof(T);
    define_moves<T>(type);
    define_comparisons<T>(type);
    define<T, T, T>("add" + type, [](T a, T b) { return a + b; });
    define<T, T, T>("sub" + type, [](T a, T b) { return a - b; });
    define<T, T, T>("mul.lo" + type, [](T a, T b) { return a * b; });
    define<T, T, T>("mul.hi" + type, [](T a, T b) { return (Wide)a * b >> bits; });
    if constexpr (bits < 64) define<Wide, T, T>("mul.wide" + type, [](T a, T b) { return (Wide)a * b; });
    if constexpr (bits < 64) define<Wide, T, T, Wide>("mad.wide" + type, [](T a, T b, Wide c) { return (Wide)a * b + c; });
    define<T, T, T, T>("mad.lo" + type, [](T a, T b, T c) { return a * b + c; });
    define<T, T, T>("div" + type, [](T a, T b) { return a / divisor(b); });
    define<T, T, T>("rem" + type, [](T a, T b) { return a % divisor(b); });
    define<T, T, T>("min" + type, [](T a, T b) { return std::min(a, b); });
    define<T, T, T>("max" + type, [](T a, T b) { return std::max(a, b); });
    define<T, T>("neg" + type, [](T a) { return -a; });
    define<T, T>("abs" + type, [](T a) { return a < 0 ? -a : a; });
    define<T, T, uint32_t>("shr" + type, [](T a, uint32_t by) { return (Wide)a >> std::min(by, 8 * (uint32_t)sizeof a); });
    define<float, T>("cvt.rn.f32" + type, [](T a) { return a; });
    define<double, T>("cvt.rn.f64" + type, [](T a) { return a; });
}

template <class T> void define_conversions_from(const string &type) {
    define<uint16_t, T>("cvt.u16" + type, [](T a) { return a; });
    define<int16_t, T>("cvt.s16" + type, [](T a) { return a; });
    define<uint32_t, T>("cvt.u32" + type, [](T a) { return a; });
    define<int32_t, T>("cvt.s32" + type, [](T a) { return a; });
    define<uint64_t, T>("cvt.u64" + type, [](T a) { return a; });
    define<int64_t, T>("cvt.s64" + type, [](T a) { return a; });
}

template <class T> void define_float(const string &type) {
    define_comparisons<T>(type);
    define<bool, T, T>("setp.equ" + type, [](T a, T b) { return !(a < b || a > b); });
    define<bool, T, T>("setp.neu" + type, [](T a, T b) { return a != b; });
    define<bool, T, T>("setp.ltu" + type, [](T a, T b) { return !(a >= b); });
    define<bool, T, T>("setp.leu" + type, [](T a, T b) { return !(a > b); });
    define<bool, T, T>("setp.gtu" + type, [](T a, T b) { return !(a <= b); });
    define<bool, T, T>("setp.geu" + type, [](T a, T b) { return !(a < b); });
    define<bool, T, T>("setp.nan" + type, [](T a, T b) { return a != a || b != b; });
    define<bool, T, T>("setp.num" + type, [](T a, T b) { return a == a && b == b; });
    define<T, T, T>("add.rn" + type, [](T a, T b) { return a + b; });
    define<T, T, T>("sub.rn" + type, [](T a, T b) { return a - b; });
    define<T, T, T>("mul.rn" + type, [](T a, T b) { return a * b; });
    define<T, T, T>("div.rn" + type, [](T a, T b) { return a / b; });
    define<T, T, T, T>("fma.rn" + type, [](T a, T b, T c) { return std::fma(a, b, c); });
    define<T, T>("rcp.rn" + type, [](T a) { return 1 / a; });
    define<T, T>("sqrt.rn" + type, [](T a) { return std::sqrt(a); });
    define<T, T>("neg" + type, [](T a) { return -a; });
    define<T, T>("abs" + type, [](T a) { return std::fabs(a); });
    define<T, T, T>("min" + type, [](T a, T b) { return a != a ? b : b != b ? a : a < b || (a == b && std::signbit(a)) ? a : b; });
    define<T, T, T>("max" + type, [](T a, T b) { return a != a ? b : b != b ? a : a > b || (a == b && std::signbit(b)) ? a : b; });
    define<T, T>("cvt.rmi" + type + type, [](T a) { return std::floor(a); });
    define<int32_t, T>("cvt.rzi.s32" + type, [](T a) { return a != a ? 0 : std::clamp<double>(a, INT32_MIN, INT32_MAX); });
}

template <class T> void define_fields(const string &bits) {
    static constexpr auto mask = [](uint32_t length) { return length < 8 * sizeof(T) ? ((T)1 << length) - 1 : ~(T)0; };
    define<T, T, uint8_t, uint8_t>("bfe.u" + bits, [](T a, uint8_t at, uint8_t length) { return a >> at & mask(length); });
    define<T, T, T, uint8_t, uint8_t>("bfi.b" + bits, [](T a, T b, uint8_t at, uint8_t length) {
        return (b & ~(mask(length) << at)) | (a & mask(length)) << at;
    });
}

// The parser renames a mov with a {vector} to pack or unpack.
template <class Half, class Whole> void define_packing(const string &type) {
    define<Whole, Half, Half>("pack" + type, [](Half low, Half high) { return low | (Whole)high << 8 * sizeof low; });
    handlers["unpack" + type] = [](Thread &t, const Instruction &i) {
        Whole whole = t.get<Whole>(i.operands[2]);
        t.set(i.operands[0], (Half)whole), t.set(i.operands[1], (Half)(whole >> 8 * sizeof(Half)));
    };
}

// Each nibble of `choices` picks one of eight bytes, or with its top bit that byte's sign.
constexpr auto permute_bytes = [](uint32_t low, uint32_t high, uint32_t choices) {
    uint32_t result = 0;
    for (int n = 0; n < 4; n++, choices >>= 4) {
        int8_t byte = ((uint64_t)high << 32 | low) >> 8 * (choices & 7);
        result |= (uint32_t)(uint8_t)(choices & 8 ? byte >> 7 : byte) << 8 * n;
    }
    return result;
};

// sum + the dot product of four signed bytes.
constexpr auto dot_bytes = [](uint32_t a, uint32_t b, int32_t sum) {
    for (int shift = 0; shift < 32; shift += 8) sum += (int8_t)(a >> shift) * (int8_t)(b >> shift);
    return sum;
};

// D = A B + C on signed bytes, with `tall` x 8 rows, 8 columns and `deep` x 16 terms. Lane 4 g + t holds, of each 8 x 16 part, the
// terms 4 t to 4 t + 3 of row g of A and of column g of B, and columns 2 t and 2 t + 1 of row g of C and D. test_cutlass.py
// confirms this layout with NVIDIA's own kernel.
template <int tall, int deep> constexpr auto multiply_fragments = [](Thread *warp, const Instruction &i) {
    const int *d = i.operands.data(), *a = d + 2 * tall, *b = a + tall * deep, *c = b + deep;
    int32_t sums[WARP][2 * tall];
    for (int lane = 0; lane < WARP; lane++)
        for (int n = 0; n < 2 * tall; n++) {
            const Thread *row = warp + lane / 4 * 4, *column = warp + (lane % 4 * 2 + n % 2) * 4;
            int32_t &sum = sums[lane][n] = warp[lane].get<int32_t>(c[n]);
            for (int part = 0; part < deep; part++)
                for (int t = 0; t < 4; t++) sum = dot_bytes(row[t].get<uint32_t>(a[part * tall + n / 2]), column[t].get<uint32_t>(b[part]), sum);
        }
    for (int lane = 0; lane < WARP; lane++)
        for (int n = 0; n < 2 * tall; n++) warp[lane].set(d[n], sums[lane][n]);
};

inline void define_control() {
    handlers["bra"] = handlers["bra.uni"] = [](Thread &t, const Instruction &i) { t.next = i.target; };
    handlers["bar.sync"] = [](Thread &t, const Instruction &) { t.status = Status::AT_BARRIER; };
    // Operands: result, barrier, predicate.
    handlers["bar.red.or.pred"] = [](Thread &t, const Instruction &i) { t.status = Status::AT_BARRIER, t.vote = &i; };
    handlers["call.uni"] = [](Thread &t, const Instruction &i) { t.returns.push_back(t.next), t.next = i.target; };
    handlers["ret"] = [](Thread &t, const Instruction &) {
        if (t.returns.empty()) t.status = Status::EXITED;
        else t.next = t.returns.back(), t.returns.pop_back();
    };
    // Operands: result, value, lane mask. Only for whole warps.
    define_collective("shfl.sync.bfly.b32", [](Thread *warp, const Instruction &i) {
        uint32_t values[WARP];
        for (int lane = 0; lane < WARP; lane++) values[lane] = warp[lane].get<uint32_t>(i.operands[1]);
        for (int lane = 0; lane < WARP; lane++) warp[lane].set(i.operands[0], values[(lane ^ warp[lane].get<int>(i.operands[2])) % WARP]);
    });
}

inline void define_instructions() {
    define_control();
    define_logic<bool>(".pred");
    define<bool, bool>("not.pred", [](bool a) { return !a; });
    define<bool, uint8_t>("mov.pred", [](uint8_t a) { return a != 0; });
    define_moves<uint8_t>(".u8"), define_moves<uint8_t>(".b8"), define_moves<int8_t>(".s8");
    define_bits<uint16_t>(".b16"), define_bits<uint32_t>(".b32"), define_bits<uint64_t>(".b64");
    define_integer<uint16_t, uint32_t>(".u16"), define_integer<int16_t, int32_t>(".s16");
    define_integer<uint32_t, uint64_t>(".u32"), define_integer<int32_t, int64_t>(".s32");
    define_integer<uint64_t, unsigned __int128>(".u64"), define_integer<int64_t, __int128>(".s64");
    define_conversions_from<uint8_t>(".u8"), define_conversions_from<int8_t>(".s8");
    define_conversions_from<uint16_t>(".u16"), define_conversions_from<int16_t>(".s16");
    define_conversions_from<uint32_t>(".u32"), define_conversions_from<int32_t>(".s32");
    define_conversions_from<uint64_t>(".u64"), define_conversions_from<int64_t>(".s64");
    define_moves<uint32_t>(".f32"), define_float<float>(".f32");
    define_moves<uint64_t>(".f64"), define_float<double>(".f64");
    define<double, float>("cvt.f64.f32", [](float a) { return a; });
    define<float, double>("cvt.rn.f32.f64", [](double a) { return a; });
    define_fields<uint32_t>("32"), define_fields<uint64_t>("64");
    define_packing<uint16_t, uint32_t>(".b32"), define_packing<uint32_t, uint64_t>(".b64");
    define<uint32_t, uint32_t, uint32_t, uint32_t>("shf.l.wrap.b32", [](uint32_t low, uint32_t high, uint32_t by) {
        return ((uint64_t)high << 32 | low) << by % 32 >> 32;
    });
    define<uint32_t, uint32_t, uint32_t, uint32_t>("prmt.b32", permute_bytes);
    define<int32_t, uint32_t, uint32_t, int32_t>("dp4a.s32.s32", dot_bytes);
    define_collective("mma.sync.aligned.m8n8k16.row.col.s32.s8.s8.s32", multiply_fragments<1, 1>);
    define_collective("mma.sync.aligned.m16n8k32.row.col.s32.s8.s8.s32", multiply_fragments<2, 2>);
    handlers["cvta.to.global.u64"] = handlers["mov.u64"];
}
