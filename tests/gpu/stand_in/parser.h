// The parser of the PTX that NVRTC writes.
#pragma once
#include <string_view>

#include "instructions.h"

class Parser {
public:
    Parser(const char *text, Module &module) : at(text), module(module) { advance(); }

    void parse_module() {
        while (!token.empty()) {
            string word = take();
            if (word == ".entry") parse_kernel();
            else if (word == ".func") parse_function();
            else if (word == ".shared") globals.insert(parse_variable(module.shared_bytes));
            else if (word == ".global") while (take() != ";") continue;  // a kernel that uses one does not load
            else if (word == ".version" || word == ".target" || word == ".address_size") take();
            else if (word != ".visible") fail("unknown directive " + word);
        }
        for (auto &[instruction, label] : jumps) module.code[instruction].target = lookup(labels, label);
    }

private:
    using Names = std::unordered_map<string, int>;
    // A function's registers are its own, so it cannot recurse. It has at most one result, and scalar arguments.
    struct Function { int result = DISCARDED; std::vector<int> arguments; };

    const char *at;
    std::string_view token;
    Module &module;
    Names names, globals, labels;  // registers by name, in this body and in all; instructions by label
    std::unordered_map<string, Function> functions;
    std::unordered_map<uint64_t, int> constants;
    std::vector<std::pair<int, string>> jumps;
    std::vector<std::pair<string, int>> hidden;  // registers whose names an inner { scope } uses
    int registers = SPECIAL_REGISTERS, function_registers = SPECIAL_REGISTERS;

    // -- Tokens

    [[noreturn]] void fail(const string &what) { throw Fault{218, what + " before: " + string(at, strnlen(at, 60))}; }

    static bool is_in_word(char c) { return isalnum(c) || (c && strchr("_.%$-", c)); }

    void advance() {
        for (at += strspn(at, " \t\r\n"); at[0] == '/' && at[1] == '/'; at += strspn(at, " \t\r\n")) at += strcspn(at, "\n");
        const char *start = at;
        while (is_in_word(*at)) at++;
        if (at == start && *at) at++;
        token = {start, (size_t)(at - start)};
    }

    string take() {
        if (token.empty()) fail("the text ends");
        string taken(token);
        advance();
        return taken;
    }

    bool accept(std::string_view wanted) { return token == wanted && (advance(), true); }

    void expect(const string &wanted) {
        if (!accept(wanted)) fail("expected " + wanted);
    }

    template <class Table> typename Table::mapped_type lookup(const Table &table, const string &name) {
        auto found = table.find(name);
        if (found == table.end()) fail("unknown " + name);
        return found->second;
    }

    size_t take_number() { return strtoull(take().c_str(), nullptr, 0); }

    // -- Declarations

    int constant(uint64_t bits) {
        auto [found, is_new] = constants.emplace(bits, -1 - (int)module.constants.size());
        if (is_new) module.constants.push_back(bits);
        return found->second;
    }

    // [.align 8] .b8 name[size]: placed at the `end` of its space. Returns its name and the register of its address.
    std::pair<string, int> parse_variable(size_t &end) {
        size_t alignment = accept(".align") ? take_number() : 0, size = atoi(take().c_str() + 2) / 8;
        string name = take();
        alignment = std::max(alignment, size);
        if (accept("[")) size *= take_number(), expect("]");
        accept(";");
        size_t start = (end + alignment - 1) / alignment * alignment;
        end = start + size;
        return {name, constant(start)};
    }

    // .b32 %r<12>;  or  .b32 a, b;
    void parse_registers() {
        take();
        do {
            string name = take();
            if (names.count(name)) hidden.push_back(*names.find(name));
            if (!accept("<")) names[name] = registers++;
            else for (size_t count = take_number(), n = (expect(">"), 0); n < count; n++) names[name + std::to_string(n)] = registers++;
        } while (accept(","));
        expect(";");
    }

    // .param .b32 name, of a call: a register.
    int parse_argument() {
        take();
        return names["argument " + take()] = registers++;
    }

    void begin_body() {
        names = {{"%tid.x", THREAD_INDEX}, {"%ctaid.x", BLOCK_INDEX}, {"%ntid.x", BLOCK_SIZE}, {"%ctaid.y", constant(0)}, {"_", DISCARDED}};
        names.insert(globals.begin(), globals.end());
        registers = function_registers;
    }

