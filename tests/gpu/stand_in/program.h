// A PTX module as the stand-in runs it, and the state of a thread.
#pragma once
#include <cstdint>
#include <cstring>
#include <map>
#include <string>
#include <vector>

using std::string;

// Whatever a real GPU would reject, crash on, or get right only by luck. `result` is the driver's error code.
struct Fault {
    int result;
    string what;
};

struct Thread;
struct Instruction;
using Handler = void (*)(Thread &, const Instruction &);

// Every operand is a register: constants, addresses of variables and the arguments of calls get one too.
struct Instruction {
    Handler run;
    int guard;                  // the predicate register
    bool negated;               // @!p
    std::vector<int> operands;  // in the order of the text, with {vectors} flattened
    int64_t offset;             // of [base+offset]
    int target;                 // of a branch or a call
};

enum SpecialRegister { THREAD_INDEX, BLOCK_INDEX, BLOCK_SIZE, ALWAYS, DISCARDED, SPECIAL_REGISTERS };

struct Module;
struct Kernel {
    const Module *module;
    string name;
    int entry;
    int max_threads = 1024;
    std::vector<std::pair<size_t, size_t>> parameters;  // offset and size
    size_t parameter_bytes = 0, shared_bytes = 0, local_bytes = 0;
    int registers = 0;
};

struct Module {
    std::vector<Instruction> code;
    std::vector<uint64_t> constants;  // registers -1, -2, ...
    std::map<string, Kernel> kernels;
    size_t shared_bytes = 0;  // of variables outside of kernels
};

enum class Status { RUNNING, AT_BARRIER, AT_WARP_INSTRUCTION, EXITED };
enum class Space { GLOBAL, SHARED, LOCAL, PARAM };
constexpr int WARP = 32;

struct Block;
struct Thread {
    uint64_t *registers;
    int next;  // the number of the next instruction
    Status status;
    std::vector<int> returns;
    std::vector<char> local;
    Block *block;
    uint64_t turn;                                  // see Clock
    void (*collective)(Thread *, const Instruction &);  // what the warp does once all its threads have arrived
    const Instruction *vote = nullptr;                  // the barrier that it waits at, if that combines predicates

    template <class T> T get(int number) const {
        T value;
        memcpy(&value, registers + number, sizeof value);
        return value;
    }

    // Signed integers are extended, since PTX may load a narrow type into a wide register.
    template <class T> void set(int number, T value) {
        uint64_t bits = 0;
        if constexpr (std::is_integral_v<T>) bits = (uint64_t)value;
        else memcpy(&bits, &value, sizeof value);
        registers[number] = bits;
    }

    // The checked host address of a memory access (memory.h).
    char *access(Space space, uint64_t address, size_t size, bool writes);
};
