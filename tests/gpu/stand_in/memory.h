// Memory with checks of bounds, alignment, data races and reads of shared memory that nobody wrote.
#pragma once
#include <cstdlib>
#include <memory>

#include "program.h"

// Threads run one after another, from barrier to barrier. Each such run is a *turn*, and turns are numbered. On a GPU, an
// earlier turn surely comes first only if it belongs to an earlier launch, or to this block before its last barrier.
struct Clock {
    uint64_t launch = 1, block = 1, barrier = 1;  // the first turn of each

    bool is_concurrent(uint64_t other, uint64_t mine) const {
        return other != mine && other >= launch && (other < block || other >= barrier);
    }
};

class Region {
    struct Cell { uint64_t writer, reader; };  // turns
    template <class T> struct Zeroed : std::unique_ptr<T[], void (*)(void *)> {
        explicit Zeroed(size_t count) : std::unique_ptr<T[], void (*)(void *)>((T *)calloc(count + 1, sizeof(T)), free) {}
    };

public:
    size_t size;
    Zeroed<char> bytes;

    explicit Region(size_t size) : size(size), bytes(size), words(size / 4), narrow(size) {}

    // Accesses of less than a word are compared only with each other. `born` is the first turn whose writes count.
    char *access(uint64_t at, size_t count, bool writes, uint64_t turn, const Clock &clock, uint64_t born = 0) {
        if (at > size || count > size - at) throw Fault{700, "access out of bounds"};
        if (at % count) throw Fault{716, "misaligned access"};
        Cell *cell = count < 4 ? &narrow[at] : &words[at / 4];
        for (Cell *end = cell + (count < 4 ? count : count / 4); cell < end; cell++) {
            bool was_read = clock.is_concurrent(cell->reader, turn) && cell->reader >= born;
            bool was_written = clock.is_concurrent(cell->writer, turn) && cell->writer >= born;
            if (was_written || (writes && was_read)) throw Fault{719, "data race"};
            if (!writes && cell->writer < born) throw Fault{719, "read of uninitialized shared memory"};
            if (writes) cell->writer = turn;
            else if (!was_read) cell->reader = turn;
        }
        return &bytes[at];
    }

private:
    Zeroed<Cell> words, narrow;
};

// The allocations of one GPU, by address.
struct Heap : std::map<uint64_t, Region> {
    iterator around(uint64_t address) {
        iterator after = upper_bound(address);
        if (after == begin()) throw Fault{700, "access out of bounds"};
        return --after;
    }
};

struct Block {
    Heap &heap;
    Clock &clock;
    std::vector<char> parameters;
    Region shared;
};

inline char *plain(std::vector<char> &bytes, uint64_t at, size_t size) {
    if (at > bytes.size() || size > bytes.size() - at) throw Fault{700, "access out of bounds"};
    if (at % size) throw Fault{716, "misaligned access"};
    return &bytes[at];
}

inline char *Thread::access(Space space, uint64_t address, size_t size, bool writes) {
    if (space == Space::SHARED) return block->shared.access((uint32_t)address, size, writes, turn, block->clock, block->clock.block);
    if (space == Space::LOCAL) return plain(local, address, size);
    if (space == Space::PARAM) return plain(block->parameters, address, size);
    auto &[start, region] = *block->heap.around(address);
    return region.access(address - start, size, writes, turn, block->clock);
}