    void parse_kernel() {
        begin_body();
        string name = take();
        Kernel &kernel = module.kernels[name] = Kernel{&module, name, (int)module.code.size()};
        kernel.shared_bytes = module.shared_bytes;
        for (expect("("); !accept(")"); accept(",")) {
            expect(".param");
            auto variable = parse_variable(kernel.parameter_bytes);
            size_t start = module.constants[-1 - variable.second];
            kernel.parameters.push_back({start, kernel.parameter_bytes - start});
            names.insert(variable);
        }
        while (token != "{")
            if (take() == ".maxntid") kernel.max_threads = take_number();
        parse_body(&kernel);
        kernel.registers = registers;
    }

    // Functions are defined before the kernels that call them.
    void parse_function() {
        begin_body();
        Function function;
        if (accept("(")) expect(".param"), function.result = parse_argument(), expect(")");
        string name = take();
        for (expect("("); !accept(")"); accept(",")) expect(".param"), function.arguments.push_back(parse_argument());
        functions[name] = function;
        labels[name] = module.code.size();
        parse_body(nullptr);
        function_registers = registers;
    }

    void parse_body(Kernel *kernel) {
        size_t outer = hidden.size();
        expect("{");
        while (!accept("}")) {
            if (token == "{") parse_body(kernel);
            else if (accept(".reg")) parse_registers();
            else if (accept(".param")) parse_argument(), expect(";");
            else if (accept(".pragma")) while (take() != ";") continue;
            else if (kernel && accept(".shared")) names.insert(parse_variable(kernel->shared_bytes));
            else if (kernel && accept(".local")) names.insert(parse_variable(kernel->local_bytes));
            else if (token.starts_with('$')) labels[take()] = module.code.size(), expect(":");
            else if (accept("call.uni")) parse_call();
            else parse_instruction();
        }
        for (; hidden.size() > outer; hidden.pop_back()) names[hidden.back().first] = hidden.back().second;
    }

    // -- Instructions

    void emit(const string &name, std::vector<int> operands) {
        module.code.push_back({lookup(handlers, name), ALWAYS, false, operands, 0, 0});
    }

    // (result), function, (arguments);
    void parse_call() {
        int result = DISCARDED;
        if (accept("(")) result = lookup(names, "argument " + take()), expect(")"), expect(",");
        string name = take();
        Function function = lookup(functions, name);
        expect(","), expect("(");
        for (int argument : function.arguments) emit("mov.b64", {argument, lookup(names, "argument " + take())}), accept(",");
        expect(")"), expect(";");
        jumps.push_back({module.code.size(), name});
        emit("call.uni", {});
        emit("mov.b64", {result, function.result});
    }

    int parse_operand() {
        string word = take();
        if (word.starts_with("0f") || word.starts_with("0d")) return constant(strtoull(word.c_str() + 2, nullptr, 16));
        return isdigit(word[0]) || word[0] == '-' ? constant(strtoull(word.c_str(), nullptr, 0)) : lookup(names, word);
    }

    void parse_instruction() {
        Instruction made{nullptr, ALWAYS, false, {}, 0, 0};
        if (accept("@")) made.negated = accept("!"), made.guard = parse_operand();
        string name = take(), type = name.substr(std::min(name.rfind('.'), name.size()));
        for (; !accept(";"); accept(",")) {
            if (token.starts_with('$')) {
                jumps.push_back({module.code.size(), take()});
            } else if (accept("{")) {
                if (name.starts_with("mov")) name = (made.operands.empty() ? "unpack" : "pack") + type;
                for (; !accept("}"); accept(",")) made.operands.push_back(parse_operand());
            } else if (accept("[")) {
                bool is_argument = names.count("argument " + string(token));
                if (is_argument) name = "mov" + type;
                made.operands.push_back(is_argument ? names["argument " + take()] : parse_operand());
                if (accept("+")) made.offset = take_number();
                expect("]");
            } else {
                made.operands.push_back(parse_operand());
                if (accept("|")) take();  // the predicate that shfl also sets
            }
        }
        made.run = lookup(handlers, name);
        module.code.push_back(std::move(made));
    }
};
