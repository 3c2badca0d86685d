// One launch: block after block, and in a block each thread in turn until it waits or exits.
#pragma once
#include "memory.h"

struct Launch {
    const Kernel *kernel;
    unsigned blocks, threads;
    std::vector<char> parameters;
};

class Grid {
public:
    uint64_t executed = 0;  // instructions, over all threads

    Grid(const Launch &launch, Heap &heap, Clock &clock)
        : launch(launch), kernel(*launch.kernel), code(kernel.module->code.data()), clock(clock),
          block{heap, clock, launch.parameters, Region(kernel.shared_bytes)}, threads(launch.threads) {
        const std::vector<uint64_t> &constants = kernel.module->constants;
        size_t each = constants.size() + kernel.registers;
        files.assign(each * threads.size(), 0xa5a5a5a5a5a5a5a5);  // registers start with garbage
        for (size_t number = 0; number < threads.size(); number++) {
            Thread &t = threads[number];
            t.registers = std::copy(constants.rbegin(), constants.rend(), &files[number * each]);
            t.registers[THREAD_INDEX] = number, t.registers[BLOCK_SIZE] = threads.size(), t.registers[ALWAYS] = 1;
            t.local.resize(kernel.local_bytes);
            t.block = &block;
        }
    }

    void run() {
        clock.launch = clock.barrier += WARP * WARP;  // past the turns of a launch that faulted
        for (unsigned number = 0; number < launch.blocks; number++) {
            try {
                run_block(number);
            } catch (Fault &fault) {
                throw Fault{fault.result, fault.what + " in block " + std::to_string(number) + " of " + kernel.name};
            }
        }
    }

private:
    const Launch &launch;
    const Kernel &kernel;
    const Instruction *code;
    Clock &clock;
    Block block;
    std::vector<Thread> threads;
    std::vector<uint64_t> files;

    void run_block(unsigned number) {
        clock.block = clock.barrier;
        for (Thread &t : threads) t.registers[BLOCK_INDEX] = number, t.next = kernel.entry;
        do {
            for (size_t first = 0; first < threads.size(); first += WARP) run_warp(first, std::min<size_t>(WARP, threads.size() - first));
            clock.barrier += threads.size();
            require_together(threads.data(), threads.size(), Status::AT_BARRIER, "divergent barrier");
            if (threads[0].vote) count_votes(threads[0].vote->operands);
        } while (threads[0].status == Status::AT_BARRIER);
    }

    void count_votes(const std::vector<int> &operands) {
        bool any = false;
        for (const Thread &t : threads) any |= t.get<bool>(operands[2]);
        for (Thread &t : threads) t.set(operands[0], any), t.vote = nullptr;
    }

    void run_warp(size_t first, size_t count) {
        Thread *warp = &threads[first];
        while (true) {
            for (size_t lane = 0; lane < count; lane++) warp[lane].turn = clock.barrier + first + lane, run_thread(warp[lane]);
            require_together(warp, count, Status::AT_WARP_INSTRUCTION, "divergent warp instruction");
            if (warp->status != Status::AT_WARP_INSTRUCTION) return;
            if (count < WARP) throw Fault{719, "warp instruction in a partial warp"};
            warp->collective(warp, code[warp->next - 1]);
        }
    }

    void run_thread(Thread &t) {
        for (t.status = Status::RUNNING; t.status == Status::RUNNING; executed++) {
            const Instruction &instruction = code[t.next++];
            if (t.get<bool>(instruction.guard) != instruction.negated) instruction.run(t, instruction);
        }
    }

    // If one of the threads waits like this, all must wait at the same instruction.
    static void require_together(const Thread *some, size_t count, Status waiting, const char *what) {
        for (const Thread *t = some; t < some + count; t++)
            if ((t->status == waiting || some->status == waiting) && (t->status != some->status || t->next != some->next))
                throw Fault{719, what};
    }
};
